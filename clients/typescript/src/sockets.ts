/**
 * HTTP/1.1 on pooled `node:net` and `node:tls` sockets, one request at a time on each.
 *
 * `node:http` needs several times the CPU time for a request, and `fetch` more still. With few submissions in flight, that
 * cost limits the throughput.
 */
import * as net from "node:net";
import * as tls from "node:tls";

import type { Addresses } from "./addresses.js";
import { ResponseParser } from "./response.js";
import type { HttpRequest, HttpResponse, Sender, Watcher } from "./transport.js";

/** Shorter than the idle timeout of the server (90 s) and of common load balancers (60 s). */
const IDLE_MS = 30_000;
const IDLE_SOCKETS_MAX = 256;
const TIMER_MS_MAX = 2 ** 31 - 1;
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const FIELD_VALUE = /^[\t\x20-\x7e\x80-\xff]*$/;

/** No connection could be opened, for the reason in `cause`. */
export class NotSent extends Error {}

interface Exchange {
  readonly parser: ResponseParser;
  deadline: number;
  finish(error?: unknown): void;
  /** Ends the exchange, or sets a later deadline. */
  onDeadline(): void;
}

/** All sockets read into this buffer, which bypasses Node's streams. A read is copied before the next one starts. */
const received = Buffer.allocUnsafeSlow(64 << 10);

class Link {
  readonly socket: net.Socket;
  idleSince = 0;
  /** The request in flight. */
  exchange: Exchange | undefined;
  #timer: NodeJS.Timeout | undefined;
  #timerAt = 0;

