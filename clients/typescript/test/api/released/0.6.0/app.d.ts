import { BatchHandle, type BatchOptions } from "./batch.js";
import { type BulkHandler, type BulkOptions } from "./bulk.js";
import { Client } from "./client.js";
import { type EnqueuedHook, type FailedHook, type SucceededHook } from "./hooks.js";
import type { PeriodicOptions, TaskOptions, WithErrorClasses } from "./options.js";
import { type SyncOptions, type SyncOutcome } from "./periodic.js";
import { type StandardSchema } from "./schema.js";
import { type ClientOptions } from "./settings.js";
import { PeriodicTask, Task, type Middleware, type TaskHandler, type TaskJob } from "./task.js";
import { type WorkerOptions } from "./worker.js";
export declare const packers: WeakMap<App, (task: string, result: unknown) => unknown>;
export interface AppOptions extends ClientOptions, Pick<TaskOptions, "values" | "retryInvalidArguments"> {
    name?: string;
    rolloutWindow?: number;
    tenant?: string;
    client?: Client;
    outboxTable?: string;
    defaults?: TaskOptions;
}
export interface RunOptions extends Omit<WorkerOptions, "queues" | "kinds" | "client"> {
    queues?: string | string[];
    slots?: number;
    queueSlots?: Record<string, number>;
    syncSchedules?: boolean;
}
type Hook = () => unknown;
export declare class App {
    #private;
    readonly name: string;
    constructor(given?: Omit<AppOptions, "defaults"> & {
        defaults?: WithErrorClasses<TaskOptions>;
    });
    get client(): Client;
    set client(client: Client);
    get tenant(): string;
    get outboxTable(): string | undefined;
    get middleware(): readonly Middleware[];
    task<Input, Output, Result = unknown>(name: string, options: WithErrorClasses<TaskOptions> & {
        schema: StandardSchema<Input, Output>;
    }, handler?: TaskHandler<Output, Result>): Task<Input, Result>;
    task<Args = void, Result = unknown>(name: string, options?: WithErrorClasses<TaskOptions>, handler?: TaskHandler<Args, Result>): Task<Args, Result>;
    task<Args = void, Result = unknown>(name: string, handler: TaskHandler<Args, Result>): Task<Args, Result>;
    bulkTask<Input, Output, Result = unknown>(name: string, options: WithErrorClasses<TaskOptions> & BulkOptions & {
        schema: StandardSchema<Input, Output>;
    }, handler: BulkHandler<Output, Result>): Task<Input, Result>;
    bulkTask<Args, Result = unknown>(name: string, options: WithErrorClasses<TaskOptions> & BulkOptions, handler: BulkHandler<Args, Result>): Task<Args, Result>;
    periodic<Result>(name: string, when: string | WithErrorClasses<PeriodicOptions>, handler: (job: TaskJob) => Result | Promise<Result>): PeriodicTask<Result>;
    createBatch(options?: BatchOptions): Promise<BatchHandle>;
    batch(source: string | TaskJob): BatchHandle;
    use(middleware: Middleware): this;
    onStartup(hook: Hook): this;
    onShutdown(hook: Hook): this;
    onEnqueued(hook: EnqueuedHook): this;
    onSucceeded(hook: SucceededHook): this;
    onFailed(hook: FailedHook): this;
    syncSchedules(options?: SyncOptions): Promise<Record<string, SyncOutcome>>;
    execute(job: TaskJob): Promise<unknown>;
    run(options?: RunOptions): Promise<void>;
    drain(): void;
    stop(): void;
}
export {};
