/**
 * Sending calls: to which node, for how long, and when again.
 *
 * A call is repeated until it is answered or its time is over, which is safe: a POST carries an idempotency key, and every
 * other call may come twice. 429 and 503 are kept waiting as `Retry-After` says.
 */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { Calls, type CallParts, type Problem } from "./calls.js";

const BUSY = [429, 408, 502, 503, 504, 507];

/** A call without the wanted answer. */
export class PunctualError extends Error {
  override name: string = "PunctualError";
}

/** The server says no; `problem` says why, and what to do. */
export class Refused extends PunctualError {
  override name = "Refused";
  readonly status: number;
  readonly problem: Problem;
  readonly code: string;

  constructor(status: number, problem: Problem) {
    super(`${problem.code}: ${problem.detail || problem.title}`);
    this.status = status;
    this.problem = problem;
    this.code = problem.code;
  }
}

/** No node answered, or all were too busy. A write may have happened; the same call may be made again. */
export class Unavailable extends PunctualError {
  override name = "Unavailable";
  /** When the server wants to be asked again, in milliseconds. */
  readonly retryAfter: number | undefined;
  readonly elsewhere: boolean;

  constructor(message: string, retryAfter?: number, elsewhere = true) {
    super(message);
    this.retryAfter = retryAfter;
    this.elsewhere = elsewhere;
  }
}

/** Growing pauses: what the server asks for, else 100 ms doubling up to 10 s, of which a random half is jitter. */
export class Backoff {
  failures = 0;

  next(asked?: number): number {
    const grown = Math.min(100 * 2 ** Math.min(this.failures++, 16), 10_000);
    return asked === undefined ? grown * (0.5 + 0.5 * Math.random()) : Math.min(asked * (1 + 0.1 * Math.random()), 10_000);
  }
}

export interface ClientOptions {
  /** One URL or several, also separated by commas; any node takes any call. Default: PUNCTUAL_SERVER, else http://127.0.0.1:7070. */
  server?: string | string[];
  /** Proves who calls. Default: PUNCTUAL_TOKEN. */
  token?: string;
  /** Milliseconds for a call with its repeats; a wait that the server is asked for comes on top. Default: 30,000. */
  timeout?: number;
}

/** A client of one cluster. */
export class Client extends Calls {
  readonly servers: readonly string[];
  readonly #token: string | undefined;
  readonly #timeout: number;
  #at = 0;

  constructor(options: ClientOptions = {}) {
    super();
    const server = options.server ?? process.env["PUNCTUAL_SERVER"] ?? "http://127.0.0.1:7070";
    const urls = (typeof server === "string" ? server.split(",") : server).map((url) => url.trim()).filter(Boolean);
    if (urls.length === 0) throw new TypeError("no server given; write http://host:port");
    this.servers = urls.map(baseUrl);
    this.#token = options.token ?? process.env["PUNCTUAL_TOKEN"];
    this.#timeout = options.timeout ?? 30_000;
  }

