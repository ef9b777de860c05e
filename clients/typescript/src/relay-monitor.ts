/**
 * Makes Punctual report a problem when the outbox is stuck. A schedule creates a check job every five minutes, which
 * only a relay claims. The job fails if rows are stuck, and stays unclaimed if no relay can read the table. Punctual
 * reports both cases.
 */
import { randomBytes } from "node:crypto";

import type { ClaimResult } from "./calls.js";
import type { Client } from "./client.js";
import { Refused } from "./errors.js";
import type { Log } from "./session.js";

const KIND = "punctual.outbox-check";
const POLL_MS = 5_000;
const TRY_MS = 5_000;

type Query = (sql: string) => Promise<unknown[]>;

export class Monitor {
  readonly #client: Client;
  readonly #tenant: string;
  readonly #table: string;
  readonly #log: Log;
  readonly #id: string;
  readonly #workerId: string;
  #hasSchedule = false;
  #pollAt = 0;

  constructor(client: Client, tenant: string, name: string, table: string, log: Log) {
    if (!/^[a-z0-9][a-z0-9_-]{0,39}$/.test(name) || typeof name !== "string")
      throw new TypeError(`"${name}" is not a valid name for the monitor; use up to 40 characters of a-z, 0-9, _ and -`);
    this.#client = client;
    this.#tenant = tenant;
    this.#table = table;
    this.#log = log;
    this.#id = `outbox-relay-${name}`;
    this.#workerId = `${this.#id}-${randomBytes(4).toString("hex")}`;
  }

  /**
   * Runs the outbox check if it is due. Throws `Refused` if the server rejects the monitor's schedule, because the
   * outbox would otherwise go unmonitored without anyone noticing.
   */
  async poll(query: Query): Promise<void> {
    if (performance.now() < this.#pollAt) return;
    try {
      if (!this.#hasSchedule) await this.#createSchedule();
      const claim = { worker_id: this.#workerId, queues: [this.#id], kinds: [KIND], wait_ms: 0 };
      const { leases } = await this.#post<ClaimResult>("/v1/leases:claim", claim);
      for (const { execution_id, attempt, fencing_token } of leases) {
        const report = { execution_id, attempt, fencing_token, ...(await this.#check(query)) };
        await this.#post("/v1/leases:report", { worker_id: this.#workerId, leases: [report] });
      }
    } catch (error) {
      if (!this.#hasSchedule && error instanceof Refused) throw error;
      this.#log.warn(`cannot run the check ${this.#id}: ${error}`);
    }
    this.#pollAt = performance.now() + POLL_MS;
  }

  async #createSchedule(): Promise<void> {
    const schedule = {
      schedule_id: this.#id,
      description: `Checks the outbox ${this.#table}. If this job has no worker, start the relay.`,
      rule: { every: "5m" },
      queue: this.#id,
      kind: KIND,
      // Marks the schedule as declared by a program, so that exports can leave it out.
      labels: { "punctual.app": this.#id },
      // Retry the check before it counts as failed. Just after an outage, even a healthy outbox briefly has rows with
      // errors.
      retry: { max_attempts: 3, initial_backoff: "20s" },
      timeouts: { start: "5m" },
    };
    try {
      await this.#post(`/v1/tenants/${encodeURIComponent(this.#tenant)}/schedules`, schedule);
    } catch (error) {
      if (!(error instanceof Refused && error.status === 409)) throw error;
    }
    this.#hasSchedule = true;
  }

  async #check(query: Query): Promise<object> {
    const [stuck] = await query(
      "select count(*)::text as count, coalesce(min(error), 'they have waited for more than five minutes') as cause " +
        `from ${this.#table} where error is not null or send_at < now() - interval '5 min'`,
    );
    const { count, cause } = stuck as { count: string; cause: string };
    if (count === "0") return { action: "complete" };
    return { action: "fail", error: { message: `correct or delete the stuck rows of ${this.#table} (${count}): ${cause}` } };
  }

  #post<T>(path: string, body: object): Promise<T> {
    return this.#client.call<T>("POST", path, { body }, TRY_MS);
  }
}
