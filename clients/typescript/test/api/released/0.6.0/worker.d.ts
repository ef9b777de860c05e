import { Client } from "./client.js";
import { type Hooks } from "./hooks.js";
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
    healthListen?: string;
    confirm?: "together" | "singly";
}
export declare const WORKER_OPTIONS: ReadonlySet<string>;
export interface SignalSource {
    readonly signal: AbortSignal;
    readonly timeLimit: number;
    job?: unknown;
    isRetryable?: boolean;
    nonRetryableEntry?: string | undefined;
}
interface Extension {
    invoke(job: RunningJob, source: SignalSource): unknown;
    pack?(kind: string, result: unknown): unknown;
    prepare?: ((signal: AbortSignal) => Promise<void>) | undefined;
    onDrain?(): void;
    isBulk?: boolean;
    hooks?: Hooks;
    overdue?: Set<unknown>;
}
export declare const extensions: WeakMap<RunningHandler, Extension>;
export declare class Worker {
    #private;
    readonly id: string;
    constructor(options: WorkerOptions, handler: RunningHandler);
    run(): Promise<void>;
    drain(): void;
    stop(): void;
}
export {};
