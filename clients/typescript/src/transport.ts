/** One HTTP exchange: on pooled sockets in Node.js, and with `fetch` in other runtimes. */
import { Unavailable } from "./errors.js";
import { poolFor } from "./sockets.js";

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

/** Follows no redirect. Throws `Unavailable` if no complete response arrives within `timeout` milliseconds. */
export type Transport = (origin: string, request: HttpRequest, timeout: number) => Promise<HttpResponse>;

export function transportFor(custom: typeof fetch | undefined, authorities: string | undefined): Transport {
  if (usesSockets(custom, authorities)) return socketTransport(authorities);
  return fetchTransport(custom ?? ((...request) => fetch(...request)));
}

function usesSockets(custom: unknown, authorities: string | undefined): boolean {
  const { node, bun, deno } = process.versions;
  const isNode = node && !bun && !deno && !("WebSocketPair" in globalThis); // Cloudflare Workers also report a Node.js version.
  // Standard `fetch` has no option for certificate authorities.
  return !custom && Boolean(isNode || authorities);
}

function socketTransport(authorities: string | undefined): Transport {
  return (origin, request, timeout) =>
    poolFor(origin, authorities)
      .send(request, timeout)
      .catch((error: unknown) => Promise.reject(unreachable(origin, error)));
}

function fetchTransport(send: typeof fetch): Transport {
  return async (origin, { method, target, headers, body, signal }, timeout) => {
    const controller = new AbortController();
    const abort = (): void => controller.abort(new Error(`no response within ${Math.round(timeout)} ms`));
    const timer = setTimeout(abort, timeout);
    signal?.addEventListener("abort", abort);
    try {
      const response = await send(origin + target, {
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
      throw unreachable(origin, error instanceof Error && error.cause instanceof Error ? error.cause : error);
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  };
}

function unreachable(origin: string, cause: unknown): Unavailable {
  const code = (cause as NodeJS.ErrnoException).code;
  const reason = cause instanceof Error ? cause.message || code || cause.name : String(cause);
  const hint = /SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(String(code))
    ? "; set PUNCTUAL_CA_FILE to trust its authority"
    : "";
  return new Unavailable(`${origin}: ${reason}${hint}`);
}