  constructor(connect: (onread: net.OnReadOpts) => net.Socket) {
    const socket = connect({ buffer: received, callback: (length) => this.#read(length) });
    this.socket = socket;
    // For runtimes that ignore `onread`.
    socket.on("data", (bytes: Buffer) => this.#parse(bytes));
    const closed = (): Error => new Error("the connection was closed before the response was complete");
    let isOpen = false;
    socket.on("connect", () => (isOpen = true));
    socket.on("error", (cause) => this.exchange?.finish(isOpen ? cause : new NotSent(cause.message, { cause })));
    socket.on("end", () => {
      this.exchange?.finish(this.exchange.parser.endsAtClose ? undefined : closed());
      socket.destroy();
    });
    socket.on("close", () => {
      clearTimeout(this.#timer);
      this.exchange?.finish(closed());
    });
  }

  /** Calls the exchange at its deadline. One timer serves many requests, because each new timer is expensive. */
  watch(now: number): void {
    const deadline = this.exchange?.deadline;
    if (deadline === undefined || (now < this.#timerAt && this.#timerAt <= deadline)) return;
    if (now >= deadline) return this.exchange?.onDeadline();
    clearTimeout(this.#timer);
    this.#timerAt = deadline;
    const ring = (): void => {
      this.#timerAt = 0;
      // Timers run before reads, so after a job has blocked the event loop, the response may be waiting already.
      setImmediate(() => this.watch(performance.now()));
    };
    // While a request is in flight, its socket keeps the process alive.
    this.#timer = setTimeout(ring, Math.min(Math.ceil(deadline - now), TIMER_MS_MAX)).unref();
  }

  #read(length: number): true {
    const bytes = Buffer.allocUnsafe(length);
    received.copy(bytes, 0, 0, length);
    this.#parse(bytes);
    return true;
  }

  #parse(bytes: Buffer): void {
    try {
      // Bytes that no request asked for would be taken for the next response.
      if (!this.exchange) this.socket.destroy();
      else if (this.exchange.parser.push(bytes)) this.exchange.finish();
    } catch (error) {
      this.exchange?.finish(error);
    }
  }
}

const contexts = new Map<string, tls.SecureContext>();

/** Parsing the certificates blocks the event loop, and a failover opens many connections at once. */
function trusting(ca: string | undefined): tls.ConnectionOptions {
  // Other runtimes implement secure contexts only in part.
  if (!ca || process.versions["bun"] || process.versions["deno"]) return { ca };
  if (!contexts.has(ca)) contexts.set(ca, tls.createSecureContext({ ca }));
  return { secureContext: contexts.get(ca) };
}

export class Pool implements Sender {
  readonly #addresses: Addresses;
  readonly #url: URL;
  readonly #authorities: string | undefined;
  /** The most recently used one is last. */
  readonly #idle: Link[] = [];
  #idleMax = IDLE_SOCKETS_MAX;
  /** Batches repeat their target and their headers object. */
  #latest: { method: string; target: string; headers: object; head: string } | undefined;

  constructor(addresses: Addresses, authorities: string | undefined) {
    this.#addresses = addresses;
    this.#url = new URL(addresses.origin);
    this.#authorities = authorities;
  }

  /** Throws `TypeError` at once for a request that cannot be written. The promise rejects if no complete response arrives. */
  send(request: HttpRequest, timeout: number, watcher?: Watcher): Promise<HttpResponse> {
    const bytes = this.#encode(request);
    const response = new Promise<HttpResponse>((resolve, reject) => {
      const now = performance.now();
      const link = this.#take(now);
      const parser = new ResponseParser(request.method);
      const finish = (error?: unknown): void => {
        link.exchange = undefined;
        request.signal?.removeEventListener("abort", abort);
        // A server may respond before it has read the whole request.
        if (error || !parser.isReusable || link.socket.writableLength > 0) link.socket.destroy();
        else this.#release(link);
        if (error) reject(error);
        else resolve(parser);
      };
      const abort = (): void => finish(new Error(`no response within ${Math.round(timeout)} ms`));
      request.signal?.addEventListener("abort", abort);
      const onDeadline = (): void => {
        if (!watcher || exchange.deadline === now + timeout) return abort();
        exchange.deadline = now + timeout;
        const end = (outcome: HttpResponse | Error): void => {
          if (link.exchange !== exchange) return;
          if (!(outcome instanceof Error)) resolve(outcome);
          finish(outcome);
        };
        watcher.onQuiet({ request, sentAt: now, response, isReceiving: () => parser.status !== 0, end });
        link.watch(performance.now());
      };
      const first = watcher && timeout > 0 ? watcher.quietFor(timeout) : timeout;
      const exchange: Exchange = (link.exchange = { parser, deadline: now + first, finish, onDeadline });
      link.socket.write(bytes, "latin1");
      link.watch(now);
    });
    return response;
  }

  retire(): void {
    this.#idleMax = 0;
    for (const link of this.#idle.splice(0)) link.socket.destroy();
  }

  #encode({ method, target, headers, body = "" }: HttpRequest): Buffer | string {
    let latest = this.#latest;
    if (latest?.headers !== headers || latest.target !== target || latest.method !== method)
      latest = this.#latest = { method, target, headers, head: this.#headOf(method, target, headers) };
    const length = Buffer.byteLength(body);
    const head = latest.head + (length > 0 || method.startsWith("P") ? `content-length: ${length}\r\n\r\n` : "\r\n");
    // An ASCII body is also Latin-1, like the head, and Node.js writes such a string without allocating a buffer.
    if (length === body.length) return head + body;
    const bytes = Buffer.allocUnsafe(head.length + length);
    bytes.write(body, bytes.write(head, "latin1"));
    return bytes;
  }

  #headOf(method: string, target: string, headers: Record<string, string>): string {
    if (!TOKEN.test(method) || !/^\/[!-~]*$/.test(target))
      throw new TypeError(`invalid method or path: ${method} ${target}`);
    let head = `${method} ${target} HTTP/1.1\r\nhost: ${this.#url.host}\r\n`;
    for (const [name, value] of Object.entries(headers)) {
      if (!TOKEN.test(name) || !FIELD_VALUE.test(value))
        throw new TypeError(`the header ${name} has a character that HTTP does not allow`);
      if (name !== "host" && name !== "content-length" && name !== "transfer-encoding") head += `${name}: ${value}\r\n`;
    }
    return head;
  }

  #take(now: number): Link {
    for (let link = this.#idle.pop(); link; link = this.#idle.pop()) {
      if (link.socket.destroyed || now - link.idleSince > IDLE_MS) {
        link.socket.destroy();
      } else {
        link.socket.ref();
        return link;
      }
    }
    const { host } = this.#addresses;
    const lookup: net.LookupFunction = (_, { all }, done) =>
      void this.#addresses.lookUp().then(
        ([address = ""]) => done(null, all ? [{ address, family: net.isIP(address) }] : address, net.isIP(address)),
        (error: Error) => done(error, ""),
      );
    const isSecure = this.#url.protocol === "https:";
    const address = { host, port: Number(this.#url.port || (isSecure ? 443 : 80)) };
    const servername = net.isIP(host) ? undefined : host;
    return new Link((onread) => {
      const options = { ...address, lookup, onread };
      if (!isSecure) return net.connect(options).setNoDelay();
      return tls.connect({ ...options, servername, ...trusting(this.#authorities) }).setNoDelay();
    });
  }

  #release(link: Link): void {
    link.socket.unref();
    link.idleSince = performance.now();
    if (this.#idle.push(link) > this.#idleMax) this.#idle.shift()!.socket.destroy();
  }
}
