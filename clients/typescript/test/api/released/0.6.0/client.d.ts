import { Calls, type CallParts, type Execution, type SubmitExecution } from "./calls.js";
import { type Connection } from "./connection.js";
import { type ClientOptions } from "./settings.js";
export declare const MINIMAL: Readonly<Record<string, string>>;
export declare const connections: WeakMap<Client, Connection>;
export declare function timeoutOf(client: Client): number;
export declare const failingOnLowDisk: WeakSet<object>;
export declare function submissionPath(tenant: string): string;
export interface RequestParts extends CallParts {
    signal?: AbortSignal;
}
export declare class Client extends Calls {
    #private;
    readonly servers: readonly string[];
    constructor(options?: ClientOptions);
    call<T>(method: string, path: string, parts?: RequestParts, onceWithin?: number): Promise<T>;
    submitExecution(tenant: string, body: SubmitExecution, options?: Parameters<Calls["submitExecution"]>[2]): Promise<Execution>;
}
export declare function pages<Item>(list: (query: {
    cursor?: string | null;
}) => Promise<{
    items: Item[];
    next_cursor: string | null;
}>): AsyncGenerator<Item>;
