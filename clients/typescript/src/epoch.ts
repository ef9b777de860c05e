/** Keeps a write that its caller has given up on from undoing a later one. docs/reference/http-api.md has the protocol. */
import { randomBytes } from "node:crypto";

import { isStale } from "./repeat.js";
import type { HttpResponse } from "./transport.js";

const HOLD_MS_MIN = 1_000;
const HOLD_MS_MAX = 5_000;

export interface Attempt {
  readonly epoch: string;
  readonly signal: AbortSignal | undefined;
  readonly began: number;
  /** For how many milliseconds the writes of later epochs wait for this attempt. */
  readonly hold: number;
}

/**
 * Numbers a client's writes, so that an abandoned write cannot undo a later one. Giving up on a write starts a new
 * epoch. Once the server has seen an epoch, it rejects writes of earlier ones.
 *
 * The client resends a rejected write. If other callers keep giving up, each resend could be rejected again, so writes
 * of later epochs wait while a resend is in flight.
 */
export class WriteEpoch {
  /**
   * The current epoch as a header value. Its random id is generated at first use, because some serverless runtimes
   * allow no random numbers while a module loads.
   */
  #header: string | undefined;
  /** The attempts of the current epoch that are in flight and have a signal. */
  readonly #abortable = new Set<Attempt>();
  readonly #holding = new Set<Attempt>();

  /**
   * Starts an attempt, which must be passed to `finish`. Returns `undefined` while the write must wait for a repeated
   * write of an earlier epoch.
   */
  begin(signal: AbortSignal | undefined, hold: number): Attempt | undefined {
    // End the epoch here if a write in flight was aborted. A program can send its next write before the aborted one's
    // promise has rejected.
    for (const other of this.#abortable) if (other.signal!.aborted) this.#advance();
    const [epoch, began] = [(this.#header ??= `${randomBytes(16).toString("hex")}.0`), performance.now()];
    for (const repeat of this.#holding) {
      if (began >= repeat.began + repeat.hold) this.#holding.delete(repeat);
      else if (repeat.epoch !== epoch) return undefined;
    }
    const attempt = { epoch, signal, began, hold };
    if (signal) this.#abortable.add(attempt);
    if (hold > 0) this.#holding.add(attempt);
    return attempt;
  }

  /**
   * Records an attempt's result, and starts a new epoch if a copy of the write may still reach the server. If the write
   * was rejected because this client had moved to a later epoch, returns the `hold` to pass to `begin` when resending
   * it. Otherwise returns 0.
   */
  finish(attempt: Attempt, response: HttpResponse | undefined, isCopied: boolean): number {
    this.#abortable.delete(attempt);
    this.#holding.delete(attempt);
    const isRejected = response && isStale(response);
    if (attempt.epoch !== this.#header)
      return isRejected ? Math.min(HOLD_MS_MIN + 2 * (performance.now() - attempt.began), HOLD_MS_MAX) : 0;
    // The server rejected the current epoch, so another process uses this client id, such as a copy restored from the
    // same snapshot.
    if (isRejected) this.#start(undefined);
    else if (!response || isCopied || response.status >= 500 || response.status === 408) this.#advance();
    return 0;
  }

  #advance(): void {
    this.#start(this.#header?.replace(/\d+$/, (number) => String(Number(number) + 1)));
  }

  #start(header: string | undefined): void {
    this.#header = header;
    this.#abortable.clear();
  }
}
