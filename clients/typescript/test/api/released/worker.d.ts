import type { Lease } from "./calls.js";
import { Client } from "./client.js";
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
export type Handler<Payload = any> = (job: Job<Payload>, signal: AbortSignal) => unknown;
export interface WorkerOptions {
    queues: string | string[];
    client?: Client;
    slots?: number;
    lease?: number;
    kinds?: string[];
    labels?: Record<string, string>;
    stopGrace?: number;
    log?: Pick<Console, "info" | "warn" | "error">;
}
export declare class Worker {
    #private;
    readonly id: string;
    constructor(options: WorkerOptions, handler: Handler);
    run(): Promise<void>;
    drain(): void;
    stop(): void;
}
