import { Unavailable } from "./errors.js";
export interface HttpRequest {
    method: string;
    target: string;
    headers: Record<string, string>;
    body: string | undefined;
    signal?: AbortSignal | undefined;
}
export interface HttpResponse {
    status: number;
    text: string;
    header(name: string): string | undefined;
}
export interface Pending {
    readonly request: HttpRequest;
    readonly sentAt: number;
    readonly response: Promise<HttpResponse>;
    isReceiving(): boolean;
    end(outcome: HttpResponse | Error): void;
}
export interface Watcher {
    quietFor(timeout: number): number;
    onQuiet(pending: Pending): void;
}
export interface Sender {
    send(request: HttpRequest, timeout: number, watcher?: Watcher): Promise<HttpResponse>;
    retire(): void;
}
export declare function isCloudflare(): boolean;
export declare function usesSockets(custom: unknown, authorities: string | undefined): boolean;
export declare function fetchSender(origin: string, custom: typeof fetch | undefined): Sender;
export declare function unreachable(origin: string, cause: unknown): Unavailable;
