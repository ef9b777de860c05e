/** Decides how many jobs a worker claims beyond its free slots. */
import type { Held } from "./held.js";

/** A worker prefetches about as many jobs as its slots finish in this time. Slower jobs are not prefetched. */
const HORIZON_MS = 25;
/** One job that takes this long ends prefetching, whatever the average is. */
const SLOW_MS = 100;
/** A prefetched job that has not started after this time is released to other workers. */
export const HOLD_MS = 250;
/** Time limits count from the claim, so a wait of `HOLD_MS` must be a small part of them. */
const TIME_LIMIT_MIN_MS = 20 * HOLD_MS;

/** A crash spends an attempt of every job that the worker holds, so only a first attempt that is not also the last may wait. */
export function mayWait({ lease, isLastAttempt, timeLimit }: Held): boolean {
  return lease.attempt === 1 && !isLastAttempt && timeLimit >= TIME_LIMIT_MIN_MS;
}

/** A job with one attempt is safe while it waits, as long as its start is not confirmed. */
export function mayWaitUnconfirmed({ lease, confirmsStart, timeLimit }: Held): boolean {
  return lease.max_attempts === 1 && confirmsStart && timeLimit >= TIME_LIMIT_MIN_MS;
}

export class Prefetch {
  readonly #slots: number;
  readonly #max: number;
  #averageMs = 0;
  /** Short jobs in a row. The prefetch grows no faster than this evidence. */
  #streak = 0;

  constructor(slots: number, max = Math.min(16 * slots, 1_000)) {
    this.#slots = slots;
    this.#max = max;
  }

  get count(): number {
    if (this.#averageMs > HORIZON_MS) return 0;
    return Math.min(this.#max, this.#streak, Math.floor((this.#slots * HORIZON_MS) / Math.max(this.#averageMs, 0.001)));
  }

  finished(durationMs: number): void {
    this.#averageMs += (Math.min(durationMs, 10 * SLOW_MS) - this.#averageMs) / 8;
    this.#streak = durationMs > SLOW_MS ? 0 : this.#streak + 1;
  }

  reset(): void {
    this.#streak = 0;
  }
}
