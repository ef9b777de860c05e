/** A reference to an enqueued job, which can wait for the result or cancel the job. */
import { setTimeout as sleep } from "node:timers/promises";

import type { CancelResult, Execution, WorkerError } from "./calls.js";
import type { Client } from "./client.js";
import { PunctualError, Unavailable } from "./errors.js";
import { unpackResult } from "./values.js";
import { optionNames, reportUnknown } from "./warnings.js";

/** Below the idle timeout of common proxies. */
const POLL_MS = 20_000;
/** How long after a caller's timeout the last response may arrive. */
const GRACE_MS = 1_000;
const TIMER_MS_MAX = 2 ** 31 - 1;
const WAIT_OPTIONS = optionNames("timeout signal");

export interface WaitOptions {
  /** In milliseconds. It also holds while the server is down. Default: none. */
  timeout?: number;
  signal?: AbortSignal;
}

/** The job ended without success: it was dead-lettered, was cancelled, or expired. */
export class JobFailed extends PunctualError {
  override name = "JobFailed";
  readonly execution: Execution;
  /** What the last attempt threw. Its stack trace is in `details.stack`. */
  readonly error: WorkerError | undefined;

  constructor(execution: Execution) {
    const last = execution.attempts?.at(-1);
    const error = (last?.error ?? undefined) as WorkerError | undefined;
    const how = !error && last?.outcome ? `; its last attempt ended as ${last.outcome}` : "";
    const why = error ? `${error.type}: ${error.message}` : execution.final_reason;
    super(`${execution.kind} ${execution.execution_id} ended as ${execution.state}${why ? `: ${why}` : ""}${how}`);
    this.execution = execution;
    this.error = error;
  }
}

/** The job or batch did not finish within the timeout of `result` or `wait`. It is not cancelled. */
export class ResultTimeout extends PunctualError {
  override name = "ResultTimeout";
}

/** The result was too large or lost content, or it is that of a parent that did not succeed. */
export class ResultUnavailable extends PunctualError {
  override name = "ResultUnavailable";
}

export class JobHandle<Result = unknown> {
  /** The execution id. `task.handle(id)` turns it back into a handle. */
  readonly id: string;
  readonly #client: Client;
  readonly #tenant: string;

  constructor(client: Client, tenant: string, id: string) {
    this.id = id;
    this.#client = client;
    this.#tenant = tenant;
  }

  /** The job's current state, progress and attempts. */
  get(): Promise<Execution> {
    return this.#client.getExecution(this.#tenant, this.id);
  }

  /** Waits for the job's result. Throws `JobFailed`, `ResultUnavailable`, or `ResultTimeout` after `timeout` ms. */
  async result(options: WaitOptions = {}): Promise<Result> {
    const path = `/v1/tenants/${encodeURIComponent(this.#tenant)}/executions/${encodeURIComponent(this.id)}`;
    return waitFor(`job ${this.id}`, options, async (deadline, signal) => {
      for (;;) {
        const wait_ms = Math.ceil(Math.min(Math.max(deadline - performance.now(), 0), POLL_MS));
        const execution = await this.#client.call<Execution>("GET", path, { query: { wait_ms }, signal });
        if (execution.state === "succeeded")
          return resultOf(`${execution.kind} ${this.id}`, execution.result, execution.result_types) as Result;
        // Unlike a list of final states, this also holds for a state that a later server adds.
        if (execution.finished_at) throw new JobFailed(execution);
        if (performance.now() >= deadline)
          throw new ResultTimeout(
            `${execution.kind} ${this.id} is still ${execution.state} after ${options.timeout} ms`,
          );
      }
    });
  }

  /** Cancels the job. If it is running, its signal is aborted at the next lease renewal. */
  cancel(reason?: string): Promise<CancelResult> {
    return this.#client.cancelExecution(this.#tenant, this.id, { reason });
  }
}

/** Runs `poll` within the caller's timeout, however long the client would retry its requests. */
export async function waitFor<T>(
  subject: string,
  options: WaitOptions,
  poll: (deadline: number, signal: AbortSignal | undefined) => Promise<T>,
): Promise<T> {
  reportUnknown("waiting for a job or batch", options, WAIT_OPTIONS);
  const { timeout = Infinity, signal } = options;
  const deadline = performance.now() + timeout;
  if (!(timeout + GRACE_MS < TIMER_MS_MAX)) return poll(deadline, signal);
  signal?.throwIfAborted();
  const limit = new AbortController();
  const abort = (): void => limit.abort(signal?.reason);
  const late = `the state of ${subject} is unknown after ${timeout} ms, because the server did not respond`;
  const timer = setTimeout(() => limit.abort(new ResultTimeout(late)), Math.max(timeout, 0) + GRACE_MS);
  signal?.addEventListener("abort", abort);
  try {
    for (;;) {
      try {
        return await poll(deadline, limit.signal);
      } catch (error) {
        if (!(error instanceof Unavailable)) throw error;
        if (performance.now() >= deadline) throw new ResultTimeout(late, { cause: error });
        await sleep(100);
      }
    }
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

export function resultOf(job: string, result: unknown, types: unknown): unknown {
  try {
    return unpackResult(result, types);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ResultUnavailable(`${job} succeeded, but its result was not stored or cannot be restored: ${reason}`, {
      cause,
    });
  }
}
