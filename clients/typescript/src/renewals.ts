/** Renews a worker's leases after a third of their length, and stops jobs whose lease or time limit is about to end. */
import { Backoff, PunctualError, Refused, Unavailable } from "./errors.js";
import type { Held } from "./held.js";
import { Alarm, type Session } from "./session.js";

const RENEWALS_MAX = 1_000;
/** With up to 16 KiB of progress each, this many stay below the server's limit for a request body. */
const WITH_PROGRESS_MAX = 256;

export class Renewals {
  readonly #session: Session;
  readonly #backoff = new Backoff();
  readonly #alarm = new Alarm(() => {
    try {
      this.#check();
    } catch (error) {
      this.#session.crash(error);
    }
  });
  #isRenewing = false;

  constructor(session: Session) {
    this.#session = session;
  }

  watch(held: Held): void {
    this.#alarm.set(Math.min(held.renewAt, held.stopAt));
  }

  close(): void {
    this.#alarm.close();
  }

  #check(): void {
    const now = performance.now();
    const soon: Held[] = [];
    let isDue = false;
    let next = Infinity;
    for (const held of this.#session.held) {
      if (!held.stopped && held.state !== "reporting") {
        if (held.stopAt <= now) held.expire();
        else next = Math.min(next, held.stopAt);
      }
      if (held.isLost || now >= held.deadline) continue;
      // The worker drops a waiting lease at its deadline.
      if (held.state === "waiting") next = Math.min(next, held.deadline);
      if (this.#isRenewing) continue;
      if (held.renewAt <= now) isDue = true;
      else next = Math.min(next, held.renewAt);
      if (held.renewAt <= now + held.length / 10) soon.push(held);
    }
    this.#alarm.set(next);
    if (isDue) this.#renew(firstOf(soon)).catch(this.#session.crash);
    this.#session.changed();
  }

  async #renew(due: Held[]): Promise<void> {
    const leases = due.map((held) => ({ ...held.reference, progress: held.progress }));
    // A sixth of the lease leaves time for several attempts.
    const within = Math.max(Math.min(...due.map((held) => held.length)) / 6, 150);
    const sentAt = performance.now();
    this.#isRenewing = true;
    try {
      const { results } = await this.#session.post("/v1/leases:renew", { worker_id: this.#session.id, leases }, within);
      this.#backoff.failures = 0;
      due.forEach((held, i) => {
        const result = results[i];
        if (result?.status === "ok") {
          held.renewed(sentAt);
          if (held.progress === leases[i]?.progress) held.progress = undefined;
          if (result.cancel_requested && held.state !== "reporting") held.stop("a cancel was requested");
        } else {
          // A report in flight may have ended the lease. It is still delivered, and its job is not disturbed.
          held.isLost = true;
          if (held.state !== "reporting") held.stop(`the lease was lost (${result?.reason})`);
        }
      });
    } catch (error) {
      if (!(error instanceof PunctualError)) throw error;
      const pause = this.#backoff.next(error instanceof Unavailable ? error.retryAfter : undefined);
      this.#session.log.warn(`cannot renew the leases of ${due.length} jobs; trying again: ${error.message}`);
      for (const held of due) {
        held.renewAt = performance.now() + Math.min(pause, held.length / 6);
        // Progress is the only part of a renewal that a job controls.
        if (error instanceof Refused) held.progress = undefined;
      }
    }
    this.#isRenewing = false;
    this.#check();
  }
}

/** The most urgent leases that fit into one request. */
function firstOf(leases: Held[]): Held[] {
  const hasProgress = leases.some((held) => held.progress !== undefined);
  return leases.sort((a, b) => a.renewAt - b.renewAt).slice(0, hasProgress ? WITH_PROGRESS_MAX : RENEWALS_MAX);
}
