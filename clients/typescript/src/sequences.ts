/**
 * Makes a client send the submissions to each sequence in the order in which they started.
 *
 * The server orders jobs as they arrive, so a sequence has at most one request in flight. When a call fails, the next
 * one proceeds, unless `strictSequences` makes the waiting calls fail too. A late copy of the failed call cannot break
 * the order, because the server rejects it (see epoch.ts).
 */
import { refusal, Unavailable, type Refused } from "./errors.js";
import { isObject } from "./json.js";
import { isCloudflare } from "./transport.js";

/**
 * Once this many calls of one sequence are waiting, they are sent together in one request. Fewer calls are sent one at
 * a time, and each may share its request with calls of other sequences.
 */
const RUN_MIN = 16;
const TIMER_MS_MAX = 2 ** 31 - 1;
const SUBMISSION_PATH = /^\/v1\/tenants\/([^/]+)\/executions(?::batch)?(?:$|\?)/;

/**
 * Returns the names of the sequences to which a POST request submits jobs, if any. The client sends requests that share
 * a name in order. For a debounced job, its unique key is returned as the name. Order matters there too, because the
 * server keeps only the submission that arrives last.
 */
export function linesOf(path: string, body: unknown): string[] | undefined {
  if (!isObject(body) || !(body["sequence"] || body["items"] || body["unique"])) return undefined;
  const field = path.includes("keep_latest=true") ? "unique" : "sequence";
  if (!body[field] && !body["items"]) return undefined;
  const [tenant, items] = [SUBMISSION_PATH.exec(path)?.[1], body["items"] ?? [body]];
  if (tenant === undefined || !Array.isArray(items)) return undefined;
  const keys = items.map((item?: Record<string, { key?: unknown } | undefined>) => item?.[field]?.key);
  const names = keys.filter((key) => typeof key === "string").map((key) => `${tenant} ${field} ${key}`);
  return names.length > 0 ? [...new Set(names)] : undefined;
}

export function gap(): Refused {
  const detail = "the job was not stored, because an earlier submission to its sequence failed; submit that job first";
  return refusal(409, "sequence_gap", detail);
}

/** Whether `response` is the result of a batch submission in which at least one job was rejected. */
export function rejectsAnItem(response: unknown): boolean {
  const items = isObject(response) ? response["items"] : undefined;
  return Array.isArray(items) && items.some((item?: { result?: { problem?: unknown } }) => item?.result?.problem);
}

/** A call's position in the waiting line of each sequence to which it submits jobs. */
export interface Turn {
  /**
   * Resolves once the earlier calls have ended, so that this call may be sent. The value is `true` if several calls
   * were released together for one batch request. The caller must then keep those calls in order.
   */
  readonly reached: Promise<boolean>;
  /**
   * Gives up the position, so that later calls can proceed. It must always be called, and calling it again does
   * nothing.
   */
  leave(): void;
  /**
   * With `strictSequences`, makes the later calls in this call's sequences fail. It can be called even after `leave`.
   */
  fail(): void;
  /**
   * Whether an earlier call in the sequence has failed, so that this call must fail too. The earlier call can fail
   * after `reached` has resolved, when it is too late to reject that promise. So check this after awaiting `reached`.
   */
  followsGap(): boolean;
}

interface Place {
  readonly number: number;
  readonly lines: Line[];
  readonly deadline: number;
  readonly group: string | undefined;
  /** The number of sequences in which this call still waits for earlier calls. */
  behind: number;
  isOver: boolean;
  followsGap: boolean;
  start(isRun: boolean): void;
  reject(error: unknown): void;
  leave(): void;
}

interface Line {
  readonly name: string;
  /** The calls that may be sent now. */
  readonly going: Set<Place>;
  /**
   * The calls queued in this sequence, in order. Those at indexes below `next` have already had their turn or ended.
   */
  waiting: Place[];
  next: number;
}

/**
 * Keeps a queue of waiting calls for each sequence. A call that submits to several sequences joins all their queues in
 * one step. Any two calls thus have the same order in every queue, and cannot deadlock.
 */
export class Lines {
  readonly #lines = new Map<string, Line>();
  readonly #isStrict: boolean;
  #joined = 0;

