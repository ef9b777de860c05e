/**
 * Combines concurrent submissions into batch requests.
 *
 * No timer is involved: submissions leave at the end of the current tick, or when an earlier request completes. Each has its
 * own idempotency key, which the single and the batch endpoint share, so a retry may regroup them freely.
 */
import { AsyncResource } from "node:async_hooks";
import { randomBytes } from "node:crypto";

import type { Problem, SubmitResult } from "./calls.js";
import type { Connection } from "./connection.js";
import { Backoff, errorOf, notPunctual, Refused, Unavailable } from "./errors.js";
import { isObject } from "./json.js";

const BATCH_ITEMS_MAX = 1_000;
/** At up to three bytes a character, a batch stays well below the server's 8 MiB. */
const BATCH_CHARACTERS_MAX = 1 << 20;
/** From this size on, a burst is sent as two requests, so that the client and the server work at the same time. */
const SPLIT_FROM = 32;
const LANE_BATCHES_MAX = 4;
const LANE_SINGLES_MAX = 64;
const REQUESTS_MAX = 256;
/** Approximate memory of a pending submission without its body. */
const OVERHEAD_BYTES = 512;
/** How long single requests are used after a server rejected per-item keys. It may be upgraded in the meantime. */
const FALLBACK_MS = 300_000;

/** Tracing libraries would attribute a shared request to whichever caller's context it was sent from. */
const NO_CONTEXT = new AsyncResource("PunctualBatch");

interface Pending {
  readonly body: string;
  readonly key: string;
  readonly deadline: number;
  /** The caller's async context, kept only for a submission that may start a request. */
  readonly context: AsyncResource | undefined;
  /** Its batch was rejected as a whole, so only a request of its own shows whether it is the cause. */
  isAlone: boolean;
  resolve(execution: unknown): void;
  reject(error: unknown): void;
}

/** Submissions that can share a request, because they have the same path and headers. */
class Lane {
  queue: Pending[] = [];
  requests = 0;
  readonly backoff = new Backoff();
  readonly id: string;
  readonly path: string;
  readonly isMinimal: boolean;
  readonly traceparent: string | undefined;

  constructor(id: string, path: string, isMinimal: boolean, traceparent: string | undefined) {
    this.id = id;
    this.path = path;
    this.isMinimal = isMinimal;
    this.traceparent = traceparent;
  }

  headers(prefer: string | undefined): Record<string, string> {
    return { ...(prefer && { prefer }), ...(this.traceparent && { traceparent: this.traceparent }) };
  }
}

export class Batcher {
  readonly #connection: Connection;
  readonly #timeout: number;
  readonly #pendingBytesMax: number;
  readonly #lanes = new Map<string, Lane>();
  /** Lanes that have queued submissions, in the order of their turn. */
  readonly #waiting = new Set<Lane>();
  #keyPrefix: string | undefined;
  #keyCount = 0;
  #pendingBytes = 0;
  #requests = 0;
  #isScheduled = false;
  #singlesUntil: number;

  constructor(connection: Connection, timeout: number, pendingBytesMax: number, isEnabled: boolean) {
    this.#connection = connection;
    this.#timeout = timeout;
    this.#pendingBytesMax = pendingBytesMax;
    this.#singlesUntil = isEnabled ? 0 : Infinity;
  }

