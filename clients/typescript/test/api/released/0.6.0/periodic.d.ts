import type { Schedule } from "./calls.js";
import { type Client } from "./client.js";
import type { Log } from "./session.js";
export interface SyncOptions {
    prune?: boolean;
    cancel?: boolean;
    force?: boolean;
}
export type SyncOutcome = "created" | "updated" | "unchanged" | "deferred" | "deleted";
type Mode = "start" | "force" | "recheck";
type Warn = (message: string) => void;
export declare class Schedules {
    #private;
    readonly declared: Map<string, Schedule>;
    constructor(host: {
        readonly client: Client;
        readonly tenant: string;
    }, app: string, rolloutWindow?: number);
    idOf(task: string): string;
    deploy({ prune, cancel, force }: SyncOptions): Promise<Record<string, SyncOutcome>>;
    sync(mode: Mode, warn?: Warn, { waitsForDisk, skipsManaged }?: {
        waitsForDisk?: boolean | undefined;
        skipsManaged?: boolean | undefined;
    }): Promise<Record<string, SyncOutcome>>;
    prune(cancel: boolean, kept?: string[]): Promise<Record<string, SyncOutcome>>;
    warnOfUndeclared(log: Log, signal: AbortSignal): Promise<void>;
    keepInSync(log: Log, signal: AbortSignal): Promise<void>;
}
export {};
