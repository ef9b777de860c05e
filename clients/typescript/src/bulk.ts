/** Collects the jobs of a bulk task, and runs its handler once for each group. */
import { AsyncResource } from "node:async_hooks";
import { types } from "node:util";

import { millisecondsOf } from "./limits.js";
import type { Duration } from "./options.js";
import { Alarm } from "./session.js";
import type { TaskJob } from "./task.js";

const SIZE_MAX = 1_000;
/** A group belongs to no single job, so tracing and captured console output must not attribute it to one. */
const NO_CONTEXT = new AsyncResource("PunctualBulk");

export interface BulkOptions {
  /** The most jobs in one call of the handler, up to 1,000. Default: 100. */
  maxSize?: number;
  /** How long the first job of a group waits for more. Default: one second. */
  maxWait?: Duration;
}

export interface BulkItem<Args> {
  readonly args: Args;
  readonly job: TaskJob;
}

/**
 * One outcome for each item, in order: a result, an `Error`, a promise or an item of `Promise.allSettled`.
 * Nothing means that all jobs succeeded.
 */
export type BulkOutcomes<Result> = readonly (Result | Error | Promise<Result> | PromiseSettledResult<Result>)[] | void;

/** An exception fails every job of the group. */
export type BulkHandler<Args, Result> = (
  items: BulkItem<Args>[],
) => BulkOutcomes<Result> | Promise<BulkOutcomes<Result>>;

interface Member {
  readonly item: BulkItem<never>;
  resolve(result: unknown): void;
  reject(error: unknown): void;
}

export class Bulk {
  readonly maxSize: number;
  readonly #maxWait: number;
  readonly #handler: BulkHandler<never, unknown>;
  #group: Member[] = [];
  #alarm: Alarm | undefined;

  constructor({ maxSize = 100, maxWait = 1_000 }: BulkOptions, handler: BulkHandler<never, unknown>) {
    this.maxSize = maxSize;
    this.#maxWait = typeof maxWait === "string" ? millisecondsOf(maxWait) : maxWait;
    this.#handler = handler;
    if (!(Number.isInteger(maxSize) && maxSize >= 1 && maxSize <= SIZE_MAX))
      throw new RangeError(`maxSize must be an integer from 1 to ${SIZE_MAX}, not ${maxSize}`);
    if (!(this.#maxWait >= 0 && this.#maxWait <= 60_000))
      throw new RangeError(`maxWait must be a duration of at most one minute, not ${maxWait}`);
  }

  /** Resolves with the job's result. `patience` is how long this job can wait for others. */
  add(item: BulkItem<never>, patience: number): Promise<unknown> {
    return new Promise((resolve, reject) => {
      this.#group.push({ item, resolve, reject });
      if (this.#group.length >= this.maxSize) this.flush();
      else (this.#alarm ??= new Alarm(() => this.flush())).set(performance.now() + Math.min(this.#maxWait, patience));
    });
  }

  /** Runs the jobs that have been collected. */
  flush(): void {
    this.#alarm?.close();
    this.#alarm = undefined;
    const group = this.#group.splice(0).filter(({ item: { job }, reject }) => {
      if (job.signal.aborted) reject(job.signal.reason);
      return !job.signal.aborted;
    });
    if (group.length > 0) NO_CONTEXT.runInAsyncScope(() => void this.#run(group));
  }

  async #run(group: Member[]): Promise<void> {
    try {
      const outcomes = await this.#handler(group.map(({ item }) => item));
      if (outcomes !== undefined && !(Array.isArray(outcomes) && outcomes.length === group.length)) {
        const returned = Array.isArray(outcomes) ? `${outcomes.length} outcomes` : "a value that is not an array";
        throw new TypeError(
          `the bulk handler returned ${returned} for ${group.length} jobs; return one for each job, or nothing`,
        );
      }
      group.forEach(({ resolve, reject }, i) => {
        let outcome: unknown = outcomes?.[i];
        if (isSettled(outcome)) {
          if (outcome.status === "rejected") return reject(outcome.reason);
          outcome = outcome.value;
        }
        // The second test also knows the errors of another realm.
        const isError = outcome instanceof Error || types.isNativeError(outcome);
        (isError ? reject : resolve)(outcome);
      });
    } catch (error) {
      for (const { reject } of group) reject(error);
    }
  }
}

function isSettled(outcome: unknown): outcome is PromiseSettledResult<unknown> {
  if (typeof outcome !== "object" || outcome === null || !("status" in outcome)) return false;
  if (Object.keys(outcome).length !== 2) return false;
  return outcome.status === "rejected" ? "reason" in outcome : outcome.status === "fulfilled" && "value" in outcome;
}
