/** Tasks, client and worker for Punctual, a distributed job scheduler. */
export { App, type AppOptions, type RunOptions } from "./app.js";
export { BatchHandle, type BatchOptions, type FollowUp } from "./batch.js";
export type { BulkHandler, BulkItem, BulkOptions, BulkOutcomes } from "./bulk.js";
export * from "./calls.js";
export { Client, pages, type RequestParts } from "./client.js";
export { captureConsole, type ConsoleCapture } from "./console.js";
export { PunctualError, Refused, Unavailable } from "./errors.js";
export { JobFailed, JobHandle, ResultTimeout, ResultUnavailable, type WaitOptions } from "./handle.js";
export { GiveBack, NotRetryable, RetryIn, Stopped } from "./job.js";
export type { Handler, Job, RunningHandler, RunningJob } from "./job.js";
export type { Duration, EnqueueOptions, JobOptions, PeriodicOptions, TaskOptions } from "./options.js";
export type { SyncOptions, SyncOutcome } from "./periodic.js";
export { InvalidArguments, type SchemaIssue, type StandardSchema } from "./schema.js";
export type { ClientOptions } from "./settings.js";
export { registerType, type TypeCodec } from "./shapes.js";
export { PeriodicTask, Task, type Enqueueing, type Middleware, type TaskHandler, type TaskJob } from "./task.js";
export { outboxSchema, type Transaction } from "./transaction.js";
export { Worker, type WorkerOptions } from "./worker.js";
