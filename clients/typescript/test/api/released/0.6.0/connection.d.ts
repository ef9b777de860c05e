import { type ClientOptions } from "./settings.js";
import type { HttpRequest } from "./transport.js";
export declare const DEFAULT_TIMEOUT_MS = 30000;
export interface Timing {
    deadline: number;
    wait?: number;
    once?: boolean;
    failsOnLowDisk?: boolean;
}
export interface Endpoint {
    origin: string;
    ip?: string | undefined;
    headers: Record<string, string>;
    ca: string | undefined;
}
export declare const repeats: WeakMap<object, "existing" | "replayed">;
export declare function noteRepeat(body: unknown, status: number | undefined, isReplayed: unknown): void;
export declare class Connection {
    #private;
    readonly servers: readonly string[];
    constructor(options: ClientOptions);
    get canRenewToken(): boolean;
    get endpoint(): Endpoint | undefined;
    protected get secret(): string | undefined;
    encode(body: unknown): string;
    send(request: HttpRequest, { deadline, wait, once, failsOnLowDisk }: Timing): Promise<unknown>;
}
