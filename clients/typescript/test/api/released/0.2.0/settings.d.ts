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
}
export declare function serversOf(options: ClientOptions): string[];
export declare function originOf(text: string): string;
export declare function tokenOf(options: ClientOptions): string | undefined;
export declare function readToken(what: string, file: string): string;
export declare function authoritiesOf(options: ClientOptions): string | undefined;
