import type { Batch, CreateBatch, SubmitExecution } from "./calls.js";
import type { Client } from "./client.js";
import { type WaitOptions } from "./handle.js";
import { type Duration } from "./options.js";
export declare const WAITING: {
    prefer: string;
};
export type FollowUp = SubmitExecution | Promise<SubmitExecution>;
export interface BatchOptions {
    onSuccess?: FollowUp;
    onFailure?: FollowUp;
    onEnd?: FollowUp;
    description?: string;
    labels?: Record<string, string>;
    expiresAfter?: Duration;
    queue?: string;
}
export declare function creationOf(options: BatchOptions, format: (followUp: SubmitExecution) => SubmitExecution): Promise<CreateBatch>;
export declare class BatchHandle {
    #private;
    readonly id: string;
    readonly tenant: string;
    readonly addedBy: string | undefined;
    constructor(client: Client, tenant: string, id: string, addedBy?: string);
    get(): Promise<Batch>;
    seal(): Promise<Batch>;
    wait(options?: WaitOptions): Promise<Batch>;
    cancel(reason?: string): Promise<Batch>;
    retryFailed(): Promise<Batch>;
}
