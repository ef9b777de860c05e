// The declarations of release 0.1.0 (commit 736b044), from `tsc --removeComments`. Never edit these files.
export * from "./calls.js";
export { Client, PunctualError, Refused, Unavailable, pages, type ClientOptions } from "./client.js";
export { GiveBack, NotRetryable, RetryIn, Stopped, Worker } from "./worker.js";
export type { Handler, Job, WorkerOptions } from "./worker.js";
