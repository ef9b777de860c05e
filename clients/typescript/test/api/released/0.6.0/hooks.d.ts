import type { ReportResult } from "./calls.js";
import type { Held } from "./held.js";
import type { Log } from "./session.js";
import type { TaskJob } from "./task.js";
export interface EnqueuedJob {
    readonly id: string;
    readonly task: string;
    readonly tenant: string;
}
export type EnqueuedHook = (job: EnqueuedJob) => unknown;
export type SucceededHook = (job: TaskJob, result: unknown) => unknown;
export type FailedHook = (job: TaskJob, error: unknown, final: boolean) => unknown;
export type Ending = {
    result: unknown;
} | {
    error: unknown;
    final: boolean;
};
export declare class Hooks {
    readonly enqueued: EnqueuedHook[];
    readonly succeeded: SucceededHook[];
    readonly failed: FailedHook[];
    announceNew(job: EnqueuedJob): Promise<void>;
    announceEnd(job: TaskJob, ending: Ending, log: Log): Promise<void>;
}
export declare const hooksOf: WeakMap<object, Hooks>;
export declare function endingOf(held: Held, response: ReportResult | undefined): Ending | undefined;
