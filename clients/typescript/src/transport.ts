/** One HTTP exchange: on pooled sockets in Node.js, and with `fetch` in other runtimes. */
import { Unavailable } from "./errors.js";

export interface HttpRequest {
  method: string;
  /** Path and query. */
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

/** A request that has been waiting for a while. */
export interface Pending {
  readonly request: HttpRequest;
  readonly sentAt: number;
  readonly response: Promise<HttpResponse>;
  isReceiving(): boolean;
  /** Closes the connection, and gives the caller this outcome. */
  end(outcome: HttpResponse | Error): void;
}

export interface Watcher {
  /** Milliseconds without a response until `onQuiet` is called. */
  quietFor(timeout: number): number;
  onQuiet(pending: Pending): void;
}

/** Sends requests to one server. */
export interface Sender {
  /** Follows no redirect. Rejects if no complete response arrives within `timeout` milliseconds. */
  send(request: HttpRequest, timeout: number, watcher?: Watcher): Promise<HttpResponse>;
  /** Closes each connection once it is idle. */
  retire(): void;
}

/**
 * Whether this code runs in Cloudflare Workers. There, I/O and promises belong to the incoming request that created
 * them, and are dropped when that request ends.
 */
export function isCloudflare(): boolean {
  return "WebSocketPair" in globalThis;
}

export function usesSockets(custom: unknown, authorities: string | undefined): boolean {
  const { node, bun, deno } = process.versions;
  const isNode = node && !bun && !deno && !isCloudflare(); // Cloudflare Workers also report a Node.js version.
  // Standard `fetch` has no option for certificate authorities.
  return !custom && Boolean(isNode || authorities);
}

export function fetchSender(origin: string, custom: typeof fetch | undefined): Sender {
  const exchange = async (
    request: HttpRequest,
    timeout: number,
    controller: AbortController,
  ): Promise<HttpResponse> => {
    const { method, target, headers, body, signal } = request;
    const abort = (): void => controller.abort(new Error(`no response within ${Math.round(timeout)} ms`));
    const timer = setTimeout(abort, timeout);
    signal?.addEventListener("abort", abort);
    try {
      const response = await (custom ?? fetch)(origin + target, {
        method,
        // A custom function may modify them.
        headers: { ...headers },
        body,
        redirect: "manual",
        signal: controller.signal,
      });
      return {
        status: response.status,
        text: await response.text(),
        header: (name) => response.headers.get(name) ?? undefined,
      };
    } catch (error) {
      throw error instanceof Error && error.cause instanceof Error ? error.cause : error;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  };
  const send: Sender["send"] = (request, timeout, watcher) => {
    const [controller, sentAt] = [new AbortController(), performance.now()];
    const response = exchange(request, timeout, controller);
    const end = (reason: unknown): void => controller.abort(reason);
    const pending = { request, sentAt, response, isReceiving: () => false, end };
    const timer = watcher && setTimeout(() => watcher.onQuiet(pending), watcher.quietFor(timeout));
    return response.finally(() => clearTimeout(timer));
  };
  return { send, retire: () => undefined };
}

export function unreachable(origin: string, cause: unknown): Unavailable {
  const code = (cause as NodeJS.ErrnoException).code;
  const reason = cause instanceof Error ? cause.message || code || cause.name : String(cause);
  const hint = /SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(String(code))
    ? "; set PUNCTUAL_CA_FILE to trust its authority"
    : "";
  return new Unavailable(`${origin}: ${reason}${hint}`);
}