  /** Resolves with what `POST path` returns for this body. With `isMinimal`, that is only the execution id. */
  submit(
    path: string,
    body: string,
    key: string | undefined,
    isMinimal: boolean,
    traceparent: string | undefined,
  ): Promise<unknown> {
    if (this.#pendingBytes > 0 && this.#pendingBytes + body.length + OVERHEAD_BYTES > this.#pendingBytesMax) {
      const message = `not submitted: earlier submissions that still wait for the server use all of maxPendingBytes (${this.#pendingBytesMax})`;
      return Promise.reject(new Unavailable(`${message}; await them first, or raise the limit`));
    }
    const id = isMinimal || traceparent ? `${path} ${isMinimal} ${traceparent}` : path;
    let lane = this.#lanes.get(id);
    if (!lane) this.#lanes.set(id, (lane = new Lane(id, path, isMinimal, traceparent)));
    const { queue } = lane;
    const context = queue.length === 0 ? new AsyncResource("PunctualSubmission") : undefined;
    if (context) this.#schedule(lane);
    this.#pendingBytes += body.length + OVERHEAD_BYTES;
    const deadline = performance.now() + this.#timeout;
    return new Promise((resolve, reject) => {
      queue.push({ body, key: key ?? this.#newKey(), deadline, context, isAlone: false, resolve, reject });
    });
  }

  #newKey(): string {
    this.#keyPrefix ??= randomBytes(16).toString("base64url");
    return this.#keyPrefix + (this.#keyCount++).toString(36);
  }

  #schedule(lane?: Lane): void {
    if (lane) this.#waiting.add(lane);
    if (this.#isScheduled || this.#waiting.size === 0) return;
    this.#isScheduled = true;
    // A tick that a microtask queues runs after all microtasks, so callers that were resumed together share a request.
    queueMicrotask(() => process.nextTick(() => this.#flush()));
  }

  #flush(): void {
    this.#isScheduled = false;
    const now = performance.now();
    for (const lane of this.#waiting) {
      if (this.#requests >= REQUESTS_MAX) return;
      this.#dropExpired(lane, now);
      while (lane.queue.length > 0 && this.#requests < REQUESTS_MAX) {
        const isAlone = lane.queue[0]!.isAlone || now < this.#singlesUntil;
        if (lane.requests >= (isAlone ? LANE_SINGLES_MAX : LANE_BATCHES_MAX)) break;
        const items = lane.queue.splice(0, isAlone ? 1 : batchSize(lane));
        const context = (items.length === 1 || lane.traceparent ? items[0]!.context : undefined) ?? NO_CONTEXT;
        context.runInAsyncScope(() => void this.#send(lane, items));
      }
      if (lane.queue.length === 0) this.#retire(lane);
    }
  }

  #retire(lane: Lane): void {
    this.#waiting.delete(lane);
    if (lane.requests === 0) this.#lanes.delete(lane.id);
  }

  #dropExpired(lane: Lane, now: number): void {
    if (lane.queue[0]!.deadline > now) return;
    const error = new Unavailable(
      `${this.#connection.servers.join(", ")}: the submission timed out after ${this.#timeout} ms`,
    );
    for (const item of lane.queue) if (item.deadline <= now) this.#reject(item, error);
    lane.queue = lane.queue.filter((item) => item.deadline > now);
  }

  async #send(lane: Lane, items: Pending[]): Promise<void> {
    lane.requests += 1;
    this.#requests += 1;
    const deadline = items.reduce((earliest, item) => Math.min(earliest, item.deadline), Infinity);
    let again: Pending[] = [];
    try {
      if (items.length === 1) this.#resolve(items[0]!, await this.#sendOne(lane, items[0]!));
      else again = await this.#sendBatch(lane, items, deadline);
    } catch (error) {
      again = this.#afterFailure(items, error, deadline);
    }
    lane.requests -= 1;
    this.#requests -= 1;
    if (again.length > 0) lane.queue = again.concat(lane.queue);
    if (lane.queue.length === 0) this.#retire(lane);
    this.#schedule(lane.queue.length > 0 ? lane : undefined);
  }

  async #sendOne(lane: Lane, { body, key, deadline }: Pending): Promise<unknown> {
    const headers = { ...lane.headers(lane.isMinimal ? "return=minimal" : undefined), "idempotency-key": key };
    const execution = await this.#connection.send({ method: "POST", target: lane.path, headers, body }, { deadline });
    if (isObject(execution) && typeof execution["execution_id"] === "string") return execution;
    throw notPunctual(
      200,
      `the response to a submission has no execution_id; is ${this.#connection.servers.join(", ")} a Punctual server?`,
    );
  }

