// A scripted HTTP server on loopback.
import { once } from "node:events";
import * as http from "node:http";
import * as https from "node:https";

export const problem = (status, code, more = {}) => ({
  status,
  body: { status, code, title: code, detail: code, errors: [], ...more },
});

/** `respond(request)` returns `{ status, headers, body }` or `{ text }`, or "hang up". The server records `requests`. */
export async function mockServer(respond, tls = undefined) {
  const requests = [];
  const listener = async (incoming, outgoing) => {
    const chunks = await incoming.toArray().catch(() => []);
    const text = Buffer.concat(chunks).toString();
    const request = {
      method: incoming.method,
      path: incoming.url,
      headers: incoming.headers,
      text,
      body: text && JSON.parse(text),
    };
    request.port = incoming.socket.remotePort;
    requests.push(request);
    const response = await respond(request);
    if (response === "hang up") return incoming.socket.destroy();
    outgoing.writeHead(response.status ?? 200, response.headers).end(response.text ?? JSON.stringify(response.body));
  };
  const server = (tls ? https.createServer(tls, listener) : http.createServer(listener)).listen(0, "127.0.0.1");
  await once(server, "listening");
  // It stays open until the process ends, so that a worker can still sign off after its test.
  server.unref().on("connection", (socket) => socket.unref());
  return { url: `${tls ? "https" : "http"}://127.0.0.1:${server.address().port}`, requests };
}

/** Accepts a single or a batch submission. The execution id is the payload's `n`. */
export function accept({ path, body }) {
  const execution = (item) => ({ execution_id: `id-${item.payload?.n}`, state: "a_later_state", a_later_field: 1 });
  if (!path.includes(":batch")) return { status: 201, body: execution(body) };
  return {
    body: {
      items: body.items.map((item) => ({
        ...execution(item),
        execution: execution(item),
        result: { status: 201, problem: null },
      })),
    },
  };
}

export function gate() {
  let open;
  return Object.assign(new Promise((resolve) => (open = resolve)), { open });
}

export const range = (count) => Array.from({ length: count }, (_, n) => n);
