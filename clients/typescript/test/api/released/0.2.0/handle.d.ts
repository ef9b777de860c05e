import type { CancelResult, Execution, WorkerError } from "./calls.js";
import type { Client } from "./client.js";
import { PunctualError } from "./errors.js";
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
    result({ timeout, signal }?: {
        timeout?: number;
        signal?: AbortSignal;
    }): Promise<Result>;
    cancel(reason?: string): Promise<CancelResult>;
}
export declare function resultOf(job: string, result: Execution["result"]): unknown;
