import type { BatchHandle } from "./batch.js";
import type { KeyLimits, OnConflict, OnFailure, RetryPolicy, Rule, RunIf, Schedule, SubmitExecution } from "./calls.js";
export type Duration = number | string;
export interface JobOptions {
    queue?: string;
    priority?: number;
    maxAttempts?: number;
    backoff?: Duration;
    retry?: RetryPolicy;
    timeout?: Duration;
    expiresAfter?: Duration;
    concurrencyKey?: string;
    keySlots?: number;
    uniqueByArgs?: boolean;
    onConflict?: OnConflict;
    labels?: Record<string, string>;
    requires?: Record<string, string>;
    sequence?: string;
    sequenceOnFailure?: OnFailure;
}
export interface TaskOptions extends JobOptions {
    keyLimit?: number | Pick<KeyLimits, "max_leased" | "rate">;
    values?: "json" | "typed";
    retryInvalidArguments?: boolean;
    retryOn?: readonly (abstract new (...args: never[]) => unknown)[];
}
type ErrorClass = abstract new (...args: never[]) => unknown;
export type WithErrorClasses<Options extends JobOptions> = Omit<Options, "retry"> & {
    retry?: Omit<RetryPolicy, "non_retryable"> & {
        non_retryable?: (string | ErrorClass)[] | null;
    };
};
export interface EnqueueOptions extends JobOptions {
    delay?: Duration;
    runAt?: Date | string;
    uniqueKey?: string;
    keepLatest?: boolean;
    maxWait?: Duration;
    idempotencyKey?: string;
    id?: string;
    after?: (string | {
        readonly id: string;
    })[];
    runIf?: RunIf;
    batch?: BatchHandle;
    traceparent?: string;
    tracestate?: string;
}
export interface PeriodicOptions extends TaskOptions {
    cron?: string;
    every?: Duration;
    after?: (string | {
        readonly scheduleId: string;
    })[];
    runIf?: RunIf;
    parentsWithin?: Duration;
    includeUpstream?: boolean;
    each?: "host";
    maxParallel?: number;
    maxFailures?: number;
    timeZone?: string;
    rule?: Rule;
    schedule?: Pick<Schedule, "description" | "misfire" | "notify" | "overlap" | "pause_after_failures" | "prefers"> & {
        long_history?: boolean;
    };
}
export declare const PREPARE_OPTIONS: ReadonlySet<string>;
export declare const OUTBOX_OPTIONS: ReadonlySet<string>;
export declare const ENQUEUE_OPTIONS: ReadonlySet<string>;
export declare const TASK_OPTIONS: ReadonlySet<string>;
export declare const DEFAULT_OPTIONS: ReadonlySet<string>;
export declare const SCHEDULE_OPTIONS: ReadonlySet<string>;
export declare const PERIODIC_OPTIONS: ReadonlySet<string>;
export declare function spanOf(option: string, duration: Duration | undefined): string | undefined;
export declare function instantOf(option: string, time: Date | string | undefined): string | undefined;
export declare function withDefaults<Options extends JobOptions>(defaults: JobOptions, options: Options): Options;
export declare function isRetried(error: unknown, options: TaskOptions): boolean;
export declare function nonRetryableEntry(error: unknown, { retry }: TaskOptions): string | undefined;
export declare function errorClassesOf(retry: RetryPolicy | undefined): ErrorClass[];
export declare function onConflictOf({ onConflict, keepLatest }: EnqueueOptions): OnConflict;
export declare function debounceOf(options: EnqueueOptions): Record<string, string> | undefined;
export declare function submissionOf(kind: string, payload: unknown, options: EnqueueOptions): SubmitExecution;
export declare function scheduleOf(kind: string, options: PeriodicOptions): Schedule;
export {};