  /** Makes a call and returns its answer. `onceWithin`: try it once, for at most so many milliseconds. */
  async call<T>(method: string, path: string, parts: CallParts = {}, onceWithin?: number): Promise<T> {
    const query = new URLSearchParams();
    for (const [name, value] of Object.entries(parts.query ?? {})) {
      if (value !== undefined && value !== null) query.set(name, String(value));
    }
    const headers: Record<string, string> = { accept: "application/json", "user-agent": "punctual-typescript" };
    if (method === "POST" && !path.startsWith("/v1/leases:")) headers["idempotency-key"] = randomBytes(16).toString("hex");
    for (const [name, value] of Object.entries(parts.headers ?? {})) if (value) headers[name.toLowerCase()] = value;
    if ((headers["if-match"] ?? "*") !== "*") headers["if-match"] = `"${headers["if-match"]}"`;
    if (this.#token) headers["authorization"] = `Bearer ${this.#token}`;
    if (parts.body !== undefined) headers["content-type"] = "application/json";
    const body = parts.body === undefined ? null : JSON.stringify(parts.body);
    const target = query.size > 0 ? `${path}?${query}` : path;

    const wait = Number((parts.body as { wait_ms?: number } | undefined)?.wait_ms ?? query.get("wait_ms") ?? 0);
    const until = performance.now() + wait + (onceWithin ?? this.#timeout);
    const backoff = new Backoff();
    for (let failed = 0; ; ) {
      const at = this.#at;
      const limit = Math.max(Math.min(until - performance.now(), wait + 10_000), 10);
      try {
        return await exchange<T>(this.servers[at]!, target, { method, headers, body }, limit);
      } catch (error) {
        if (!(error instanceof Unavailable)) throw error;
        if (error.elsewhere) {
          failed += 1;
          // Unless another call has moved on already.
          if (this.#at === at) this.#at = (at + 1) % this.servers.length;
        }
        if (onceWithin !== undefined) throw error;
        // When all have failed, it is time for a pause.
        let pause = 0;
        if (!error.elsewhere || failed >= this.servers.length) {
          failed = 0;
          pause = backoff.next(error.retryAfter);
        }
        if (performance.now() + pause >= until) throw error;
        await sleep(pause);
      }
    }
  }
}

/** Every item of a list, page by page: `for await (const e of pages((q) => client.listExecutions("default", q)))`. */
export async function* pages<Item>(
  list: (query: { cursor?: string | null }) => Promise<{ items: Item[]; next_cursor: string | null }>,
): AsyncGenerator<Item> {
  let cursor: string | null | undefined;
  do {
    const page = await list({ cursor });
    yield* page.items;
    cursor = page.next_cursor;
  } while (cursor !== null);
}

async function exchange<T>(server: string, target: string, request: RequestInit, limit: number): Promise<T> {
  const signal = AbortSignal.timeout(Math.ceil(limit));
  let response: Response, text: string;
  try {
    response = await fetch(server + target, { ...request, redirect: "manual", signal });
    text = await response.text();
  } catch (error) {
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    throw new Unavailable(`${server}: ${cause instanceof Error ? cause.message || cause.name : cause}`);
  }
  const value = parsed(text);
  if (response.status < 400) return value as T;
  const problem = isProblem(value) ? value : notPunctual(server, response.status, text);
  // The first sending of the same key is still at work: its answer will be there in a moment.
  if (BUSY.includes(response.status) || problem.code === "idempotency_in_progress") {
    // A change of leader is over long before the one second that is the least a header can say.
    const isBrief = ["stopping", "no_leader", "outcome_unknown"].includes(problem.code);
    const seconds = isBrief ? NaN : Number(response.headers.get("retry-after") ?? NaN);
    // Too much load is the leader's: another way in does not help.
    const elsewhere = BUSY.indexOf(response.status) > 0;
    throw new Unavailable(`${server}: ${response.status} ${problem.detail}`, isNaN(seconds) ? undefined : seconds * 1000, elsewhere);
  }
  throw new Refused(response.status, problem);
}

function parsed(text: string): unknown {
  try {
    return text.trim() === "" ? null : JSON.parse(text);
  } catch {
    return null;
  }
}

function isProblem(value: unknown): value is Problem {
  return typeof value === "object" && value !== null && "code" in value;
}

function notPunctual(server: string, status: number, text: string): Problem {
  const detail = `${server} sent no problem document; is it a Punctual server? ${text.trim().slice(0, 200)}`;
  return { code: "not_punctual", status, title: `answered ${status}`, detail, retryable: false } as Problem;
}

function baseUrl(text: string): string {
  const url = new URL(text.includes("://") ? text : `http://${text}`);
  if (!/^https?:$/.test(url.protocol) || url.pathname !== "/" || url.search || url.username) {
    throw new TypeError(`${text} is not the address of a server; write http://host:port or https://host:port`);
  }
  return url.origin;
}
