import { Client } from "./client.js";
import { type RunningHandler, type RunningJob } from "./job.js";
export interface WorkerOptions {
    queues: string | string[];
    rotateQueues?: boolean;
    client?: Client;
    slots?: number;
    prefetch?: number;
    lease?: number;
    kinds?: string[];
    labels?: Record<string, string>;
    stopGrace?: number;
    handleSignals?: boolean;
    log?: Pick<Console, "info" | "warn" | "error">;
}
export interface SignalSource {
    readonly signal: AbortSignal;
}
export declare const lazyHandlers: WeakMap<RunningHandler, (job: RunningJob, source: SignalSource) => unknown>;
export declare class Worker {
    #private;
    readonly id: string;
    constructor(options: WorkerOptions, handler: RunningHandler);
    run(): Promise<void>;
    drain(): void;
    stop(): void;
}
