import type { ParentResult, SubmitExecution } from "./calls.js";
import { type Client } from "./client.js";
import { JobHandle } from "./handle.js";
import type { RunningJob } from "./job.js";
import type { EnqueueOptions, JobOptions, TaskOptions } from "./options.js";
import type { Scheduled, ScheduleOptions, ScheduleOutcome, ScheduleRow, TaskSchedule } from "./schedules.js";
import { type StandardSchema } from "./schema.js";
import { type Transaction } from "./transaction.js";
export declare const storedResults: WeakMap<ParentResult, unknown>;
export interface TaskJob extends RunningJob<unknown> {
    readonly signal: AbortSignal;
}
export type TaskHandler<Args, Result> = (args: Args, job: TaskJob) => Result | Promise<Result>;
export interface Enqueueing {
    readonly task: string;
    submission: SubmitExecution;
    idempotencyKey: string | undefined;
    traceparent: string | undefined;
    tracestate?: string | undefined;
}
export interface Middleware {
    enqueue?(enqueueing: Enqueueing, next: () => Promise<JobHandle>): Promise<JobHandle>;
    run?(job: TaskJob, next: () => Promise<unknown>): Promise<unknown>;
}
export interface TaskHost {
    readonly client: Client;
    readonly tenant: string;
    readonly middleware: readonly Middleware[];
    readonly outboxTable?: string | undefined;
}
export declare class Task<Args = void, Result = unknown> {
    #private;
    readonly name: string;
    constructor(host: TaskHost, name: string, defaults: TaskOptions, schema: StandardSchema | undefined);
    parentResult(job: TaskJob): Result;
    enqueue(args: Args, options?: EnqueueOptions): Promise<JobHandle<Result>>;
    prepare(args: Args, options?: JobOptions): Promise<SubmitExecution>;
    addToOutbox(transaction: Transaction, args: Args, options?: Omit<EnqueueOptions, "idempotencyKey" | "batch" | "keepLatest" | "maxWait">): Promise<string>;
    handle(id: string): JobHandle<Result>;
    schedule(key: string, options: ScheduleOptions, args: Args): Promise<Scheduled>;
    scheduleMany(rows: Iterable<ScheduleRow<Args>> | AsyncIterable<ScheduleRow<Args>>): Promise<Record<ScheduleOutcome, number>>;
    unschedule(key: string): Promise<boolean>;
    getSchedule(key: string): Promise<TaskSchedule | undefined>;
    pauseSchedule(key: string): Promise<TaskSchedule>;
    resumeSchedule(key: string): Promise<TaskSchedule>;
    listSchedules(): AsyncGenerator<TaskSchedule>;
}
export declare class PeriodicTask<Result = unknown> extends Task<void, Result> {
    readonly scheduleId: string;
    constructor(host: TaskHost, name: string, defaults: TaskOptions, scheduleId: string);
    parentResult(job: TaskJob): Result;
}
