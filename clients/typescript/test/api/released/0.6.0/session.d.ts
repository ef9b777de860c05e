import type { ReportResult, ReportResults } from "./calls.js";
import type { Contact } from "./contact.js";
import type { Held } from "./held.js";
export type Log = Pick<Console, "info" | "warn" | "error">;
export interface Session {
    readonly id: string;
    readonly log: Log;
    readonly contact: Contact;
    readonly held: Set<Held>;
    post<Response = ReportResults>(path: string, body: object, within: number): Promise<Response>;
    changed(): void;
    drain(): void;
    settle(held: Held, response?: ReportResult): void;
    abandon(held: Held): void;
    crash(error: unknown): void;
}
export declare class Alarm {
    #private;
    constructor(ring: () => void);
    set(at: number): void;
    close(): void;
}
