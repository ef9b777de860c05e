/** Renews a worker's leases after a third of their length, and stops jobs whose lease or time limit is about to end. */
import type { ReportResult } from "./calls.js";
import { Backoff, isInvalid, PunctualError, Unavailable } from "./errors.js";
import type { Held } from "./held.js";
import { Alarm, type Session } from "./session.js";
import type { Watchdog } from "./watchdog.js";

const RENEWALS_MAX = 1_000;
/** With up to 16 KiB of progress each, this many stay below the server's limit for a request body. */
const WITH_PROGRESS_MAX = 256;
/** Progress that changes within this time shares a renewal. */
const PROGRESS_MS = 500;
/** Progress that the server did not store is sent again after at most this long. */
const PROGRESS_RETRY_MS = 5_000;

export class Renewals {
  readonly #session: Session;
  readonly #watchdog: Watchdog;
  readonly #backoff = new Backoff();
  readonly #alarm = new Alarm(() => this.#safely(() => this.#check()));
  /** The request in flight. */
  #renewing: Promise<void> | undefined;
  #isCheckScheduled = false;
  #hasWarned = false;

  constructor(session: Session, watchdog: Watchdog) {
    this.#session = session;
    this.#watchdog = watchdog;
  }

  setProgress(held: Held, progress: unknown): void {
    if (held.progress === undefined) held.renewAt = Math.min(held.renewAt, performance.now() + PROGRESS_MS);
    held.progress = progress;
    this.watch(held);
  }

  /** Only a renewal can store progress, and only while the lease lasts, so the job's report waits for one. */
  saveProgress(held: Held, then: () => void): void {
    held.state = "reporting";
    held.afterProgress = then;
    this.renewNow(held);
  }

  renewNow(held: Held): void {
    held.renewAt = 0;
    held.awaitsTurn = false;
    if (this.#isCheckScheduled) return;
    this.#isCheckScheduled = true;
    process.nextTick(() => {
      this.#isCheckScheduled = false;
      this.#safely(() => this.#check());
    });
  }

  /** Sends the renewals that became due while the event loop was blocked. Resolves when their request has ended. */
  catchUp(): Promise<void> | undefined {
    this.#check();
    return this.#renewing;
  }

  /** Takes over the renewals that the watchdog has made. */
  collect(): void {
    for (const { sentAt, leases, results } of this.#watchdog.collect()) {
      const byToken = new Map(leases.map((lease, i) => [`${lease.execution_id} ${lease.fencing_token}`, results[i]]));
      for (const held of this.#session.held) {
        const result = byToken.get(`${held.reference.execution_id} ${held.reference.fencing_token}`);
        if (result) this.#apply(held, result, sentAt);
      }
    }
  }

  watch(held: Held): void {
    this.#alarm.set(Math.min(held.renewAt, held.stopAt));
  }

  close(): void {
    this.#alarm.close();
    this.#watchdog.close();
  }

  #safely(action: () => void): void {
    try {
      action();
    } catch (error) {
      this.#session.crash(error);
    }
  }

  #check(): void {
    this.collect();
    const now = performance.now();
    const soon: Held[] = [];
    let isDue = false;
    let next = Infinity;
    for (const held of this.#session.held) {
      if (!held.stopped && held.state !== "reporting") {
        if (held.stopAt <= now) held.expire();
        else next = Math.min(next, held.stopAt);
      }
      if (held.stopped && held.state === "running") {
        if (held.overdueAt <= now) this.#session.abandon(held);
        else next = Math.min(next, held.overdueAt);
      }
      if (held.isLost || held.progress === undefined) sendReport(held);
      if (held.isLost || (now >= held.deadline && !held.afterProgress)) continue;
      // The worker drops a waiting lease at its deadline.
      if (held.state === "waiting") next = Math.min(next, held.deadline);
      if (this.#renewing || held.awaitsTurn) continue;
      if (held.renewAt <= now) isDue = true;
      else next = Math.min(next, held.renewAt);
      if (held.renewAt <= now + held.length / 10) soon.push(held);
    }
    this.#alarm.set(next);
    if (isDue) this.#renewing = this.#renew(firstOf(soon)).catch(this.#session.crash);
    this.#session.changed();
  }

  async #renew(due: Held[]): Promise<void> {
    const leases = due.map((held) => ({ ...held.reference, progress: held.progress }));
    // A sixth of the lease leaves time for several attempts.
    const within = Math.max(Math.min(...due.map((held) => held.length)) / 6, 150);
    const sentAt = performance.now();
    try {
      const body = { worker_id: this.#session.id, leases };
      const { results, warnings } = await this.#session.post("/v1/leases:renew", body, within);
      // The warning does not name the jobs, so all progress of this request is sent again.
      const dropped = warnings?.find(({ code }) => code === "progress_not_stored");
      if (dropped && !this.#hasWarned) {
        this.#hasWarned = true;
        this.#session.log.warn(`${dropped.detail}; running jobs will send it again`);
      }
      this.#backoff.failures = 0;
      this.#session.contact.succeeded();
      const hasStarts = due.some((held) => !held.isConfirmed);
      due.forEach((held, i) => {
        const resends = dropped && held.state === "running";
        if (held.progress === leases[i]?.progress && !resends) held.progress = undefined;
        this.#apply(held, results[i], sentAt, resends ? PROGRESS_RETRY_MS : PROGRESS_MS);
      });
      if (hasStarts) this.#watchdog.publish();
    } catch (error) {
      if (!(error instanceof PunctualError)) throw error;
      this.#session.contact.failed(error);
      const pause = this.#backoff.next(error instanceof Unavailable ? error.retryAfter : undefined);
      this.#session.log.warn(`cannot renew the leases of ${due.length} jobs; trying again: ${error.message}`);
      for (const held of due) {
        held.renewAt = performance.now() + Math.min(pause, held.length / 6);
        // Progress is the only part of a renewal that a job controls.
        if (isInvalid(error)) held.progress = undefined;
        // The outcome matters more than the progress, so the report keeps time for attempts of its own.
        if (held.renewAt >= held.stopAt - held.length / 3) sendReport(held);
      }
    }
    this.#renewing = undefined;
    this.#check();
  }

  #apply(held: Held, result: ReportResult | undefined, sentAt: number, progressMs = PROGRESS_MS): void {
    if (result?.status === "ok") {
      held.renewed(sentAt);
      if (held.progress !== undefined)
        held.renewAt = held.afterProgress ? 0 : Math.min(held.renewAt, sentAt + progressMs);
      if (result.cancel_requested && held.state !== "reporting") held.stop("a cancel was requested");
    } else {
      // A report in flight may have ended the lease. It is still delivered, and its job is not disturbed.
      held.isLost = true;
      held.loss ??= { at: performance.now(), response: result };
      this.#alarm.set(held.overdueAt);
      if (held.state !== "reporting") held.stop(`the lease was lost (${result?.reason})`);
    }
  }
}

function sendReport(held: Held): void {
  const send = held.afterProgress;
  held.afterProgress = undefined;
  send?.();
}

/** The most urgent leases that fit into one request. */
function firstOf(leases: Held[]): Held[] {
  const hasProgress = leases.some((held) => held.progress !== undefined);
  return leases.sort((a, b) => a.renewAt - b.renewAt).slice(0, hasProgress ? WITH_PROGRESS_MAX : RENEWALS_MAX);
}
