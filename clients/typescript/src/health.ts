/** Serves `GET /healthz` and `GET /readyz`. The workers of a process that name the same address share one listener. */
import { once } from "node:events";
import { createServer, type Server } from "node:http";

/** Returns why a worker is not ready, or not even alive, or nothing. */
export type Probe = (isReadiness: boolean) => string | undefined;

interface Listener {
  readonly server: Server;
  readonly probes: Set<Probe>;
  readonly listening: Promise<unknown>;
}

const listeners = new Map<string, Listener>();

/** `address` is host:port. Resolves with a function that ends this worker's use of the listener. */
export async function serveHealth(address: string, probe: Probe): Promise<() => void> {
  const listener = listeners.get(address) ?? listen(address);
  listeners.set(address, listener);
  listener.probes.add(probe);
  const leave = (): void => {
    listener.probes.delete(probe);
    if (listener.probes.size > 0) return;
    listeners.delete(address);
    listener.server.close().closeAllConnections();
  };
  try {
    await listener.listening;
  } catch (cause) {
    leave();
    throw new Error(
      `the health check cannot listen on ${address}: ${(cause as Error).message}; choose another healthListen`,
      { cause },
    );
  }
  return leave;
}

function listen(address: string): Listener {
  const [, host, port] = /^\[?(.*?)\]?:(\d{1,5})$/.exec(address) ?? [];
  if (!port || Number(port) > 65_535)
    throw new TypeError(
      `healthListen or PUNCTUAL_HEALTH_LISTEN is "${address}"; write host:port, such as 0.0.0.0:8081`,
    );
  const probes = new Set<Probe>();
  const server = createServer((request, response) => {
    const path = request.url?.split("?")[0];
    const problem = [...probes].map((probe) => probe(path === "/readyz")).find(Boolean);
    const isKnown = path === "/readyz" || path === "/healthz";
    response.writeHead(!isKnown ? 404 : problem ? 503 : 200, { "content-type": "text/plain" });
    response.end(`${isKnown ? (problem ?? "ok") : "use /healthz or /readyz"}\n`);
  });
  server.maxConnections = 256;
  // A failed `accept` must not end the worker.
  server.on("error", () => undefined).listen(Number(port), host || undefined);
  return { server, probes, listening: once(server, "listening") };
}
