import type { CancelResult, Execution, WorkerError } from "./calls.js";
import type { Client } from "./client.js";
import { PunctualError } from "./errors.js";
export interface WaitOptions {
    timeout?: number;
    signal?: AbortSignal;
}
export declare class JobFailed extends PunctualError {
    name: string;
    readonly execution: Execution;
    readonly error: WorkerError | undefined;
    constructor(execution: Execution);
}
export declare class ResultTimeout extends PunctualError {
    name: string;
}
export declare class ResultUnavailable extends PunctualError {
    name: string;
}
export declare class JobHandle<Result = unknown> {
    #private;
    readonly id: string;
    constructor(client: Client, tenant: string, id: string);
    get(): Promise<Execution>;
    result(options?: WaitOptions): Promise<Result>;
    cancel(reason?: string): Promise<CancelResult>;
}
export declare function waitFor<T>(subject: string, options: WaitOptions, poll: (deadline: number, signal: AbortSignal | undefined) => Promise<T>): Promise<T>;
export declare function resultOf(job: string, result: unknown, types: unknown): unknown;
