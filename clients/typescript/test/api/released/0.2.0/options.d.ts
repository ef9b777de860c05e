import type { BatchHandle } from "./batch.js";
import type { OnConflict, RetryPolicy, Rule, RunIf, Schedule, SubmitExecution } from "./calls.js";
export type Duration = number | string;
export interface JobOptions {
    queue?: string;
    priority?: number;
    maxAttempts?: number;
    backoff?: Duration;
    retry?: RetryPolicy;
    timeout?: Duration;
    concurrencyKey?: string;
    labels?: Record<string, string>;
    requires?: Record<string, string>;
}
export interface EnqueueOptions extends JobOptions {
    delay?: Duration;
    runAt?: Date | string;
    uniqueKey?: string;
    onConflict?: OnConflict;
    idempotencyKey?: string;
    id?: string;
    after?: (string | {
        readonly id: string;
    })[];
    batch?: BatchHandle;
    traceparent?: string;
}
export interface PeriodicOptions extends JobOptions {
    cron?: string;
    every?: Duration;
    after?: (string | {
        readonly scheduleId: string;
    })[];
    runIf?: RunIf;
    each?: "host";
    maxParallel?: number;
    maxFailures?: number;
    timeZone?: string;
    rule?: Rule;
    schedule?: Pick<Schedule, "description" | "misfire" | "notify" | "overlap" | "pause_after_failures" | "prefers">;
}
export declare function spanOf(option: string, duration: Duration | undefined): string | undefined;
export declare function withDefaults(defaults: JobOptions, options: EnqueueOptions): EnqueueOptions;
export declare function submissionOf(kind: string, payload: unknown, options: EnqueueOptions): SubmitExecution;
export declare function scheduleOf(kind: string, options: PeriodicOptions): Schedule;
