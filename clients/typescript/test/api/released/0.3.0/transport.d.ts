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
export type Transport = (origin: string, request: HttpRequest, timeout: number) => Promise<HttpResponse>;
export declare function transportFor(custom: typeof fetch | undefined, authorities: string | undefined): Transport;
export declare function usesSockets(custom: unknown, authorities: string | undefined): boolean;