  /** Settles the items that got a final result, and returns those to send again. */
  async #sendBatch(lane: Lane, items: Pending[], deadline: number): Promise<Pending[]> {
    const keys = JSON.stringify(items.map((item) => item.key));
    const body = `{"idempotency_keys":${keys},"items":[${items.map((item) => item.body).join(",")}]}`;
    const headers = lane.headers(lane.isMinimal ? undefined : "return=representation");
    const response = await this.#connection.send(
      { method: "POST", target: `${lane.path}:batch`, headers, body },
      { deadline },
    );
    const results = isObject(response) ? response["items"] : undefined;
    if (!Array.isArray(results) || results.length !== items.length) return alone(items);

    const again: Pending[] = [];
    let pause: number | undefined;
    items.forEach((item, i) => {
      const { execution_id, execution, result } = (results[i] ?? {}) as Partial<SubmitResult> & { execution?: unknown };
      if (result?.problem) {
        const error = errorOf(lane.path, result.status, relativeToItem(result.problem));
        if (error instanceof Unavailable) pause ??= lane.backoff.next();
        if (error instanceof Unavailable && performance.now() + (pause ?? 0) < item.deadline) again.push(item);
        else this.#reject(item, error);
      } else if (typeof execution_id === "string" && (lane.isMinimal || execution)) {
        this.#resolve(item, lane.isMinimal ? { execution_id } : execution);
      } else {
        again.push(...alone([item]));
      }
    });
    if (pause === undefined) lane.backoff.failures = 0;
    else if (again.length > 0) await new Promise((resume) => setTimeout(resume, pause));
    return again;
  }

  /** Rejects the items for which the error is final, and returns those to send again. */
  #afterFailure(items: Pending[], error: unknown, deadline: number): Pending[] {
    if (error instanceof Refused && items.length > 1) {
      const isOlderServer = error.problem.errors?.some?.((field) => field?.pointer === "/idempotency_keys");
      if (isOlderServer) this.#singlesUntil = performance.now() + FALLBACK_MS;
      return alone(items);
    }
    // The request ended at the earliest deadline among its items. Those that joined much later still have time.
    const hasTime = (item: Pending): boolean =>
      error instanceof Unavailable && item.deadline > deadline + this.#timeout / 10;
    for (const item of items) if (!hasTime(item)) this.#reject(item, error);
    return items.filter(hasTime);
  }

  #resolve(item: Pending, execution: unknown): void {
    this.#pendingBytes -= item.body.length + OVERHEAD_BYTES;
    item.resolve(execution);
  }

  #reject(item: Pending, error: unknown): void {
    this.#pendingBytes -= item.body.length + OVERHEAD_BYTES;
    item.reject(error);
  }
}

function batchSize({ queue, requests }: Lane): number {
  const wanted = requests === 0 && queue.length >= SPLIT_FROM ? Math.ceil(queue.length / 2) : queue.length;
  const most = Math.min(wanted, BATCH_ITEMS_MAX);
  let count = 1;
  for (let characters = queue[0]!.body.length; count < most; count++) {
    characters += queue[count]!.body.length;
    if (characters > BATCH_CHARACTERS_MAX || queue[count]!.isAlone) break;
  }
  return count;
}

function alone(items: Pending[]): Pending[] {
  for (const item of items) item.isAlone = true;
  return items;
}

/** Removes the item's position in the batch from a problem, because the caller sent one submission. */
function relativeToItem(problem: Problem): Problem {
  const strip = (text: string): string => String(text).replace(/(^|\s)\/items\/\d+/g, "$1");
  const errors = (problem.errors ?? []).map((field) => ({ ...field, pointer: strip(field.pointer) }));
  return { ...problem, detail: strip(problem.detail), errors };
}
