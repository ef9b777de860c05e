/** What a worker shares with its outbox, its renewals and its logs. */
import type { ReportResult, ReportResults } from "./calls.js";
import type { Contact } from "./contact.js";
import type { Held } from "./held.js";

export type Log = Pick<Console, "info" | "warn" | "error">;

export interface Session {
  readonly id: string;
  readonly log: Log;
  readonly contact: Contact;
  /** Every lease from its grant until its report is delivered. */
  readonly held: Set<Held>;
  /** Makes one attempt of at most `within` milliseconds. */
  post<Response = ReportResults>(path: string, body: object, within: number): Promise<Response>;
  /** Asks the worker to look for something to start, send or finish. */
  changed(): void;
  drain(): void;
  /** Forgets a lease. The response is the server's last about it, if any. */
  settle(held: Held, response?: ReportResult): void;
  /** Goes on without a handler that is overdue. */
  abandon(held: Held): void;
  /** Ends the worker because of an unexpected error. */
  crash(error: unknown): void;
}

/** One timer that rings at the earliest time it was set to. It may ring early, so the callback checks what is due. */
export class Alarm {
  readonly #ring: () => void;
  #at = Infinity;
  #timer: NodeJS.Timeout | undefined;

  constructor(ring: () => void) {
    this.#ring = ring;
  }

  /** `at` is on the clock of `performance.now()`. */
  set(at: number): void {
    if (!(at < this.#at)) return;
    clearTimeout(this.#timer);
    this.#at = at;
    const ring = (): void => {
      this.#at = Infinity;
      this.#ring();
    };
    this.#timer = setTimeout(ring, Math.min(Math.max(Math.ceil(at - performance.now()), 1), 60_000));
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#at = -Infinity;
  }
}
