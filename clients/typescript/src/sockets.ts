/**
 * HTTP/1.1 on pooled `node:net` and `node:tls` sockets, one request at a time on each.
 *
 * `node:http` needs several times the CPU time for a request, and `fetch` more still. With few submissions in flight, that
 * cost limits the throughput.
 */
import * as net from "node:net";
import * as tls from "node:tls";

import { ResponseParser } from "./response.js";
import type { HttpRequest, HttpResponse } from "./transport.js";

/** Shorter than the idle timeout of the server (90 s) and of common load balancers (60 s). */
const IDLE_MS = 30_000;
const IDLE_SOCKETS_MAX = 256;
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const FIELD_VALUE = /^[\t\x20-\x7e\x80-\xff]*$/;

/** Shared by all clients, so that creating many clients does not leak connections. By CA text, then by origin. */
const pools = new Map<string | undefined, Map<string, Pool>>();

export function poolFor(origin: string, authorities: string | undefined): Pool {
  let byOrigin = pools.get(authorities);
  if (!byOrigin) pools.set(authorities, (byOrigin = new Map()));
  let pool = byOrigin.get(origin);
  if (!pool) byOrigin.set(origin, (pool = new Pool(new URL(origin), authorities)));
  return pool;
}

class Link {
  readonly socket: net.Socket;
  idleSince = 0;
  /** The request in flight. */
  exchange: { parser: ResponseParser; finish(error?: unknown): void } | undefined;

  constructor(socket: net.Socket) {
    this.socket = socket;
    socket.on("data", (bytes: Buffer) => {
      try {
        // Bytes that no request asked for would be taken for the next response.
        if (!this.exchange) socket.destroy();
        else if (this.exchange.parser.push(bytes)) this.exchange.finish();
      } catch (error) {
        this.exchange?.finish(error);
      }
    });
    const closed = (): Error => new Error("the connection was closed before the response was complete");
    socket.on("error", (error) => this.exchange?.finish(error));
    socket.on("end", () => {
      this.exchange?.finish(this.exchange.parser.endsAtClose ? undefined : closed());
      socket.destroy();
    });
    socket.on("close", () => this.exchange?.finish(closed()));
  }
}

class Pool {
  readonly #url: URL;
  readonly #authorities: string | undefined;
  /** The most recently used one is last. */
  readonly #idle: Link[] = [];

  constructor(url: URL, authorities: string | undefined) {
    this.#url = url;
    this.#authorities = authorities;
  }

  /** Throws `TypeError` at once for a request that cannot be written. The promise rejects if no complete response arrives. */
  send(request: HttpRequest, timeout: number): Promise<HttpResponse> {
    const bytes = this.#encode(request);
    return new Promise((resolve, reject) => {
      const link = this.#take();
      const parser = new ResponseParser(request.method);
      const finish = (error?: unknown): void => {
        link.exchange = undefined;
        clearTimeout(timer);
        request.signal?.removeEventListener("abort", abort);
        // A server may respond before it has read the whole request.
        if (error || !parser.isReusable || link.socket.writableLength > 0) link.socket.destroy();
        else this.#release(link);
        if (error) reject(error);
        else resolve(parser);
      };
      const abort = (): void => finish(new Error(`no response within ${Math.round(timeout)} ms`));
      const timer = setTimeout(abort, timeout);
      request.signal?.addEventListener("abort", abort);
      link.exchange = { parser, finish };
      link.socket.write(bytes);
    });
  }

  #encode({ method, target, headers, body = "" }: HttpRequest): Buffer {
    if (!TOKEN.test(method) || !/^\/[!-~]*$/.test(target))
      throw new TypeError(`invalid method or path: ${method} ${target}`);
    let head = `${method} ${target} HTTP/1.1\r\nhost: ${this.#url.host}\r\n`;
    for (const [name, value] of Object.entries(headers)) {
      if (!TOKEN.test(name) || !FIELD_VALUE.test(value))
        throw new TypeError(`the header ${name} has a character that HTTP does not allow`);
      if (name !== "host" && name !== "content-length" && name !== "transfer-encoding") head += `${name}: ${value}\r\n`;
    }
    const length = Buffer.byteLength(body);
    head += length > 0 || method.startsWith("P") ? `content-length: ${length}\r\n\r\n` : "\r\n";
    const bytes = Buffer.allocUnsafe(head.length + length);
    bytes.write(body, bytes.write(head, "latin1"));
    return bytes;
  }

  #take(): Link {
    for (let link = this.#idle.pop(); link; link = this.#idle.pop()) {
      if (link.socket.destroyed || performance.now() - link.idleSince > IDLE_MS) {
        link.socket.destroy();
      } else {
        link.socket.ref();
        return link;
      }
    }
    const host = this.#url.hostname.replace(/^\[|\]$/g, "");
    const isSecure = this.#url.protocol === "https:";
    const address = { host, port: Number(this.#url.port || (isSecure ? 443 : 80)) };
    const servername = net.isIP(host) ? undefined : host;
    const socket = isSecure ? tls.connect({ ...address, servername, ca: this.#authorities }) : net.connect(address);
    return new Link(socket.setNoDelay());
  }

  #release(link: Link): void {
    link.socket.unref();
    link.idleSince = performance.now();
    if (this.#idle.push(link) > IDLE_SOCKETS_MAX) this.#idle.shift()!.socket.destroy();
  }
}
