/**
 * Prevents a write whose caller has given up from arriving late and undoing a later write. docs/reference/http-api.md
 * has the protocol.
 */
import { randomBytes } from "node:crypto";

import { isStale } from "./repeat.js";
import type { HttpResponse } from "./transport.js";

const HOLD_MS_MIN = 1_000;
const HOLD_MS_MAX = 5_000;

export interface Attempt {
  readonly epoch: string;
  readonly signal: AbortSignal | undefined;
  readonly began: number;
  /**
   * If this attempt resends a write that the server rejected for its outdated epoch, the client holds back writes of
   * later epochs until the attempt ends, but for at most this many milliseconds. It is 0 for all other attempts.
   */
  readonly hold: number;
}

/**
 * Prevents an abandoned write from arriving late and undoing a later write. Each write carries a number, its epoch,
 * which the client increases whenever a caller gives up. Once the server has seen an epoch, it rejects writes of
 * earlier ones.
 *
 * This can also reject a write whose caller is still waiting, so the client resends that write in the current epoch.
 * Writes of later epochs wait while the resend is in flight. Otherwise they could get it rejected again and again.
 */
export class WriteEpoch {
  /**
   * The value of the `X-Write-Epoch` header: a random client id and the current epoch. The id is generated at first
   * use, because some serverless runtimes allow no random numbers while a module loads.
   */
  #header: string | undefined;
  /** The write attempts of the current epoch that are in flight and that the caller can abort with an `AbortSignal`. */
  readonly #abortable = new Set<Attempt>();
  readonly #holding = new Set<Attempt>();

  /**
   * Starts an attempt to send a write. Pass the returned attempt to `finish`. Returns `undefined` if the write must
   * wait, because a resent write of an earlier epoch is still in flight.
   */
  begin(signal: AbortSignal | undefined, hold: number): Attempt | undefined {
    // Start a new epoch if a write in flight was aborted. Waiting for that write's promise to reject would be too late,
    // because the program can send its next write before then.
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
   * Records the result of an attempt to send a write. Starts a new epoch if a delayed copy of the request may still
   * reach the server.
   *
   * A result of 0 needs no action. A positive result means that the server rejected the write because this client has
   * since moved to a later epoch. Then resend the write, and pass the result to `begin` as `hold`: the maximum number
   * of milliseconds for which newer writes wait for the resend.
   */
  finish(attempt: Attempt, response: HttpResponse | undefined, isCopied: boolean): number {
    this.#abortable.delete(attempt);
    this.#holding.delete(attempt);
    const isRejected = response && isStale(response);
    if (attempt.epoch !== this.#header)
      return isRejected ? Math.min(HOLD_MS_MIN + 2 * (performance.now() - attempt.began), HOLD_MS_MAX) : 0;
    // The server has seen a later epoch than this client's newest. So another process uses the same client id, perhaps
    // one restored from the same snapshot. Switch to a new id.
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
