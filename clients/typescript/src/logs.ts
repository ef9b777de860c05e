/** Sends the output of running jobs. The rest of a job's output travels with its report. */
import type { AppendLogsResult, LogItem } from "./calls.js";
import { isForeign, PunctualError, Refused } from "./errors.js";
import type { Held } from "./held.js";
import { lineOf, Output } from "./output.js";
import { Alarm, type Session } from "./session.js";

const INTERVAL_MS = 500;
const REQUEST_BYTES_MAX = 512 << 10;
/** Each job has up to two items, and a request takes 1,000. */
const JOBS_MAX = 500;
const FINAL_STATUSES = [400, 404, 413, 422];

export class Logs {
  readonly #session: Session;
  readonly #alarm = new Alarm(() => void this.#append().catch(this.#session.crash));
  /** Running jobs that may have unsent output, in the order of their turn. */
  readonly #writers = new Set<Held>();
  /** Whether the alarm is set or a request is in flight. */
  #isActive = false;

  constructor(session: Session) {
    this.#session = session;
  }

  write(held: Held, values: unknown[]): void {
    if (!held.acceptsOutput || held.isLost) return;
    (held.output ??= new Output()).write(lineOf(values));
    this.#writers.add(held);
    if (!this.#isActive) this.#wait(INTERVAL_MS);
  }

  /** Ignores what the job writes from now on. */
  finish(held: Held): void {
    held.acceptsOutput = false;
    if (held.output) this.#writers.delete(held);
  }

  close(): void {
    this.#alarm.close();
  }

  #wait(ms: number): void {
    this.#isActive = this.#writers.size > 0;
    if (this.#isActive) this.#alarm.set(performance.now() + ms);
  }

  async #append(): Promise<void> {
    const jobs = [...this.#writers].slice(0, JOBS_MAX);
    const share = Math.floor(REQUEST_BYTES_MAX / jobs.length);
    const sent = jobs.flatMap((held) => held.output!.items(held.reference, share).map((item) => ({ held, item })));
    const pause = sent.length > 0 ? await this.#send(sent) : 0;
    for (const held of jobs)
      if (this.#writers.delete(held) && held.output!.length > 0 && !held.isLost) this.#writers.add(held);
    this.#wait(Math.max(pause, INTERVAL_MS));
  }

  /** Returns the milliseconds for which the server wants no more output. */
  async #send(sent: { held: Held; item: LogItem }[]): Promise<number> {
    const body = { worker_id: this.#session.id, logs: sent.map(({ item }) => item) };
    try {
      const response = await this.#session.post<AppendLogsResult>("/v1/leases:log", body, 10_000);
      sent.forEach(({ held }, i) => {
        const result = response.results[i];
        if (result?.status === "ok") return held.output!.forget(result.next_offset);
        this.finish(held);
        held.output!.forget();
      });
      return response.retry_after_ms ?? 0;
    } catch (error) {
      if (!(error instanceof PunctualError)) throw error;
      if (
        error instanceof Refused &&
        FINAL_STATUSES.includes(error.status) &&
        (error.status === 413 || !isForeign(error))
      )
        for (const { held } of sent) held.output!.forget();
      return 0;
    }
  }
}

/** The field `logs` of a request that reports these jobs. */
export function logsOf(reported: Held[]): LogItem[] | undefined {
  let items: LogItem[] | undefined;
  for (const { output, reference } of reported) if (output?.length) (items ??= []).push(...output.items(reference));
  return items;
}
