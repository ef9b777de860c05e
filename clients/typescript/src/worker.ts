/**
 * The worker: claims leases, runs a handler for each, renews them, reports the outcomes, and drains.
 *
 * A handler that blocks the event loop also blocks renewals, so CPU-bound work belongs in a worker thread.
 */
import { randomBytes, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { hostname } from "node:os";

import type { Claim, ClaimResult, ReportItem } from "./calls.js";
import { Client } from "./client.js";
import { Refused, Unavailable } from "./errors.js";
import { Held } from "./held.js";
import {
  checkedProgress,
  cut,
  GiveBack,
  NotRetryable,
  RetryIn,
  storedError,
  storedResult,
  type RunningHandler,
  type RunningJob,
} from "./job.js";
import { Logs, logsOf } from "./logs.js";
import { Outbox } from "./outbox.js";
import { HOLD_MS, Prefetch } from "./prefetch.js";
import { Renewals } from "./renewals.js";
import { Alarm, type Log, type Session } from "./session.js";

const CLAIM_LEASES_MAX = 1_000;
/** How long a draining worker waits for a claim that is in flight. */
const LAST_CLAIM_MS = 2_000;
const STOPPED = "the worker was stopped";

export interface WorkerOptions {
  /** Queues in order of preference. */
  queues: string | string[];
  /** Takes turns among the queues, so that a busy queue cannot starve the later ones. Default: false. */
  rotateQueues?: boolean;
  /** Default: `new Client()`. */
  client?: Client;
  /** How many jobs run at the same time. Default: 1. */
  slots?: number;
  /** The most jobs to claim ahead while jobs are short; 0 turns prefetching off. Default: 16 for each slot, at most 1,000. */
  prefetch?: number;
  /** Lease length in milliseconds. If this process dies, another worker takes over after this time. Default: 30,000. */
  lease?: number;
  /** Kinds that the handler accepts. Default: all. */
  kinds?: string[];
  /** Matched against the `requires` of executions. */
  labels?: Record<string, string>;
  /** How long before the end of its lease or time limit a job's signal is aborted, in milliseconds. Default: 5,000. */
  stopGrace?: number;
  /** Whether `run` drains on SIGTERM and SIGINT. Default: true. */
  handleSignals?: boolean;
  /** Receives job failures and connection problems. Default: the console. */
  log?: Pick<Console, "info" | "warn" | "error">;
}

export interface SignalSource {
  readonly signal: AbortSignal;
}

/** Handlers that ask for the signal only when they need it. The key is the `Handler` that stands for one. */
export const lazyHandlers = new WeakMap<RunningHandler, (job: RunningJob, source: SignalSource) => unknown>();

/** A claim without a response is repeated with the same id and queues, which returns the leases that it was granted. */
type ClaimIdentity = Pick<Claim, "request_id" | "queues">;

/** Runs a handler for the jobs of some queues. */
export class Worker {
  /** Unique per process start. */
  readonly id = `${hostname().slice(0, 60)}-${process.pid}-${randomBytes(4).toString("hex")}`;
  readonly #invoke: (job: RunningJob, held: Held) => unknown;
  readonly #options: WorkerOptions;
  readonly #client: Client;
  readonly #log: Log;
  readonly #slots: number;
  readonly #lease: number;
  readonly #held = new Set<Held>();
  readonly #prefetch: Prefetch;
  readonly #outbox: Outbox;
  readonly #renewals: Renewals;
  readonly #logs: Logs;
  readonly #alarm = new Alarm(() => this.#changed());
  readonly #over = new AbortController();
  readonly #unanswered: ClaimIdentity[] = [];
  #queues: string[];
  /** Leases whose jobs have not started, oldest first. */
  #waiting: Held[] = [];
  #running = 0;
  #claims = 0;
  /** Leases that the claims in flight ask for. */
  #asked = 0;
  /** The server holds a claim until work arrives, so reports cannot wait for the next claim. */
  #isPolling = false;
  #hasBacklog = false;
  #pollAt = 0;
  #isScheduled = false;
  #isDraining = false;
  #lastClaimUntil = Infinity;
  #refusal: Refused | undefined;
  #run: { resolve(): void; reject(error: unknown): void } | undefined;
  #result: Promise<void> | undefined;

  constructor(options: WorkerOptions, handler: RunningHandler) {
    this.#slots = Math.floor(options.slots ?? 1);
    this.#lease = Math.round(options.lease ?? 30_000);
    if (!(this.#slots >= 1)) throw new RangeError(`slots must be 1 or more, not ${options.slots}`);
    if (!(this.#lease >= 1_000 && this.#lease <= 86_400_000))
      throw new RangeError(`lease must be between 1000 and 86400000 milliseconds, not ${options.lease}`);
    if (!(Number.isInteger(options.prefetch ?? 0) && (options.prefetch ?? 0) >= 0))
      throw new RangeError("prefetch must be an integer, 0 or more");
    this.#options = { ...options };
    this.#invoke = lazyHandlers.get(handler) ?? ((job, held) => handler(job, held.signal));
    this.#client = options.client ?? new Client();
    this.#queues = typeof options.queues === "string" ? [options.queues] : options.queues;
    this.#log = options.log ?? console;
    this.#prefetch = new Prefetch(this.#slots, options.prefetch);
    const session: Session = {
      id: this.id,
      log: this.#log,
      held: this.#held,
      post: (path, body, within) => this.#client.call("POST", path, { body, signal: this.#over.signal }, within),
      changed: () => this.#changed(),
      drain: () => this.drain(),
      crash: (error) => this.#crash(error),
    };
    // Each request in flight listens to the signal.
    setMaxListeners(0, this.#over.signal);
    this.#outbox = new Outbox(session);
    this.#renewals = new Renewals(session);
    this.#logs = new Logs(session);
  }

  /**
   * Works until `drain` is called or SIGTERM or SIGINT arrives, then finishes the running jobs and signs off. A second signal
   * also stops the jobs. Throws `Refused` if the server rejects the worker's claims, and any error that breaks the worker itself.
   */
  run(): Promise<void> {
    return (this.#result ??= this.#work());
  }

  /** Stops claiming. `run` returns when the running jobs are done. */
  drain(): void {
    this.#isDraining = true;
    this.#changed();
  }

  /** Drains and aborts the signals of the running jobs. A job that then throws is released without spending an attempt. */
  stop(): void {
    this.drain();
    for (const held of this.#held) if (held.state === "running") held.stop(STOPPED);
  }

  async #work(): Promise<void> {
    const onSignal = (): void => (this.#isDraining ? this.stop() : this.drain());
    if (this.#options.handleSignals ?? true) process.on("SIGTERM", onSignal).on("SIGINT", onSignal);
    try {
      await new Promise<void>((resolve, reject) => {
        this.#run = { resolve, reject };
        this.#changed();
      });
      await this.#tell("DELETE", "");
    } finally {
      process.off("SIGTERM", onSignal).off("SIGINT", onSignal);
    }
    if (this.#refusal) throw this.#refusal;
  }

  /** Ends the loops and cancels the requests in flight. */
  #end(): void {
    this.#over.abort();
    this.#alarm.close();
    this.#renewals.close();
    this.#logs.close();
  }

  /** Without renewals the jobs would run beside their successors, so they are stopped and `run` throws. */
  #crash(error: unknown): void {
    if (this.#over.signal.aborted) return;
    this.#end();
    this.#run?.reject(error);
    for (const held of this.#held) held.stop("the worker failed");
  }

  async #tell(method: string, suffix: string): Promise<void> {
    const path = `/v1/workers/${encodeURIComponent(this.id)}${suffix}`;
    // If no node responds, the leases end by themselves. One attempt more covers a leader that is not among the servers.
    for (let attempt = 0; attempt <= this.#client.servers.length; attempt++) {
      const error = await this.#client.call(method, path, {}, 3_000).catch((error: unknown) => error);
      if (!(error instanceof Unavailable)) return;
    }
  }

  /** Runs `#step` once after the current microtasks, so that jobs that end together are reported together. */
  #changed(): void {
    if (this.#isScheduled || !this.#run) return;
    this.#isScheduled = true;
    process.nextTick(() => {
      this.#isScheduled = false;
      try {
        if (!this.#over.signal.aborted) this.#step(performance.now());
      } catch (error) {
        this.#crash(error);
      }
    });
  }

  #step(now: number): void {
    if (this.#isDraining && this.#lastClaimUntil === Infinity) {
      this.#lastClaimUntil = now + LAST_CLAIM_MS;
      // Ends a waiting claim, so that nothing is granted to a worker that is gone.
      if (this.#claims > 0) this.#tell("POST", ":drain").catch((error: unknown) => this.#crash(error));
    }
    this.#startJobs(now);
    const oldest = this.#waiting.find((held) => held.isPrefetched);
    if (oldest) this.#alarm.set(oldest.receivedAt + HOLD_MS);
    if (now < this.#outbox.retryAt) {
      this.#alarm.set(this.#outbox.retryAt);
    } else {
      while (!this.#isDraining && this.#startClaim(now));
      // The reports wait only for a claim that is sure to come soon.
      const isClaimNear = !this.#isDraining && !this.#isPolling && !this.#outbox.isFull && (this.#claims > 0 || oldest);
      if (!isClaimNear) this.#outbox.send();
    }
    if (!this.#isDraining || this.#held.size > 0) return;
    if (this.#claims > 0 && now < this.#lastClaimUntil) return this.#alarm.set(this.#lastClaimUntil);
    this.#end();
    this.#run?.resolve();
  }

  /** Starts a claim if there is room for more jobs. */
  #startClaim(now: number): boolean {
    const prefetch = this.#hasBacklog ? this.#prefetch.count : 0;
    // With two claims in flight, the server fills one while the worker runs the jobs of the other.
    const claimsMax = prefetch >= this.#slots && !this.#isPolling ? 2 : 1;
    if (this.#claims >= claimsMax || this.#outbox.isFull) return false;
    const share = Math.ceil((this.#slots + prefetch) / claimsMax);
    const room = this.#slots + prefetch - this.#running - this.#waiting.length - this.#asked;
    // While the slots have work in reserve, a few large claims cost less than many small ones.
    const hasReserve = this.#claims > 0 || (prefetch > 0 && this.#waiting.length > 0);
    if (room < (hasReserve ? share / 2 : 1) && this.#unanswered.length === 0) return false;
    if (now < this.#pollAt) {
      this.#alarm.set(this.#pollAt);
      return false;
    }
    const reports = this.#outbox.takeForClaim();
    // A claim waits only for free slots, because the jobs that arrive later may be slow. It also delays its reports' results.
    const waits = prefetch === 0 && reports.length === 0 && room > 0;
    const max = Math.max(Math.min(room, share, CLAIM_LEASES_MAX), 1);
    this.#claim(max, waits, reports).catch((error: unknown) => this.#crash(error));
    return true;
  }

  #nextIdentity(): ClaimIdentity {
    const queues = this.#queues;
    if (this.#options.rotateQueues) this.#queues = [...queues.slice(1), ...queues.slice(0, 1)];
    return { request_id: `${this.id.slice(-8)}-${randomUUID()}`, queues };
  }

  async #claim(max: number, waits: boolean, reported: Held[]): Promise<void> {
    const { kinds, labels } = this.#options;
    const identity = this.#unanswered.pop() ?? this.#nextIdentity();
    const wait_ms = waits ? Math.floor(Math.min(20_000, this.#lease / 3)) : 0;
    const reports = reported.length > 0 ? reported.map((held) => held.report!) : undefined;
    const body: Claim = {
      worker_id: this.id,
      ...identity,
      max,
      lease_ms: this.#lease,
      wait_ms,
      kinds,
      labels,
      reports,
      logs: logsOf(reported),
    };
    this.#claims += 1;
    this.#asked += max;
    this.#isPolling = waits;
    const sentAt = performance.now();
    try {
      const response = await this.#client.call<ClaimResult>(
        "POST",
        "/v1/leases:claim",
        { body, signal: this.#over.signal },
        5_000,
      );
      if (this.#over.signal.aborted) return;
      this.#outbox.delivered(reported, response.reports);
      this.#hasBacklog = response.leases.length >= Math.min(max, this.#slots);
      if (waits) this.#pollAt = performance.now() + response.poll_after_ms;
      if (response.drain) this.drain();
      this.#receive(response, sentAt);
    } catch (error) {
      if (!(error instanceof Unavailable || error instanceof Refused)) throw error;
      this.#unanswered.push(identity);
      if (error instanceof Unavailable || reports) return this.#outbox.failed("claim", reported, error);
      this.#log.error(`the worker stops because the server rejected its request for jobs: ${error}`);
      this.#refusal = error;
      this.drain();
    } finally {
      this.#claims -= 1;
      this.#asked -= max;
      if (waits) this.#isPolling = false;
      this.#changed();
    }
  }

  #receive({ leases, server_time, accepts_logs }: ClaimResult, sentAt: number): void {
    const now = performance.now();
    const serverTime = Date.parse(server_time ?? "");
    for (const lease of leases) {
      const held = new Held(lease, sentAt, now, serverTime, this.#options.stopGrace ?? 5_000);
      held.isPrefetched = this.#running + this.#waiting.length >= this.#slots;
      held.acceptsOutput = accepts_logs === true;
      this.#held.add(held);
      this.#waiting.push(held);
      this.#prefetch.claimed(held);
      this.#renewals.watch(held);
    }
  }

  /** Starts waiting jobs in the free slots, and gives up those that must not start. */
  #startJobs(now: number): void {
    if (this.#waiting.length === 0) return;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const held of waiting) {
      if (this.#discard(held, now)) continue;
      if (held.isConfirmed && this.#running < this.#slots) {
        this.#startSlot(held);
      } else {
        // Another job may have taken its slot while it waited for confirmation.
        held.isPrefetched ||= held.isConfirmed;
        this.#waiting.push(held);
      }
    }
  }

  /** Drops or releases a waiting lease if its job must not start. */
  #discard(held: Held, now: number): boolean {
    if (held.isLost || now >= held.deadline) return this.#held.delete(held);
    let reason: string;
    if (this.#isDraining) reason = "the worker is stopping";
    else if (held.isPrefetched && now >= held.receivedAt + HOLD_MS)
      reason = "the job was prefetched, but no worker slot became free";
    else if (held.stopped && held.isPrefetched) reason = held.stopped.message;
    else return false;
    this.#prefetch.reset();
    this.#outbox.add(held, { ...held.reference, action: "release", reason });
    return true;
  }

  #startSlot(first: Held): void {
    this.#running += 1;
    first.state = "running";
    // In a microtask, so that a handler never runs in the middle of `#step`.
    queueMicrotask(() => void this.#runSlot(first).catch((error: unknown) => this.#crash(error)));
  }

  /** Runs one job after another for as long as leases are waiting. */
  async #runSlot(first: Held): Promise<void> {
    let now = performance.now();
    for (let next: Held | undefined = first; next && !this.#over.signal.aborted; next = this.#takeNext(now)) {
      const held = next;
      held.state = "running";
      const job = held.lease as RunningJob;
      job.log = (...values) => this.#logs.write(held, values);
      job.setProgress = (progress) => void (held.progress = checkedProgress(progress));
      let outcome: unknown;
      let hasFailed = false;
      try {
        outcome = await this.#invoke(job, held);
      } catch (thrown) {
        outcome = thrown;
        hasFailed = true;
      }
      this.#logs.finish(held);
      const startedAt = now;
      now = performance.now();
      this.#prefetch.finished(now - startedAt);
      if (held.isLost) this.#held.delete(held);
      else if (hasFailed) this.#reportFailure(held, outcome);
      else this.#reportSuccess(held, outcome);
      this.#changed();
    }
    this.#running -= 1;
  }

  #takeNext(now: number): Held | undefined {
    while (this.#waiting[0]?.isConfirmed) {
      const held = this.#waiting.shift()!;
      if (!this.#discard(held, now)) return held;
    }
    return undefined;
  }

  #reportSuccess(held: Held, returned: unknown): void {
    const { execution_id, attempt, fencing_token } = held.reference;
    const { value, bytes, problem } = storedResult(returned);
    if (problem)
      this.#log.warn(`${held.lease.kind} ${execution_id} succeeded, but its result was not stored: ${problem}`);
    this.#outbox.add(held, { execution_id, attempt, fencing_token, action: "complete", result: value }, bytes);
  }

  #reportFailure(held: Held, thrown: unknown): void {
    const { reference } = held;
    let report: ReportItem;
    if (thrown instanceof GiveBack) {
      report = {
        ...reference,
        action: "release",
        delay_ms: clamp(thrown.ms, 86_400_000),
        reason: cut(String(thrown.message), 1_000),
      };
    } else if (held.stopped?.message === STOPPED) {
      report = { ...reference, action: "release", reason: "shutdown" };
    } else {
      const error = storedError(thrown);
      const retry_in_ms = thrown instanceof RetryIn ? clamp(thrown.ms, 2_592_000_000) : undefined;
      report = { ...reference, action: "fail", error, retryable: !(thrown instanceof NotRetryable), retry_in_ms };
      const heading = `${held.lease.kind} ${reference.execution_id} failed, attempt ${reference.attempt}:`;
      try {
        this.#log.warn(heading, thrown);
      } catch {
        // A logger that encodes its arguments can fail on one job's error.
        this.#log.warn(heading, error.message);
      }
    }
    this.#outbox.add(held, report, 16_384);
  }
}

function clamp(ms: number, max: number): number {
  return Math.round(Math.min(Math.max(Number(ms) || 0, 0), max));
}
