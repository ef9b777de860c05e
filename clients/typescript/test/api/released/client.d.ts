import { Calls, type CallParts, type Problem } from "./calls.js";
export declare class PunctualError extends Error {
    name: string;
}
export declare class Refused extends PunctualError {
    name: string;
    readonly status: number;
    readonly problem: Problem;
    readonly code: string;
    constructor(status: number, problem: Problem);
}
export declare class Unavailable extends PunctualError {
    name: string;
    readonly retryAfter: number | undefined;
    readonly elsewhere: boolean;
    constructor(message: string, retryAfter?: number, elsewhere?: boolean);
}
export declare class Backoff {
    failures: number;
    next(asked?: number): number;
}
export interface ClientOptions {
    server?: string | string[];
    token?: string;
    timeout?: number;
}
export declare class Client extends Calls {
    #private;
    readonly servers: readonly string[];
    constructor(options?: ClientOptions);
    call<T>(method: string, path: string, parts?: CallParts, onceWithin?: number): Promise<T>;
}
export declare function pages<Item>(list: (query: {
    cursor?: string | null;
}) => Promise<{
    items: Item[];
    next_cursor: string | null;
}>): AsyncGenerator<Item>;
