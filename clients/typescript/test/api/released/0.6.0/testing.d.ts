import { type App } from "./app.js";
import type { ExecutionState, ParentResult, SubmitExecution } from "./calls.js";
import { Client, type RequestParts } from "./client.js";
import type { PeriodicTask, Task, TaskJob } from "./task.js";
export declare function makeJob<Payload = unknown>(fields?: Partial<Omit<TaskJob, "payload">> & {
    payload?: Payload;
}): TaskJob & {
    payload: Payload;
    logged: string;
};
export declare function makeParent<Result>(task: PeriodicTask<Result>, result: Result, state?: ExecutionState): ParentResult;
export interface RecordedJob<Args = unknown> {
    readonly id: string;
    readonly tenant: string;
    readonly task: string;
    readonly args: Args;
    readonly submission: SubmitExecution;
    readonly idempotencyKey: string | undefined;
    readonly traceparent: string | undefined;
    readonly tracestate?: string | undefined;
    readonly batchId: string | undefined;
    readonly dueAt?: Date;
    state: ExecutionState;
    result?: unknown;
    error?: unknown;
    logged?: string;
}
export interface FakeOptions {
    inline?: boolean;
}
export declare class FakeClient extends Client {
    #private;
    readonly jobs: RecordedJob[];
    constructor(app?: App, options?: FakeOptions);
    enqueued<Args>(task: Task<Args, unknown> | string): RecordedJob<Args>[];
    trigger<Args>(task: Task<Args, unknown>, key: string): Promise<RecordedJob<Args>>;
    runAll(): Promise<void>;
    clear(): void;
    call<T>(method: string, target: string, parts?: RequestParts): Promise<T>;
}
export declare function mockApp(app: App, options?: FakeOptions): FakeClient;
