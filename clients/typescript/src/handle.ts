/** A reference to an enqueued job, which can wait for the result or cancel the job. */
import type { CancelResult, Execution, WorkerError } from "./calls.js";
import type { Client } from "./client.js";
import { PunctualError } from "./errors.js";

/** Below the idle timeout of common proxies. */
const POLL_MS = 20_000;

/** The job ended without success: it was dead-lettered, was cancelled, or expired. */
export class JobFailed extends PunctualError {
  override name = "JobFailed";
  readonly execution: Execution;
  /** What the last attempt threw. Its stack trace is in `details.stack`. */
  readonly error: WorkerError | undefined;

  constructor(execution: Execution) {
    const error = (execution.attempts?.at(-1)?.error ?? undefined) as WorkerError | undefined;
    const why = error ? `${error.type}: ${error.message}` : execution.final_reason;
    super(`${execution.kind} ${execution.execution_id} ended as ${execution.state}${why ? `: ${why}` : ""}`);
    this.execution = execution;
    this.error = error;
  }
}

/** The job or batch did not finish within the timeout of `result` or `wait`. It is not cancelled. */
export class ResultTimeout extends PunctualError {
  override name = "ResultTimeout";
}

/** The result was too large or had no JSON form, or it is that of a parent that did not succeed. */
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
  async result({ timeout = Infinity, signal }: { timeout?: number; signal?: AbortSignal } = {}): Promise<Result> {
    const path = `/v1/tenants/${encodeURIComponent(this.#tenant)}/executions/${encodeURIComponent(this.id)}`;
    const deadline = performance.now() + timeout;
    for (;;) {
      const wait_ms = Math.ceil(Math.min(Math.max(deadline - performance.now(), 0), POLL_MS));
      const execution = await this.#client.call<Execution>("GET", path, { query: { wait_ms }, signal });
      if (execution.state === "succeeded") return resultOf(`${execution.kind} ${this.id}`, execution.result) as Result;
      // Unlike a list of final states, this also holds for a state that a later server adds.
      if (execution.finished_at) throw new JobFailed(execution);
      if (performance.now() >= deadline)
        throw new ResultTimeout(`${execution.kind} ${this.id} is still ${execution.state} after ${timeout} ms`);
    }
  }

  /** Cancels the job. If it is running, its signal is aborted at the next lease renewal. */
  cancel(reason?: string): Promise<CancelResult> {
    return this.#client.cancelExecution(this.#tenant, this.id, { reason });
  }
}

export function resultOf(job: string, result: Execution["result"]): unknown {
  if (result?.result_left_out !== true) return result;
  const reason = result.reason ?? `it has ${result.bytes} bytes, and the limit is ${result.max}`;
  throw new ResultUnavailable(`${job} succeeded, but its result was not stored: ${reason}`);
}
