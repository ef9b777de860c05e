export interface ClientOptions {
    server?: string | string[];
    token?: string;
    tokenFile?: string;
    caFile?: string;
    timeout?: number;
    batch?: boolean;
    maxPendingBytes?: number;
    followLeader?: boolean;
    fetch?: typeof fetch;
    bigint?: boolean;
}
export declare const CLIENT_OPTIONS: ReadonlySet<string>;
export declare function serversOf(options: ClientOptions): string[];
export declare function originOf(text: string): string;
export declare function tokenFileOf(options: ClientOptions): string | undefined;
export declare function tokensOf(options: ClientOptions): string[];
export declare function readToken(what: string, file: string): string;
export declare function authoritiesOf(options: ClientOptions): string | undefined;
