import type { Lease, WorkerError } from "./calls.js";
export declare const RESULT_BYTES_MAX = 65536;
export declare class NotRetryable extends Error {
    name: string;
}
export declare class RetryIn extends Error {
    name: string;
    readonly ms: number;
    constructor(ms: number, message?: string);
}
export declare class GiveBack extends Error {
    name: string;
    readonly ms: number;
    constructor(ms?: number, message?: string);
}
export declare class Stopped extends Error {
    name: string;
}
export interface Job<Payload = any> extends Lease {
    payload: Payload;
    setProgress(progress: unknown): void;
}
export interface RunningJob<Payload = any> extends Job<Payload> {
    log(...values: unknown[]): void;
}
export type RunningHandler<Payload = any> = (job: RunningJob<Payload>, signal: AbortSignal) => unknown;
export type Handler<Payload = any> = (job: Job<Payload>, signal: AbortSignal) => unknown;
export declare function checkedProgress(progress: unknown, warn: (problem: string) => void): unknown;
export declare function storedResult(result: unknown, pack?: (result: unknown) => unknown): {
    value: unknown;
    bytes: number;
    problem?: string;
};
export declare function storedError(thrown: unknown): WorkerError;
export declare function cut(text: string, bytes: number): string;