  constructor(isStrict: boolean) {
    this.#isStrict = isStrict;
  }

  /** Queues a call in the sequences `names`. Consecutive calls with the same `group` may get their turn together. */
  join(names: string[], deadline: number, signal?: AbortSignal, group?: string): Turn {
    for (const name of names) this.#dropAbandoned(name);
    const lines = names.map((name) => this.#line(name));
    let timer: ReturnType<typeof setTimeout> | undefined;
    const { promise: reached, resolve, reject } = Promise.withResolvers<boolean>();
    const stopWaiting = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    };
    const fail = (error: unknown): void => {
      reject(error);
      this.#failBehind(place);
      place.leave();
    };
    const abort = (): void => fail(signal!.reason);
    const place: Place = {
      ...{ lines, deadline, group, behind: lines.length, isOver: false, followsGap: false, reject },
      number: this.#joined++,
      start: (isRun) => {
        stopWaiting();
        resolve(isRun);
      },
      leave: () => {
        stopWaiting();
        place.isOver = true;
        for (const line of lines) if (line.going.delete(place)) this.#passOn(line);
      },
    };
    for (const line of lines) {
      line.waiting.push(place);
      this.#passOn(line);
    }
    if (place.behind > 0) {
      // Avoid an unhandled rejection: the timeout may fire before the caller awaits this promise.
      reached.catch(() => undefined);
      const message = "the submission timed out while it waited for earlier ones with the same key";
      timer = setTimeout(() => fail(new Unavailable(message)), Math.min(Math.ceil(deadline - performance.now()), TIMER_MS_MAX));
      if (signal?.aborted) abort();
      else signal?.addEventListener("abort", abort);
    }
    return { reached, leave: place.leave, fail: () => this.#failBehind(place), followsGap: () => place.followsGap };
  }

  /**
   * With strict sequences, fails every call that waits behind `first`. The failure spreads: each of those calls also
   * fails the calls that wait behind it in any other sequence.
   */
  #failBehind(first: Place): void {
    if (!this.#isStrict || first.followsGap) return;
    const failed = [first];
    for (const { number, lines } of failed) {
      if (number !== first.number && lines.length === 1) continue;
      for (const { name } of lines) {
        const line = name.split(" ")[1] === "sequence" && this.#lines.get(name);
        for (const later of line ? [...line.going, ...line.waiting.slice(line.next)] : []) {
          if (later.number <= number || later.isOver || later.followsGap) continue;
          later.followsGap = true;
          failed.push(later);
        }
      }
    }
    // Set `isOver` on all the failed calls before removing any of them. Removing a call lets the next one in its
    // sequence be sent, and that must not happen to a call that has failed.
    const waiting = failed.slice(1).filter((place) => place.behind > 0);
    for (const place of waiting) place.isOver = true;
    for (const place of waiting) {
      place.reject(gap());
      place.leave();
    }
  }

  #line(name: string): Line {
    if (!this.#lines.has(name)) this.#lines.set(name, { name, going: new Set(), waiting: [], next: 0 });
    return this.#lines.get(name)!;
  }

  /**
   * In Cloudflare Workers, removes the calls at the front of a sequence that are past their deadline. When an incoming
   * request ends, Cloudflare drops its unfinished calls, which would otherwise block the sequence for ever.
   */
  #dropAbandoned(name: string): void {
    if (!this.#lines.has(name) || !isCloudflare()) return;
    for (const place of this.#lines.get(name)!.going) if (place.deadline < performance.now()) place.leave();
  }

  #passOn(line: Line): void {
    if (line.going.size > 0) return;
    const isRun = line.waiting.length - line.next >= RUN_MIN;
    let group: string | undefined;
    for (; line.next < line.waiting.length; line.next++) {
      const place = line.waiting[line.next]!;
      if (place.isOver) continue;
      if (line.going.size > 0 && (group === undefined || place.group !== group)) break;
      group = isRun ? place.group : undefined;
      line.going.add(place);
      if (--place.behind === 0) place.start(group !== undefined);
    }
    if (line.going.size === 0) this.#lines.delete(line.name);
    else if (line.next * 2 >= line.waiting.length) [line.waiting, line.next] = [line.waiting.slice(line.next), 0];
  }
}
