/**
 * The relay, which moves jobs from the outbox table to the server. It locks rows, submits them, deletes them and
 * commits. If it dies before the commit, another relay submits the rows again. That creates no duplicates, because a
 * row's id serves as both the idempotency key and the execution id.
 */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import type { SubmitExecution } from "./calls.js";
import { connections, submissionPath, type Client } from "./client.js";
import { Backoff, notPunctual, PunctualError, refusal, Refused, Unavailable } from "./errors.js";
import { decode, encode, isObject } from "./json.js";
import { Monitor } from "./relay-monitor.js";
import type { Log } from "./session.js";
import { checkedTable, NO_SEQUENCE, SAME_TASK_LABEL } from "./transaction.js";

const ROWS_MAX = 200;
const REQUESTS_MAX = 16;
const INTERVAL_MS = 200;
const TRY_MS = 10_000;
/**
 * The time limit for submitting one batch of outbox rows: after it, the relay starts no more requests for that batch.
 * The relay's transaction is idle meanwhile, so this must be shorter than the database's timeout for idle transactions.
 */
const SUBMIT_MS = 30_000;
/**
 * The timeout for relaying one batch of rows. Without it, the relay would wait for ever on a database connection that a
 * failover or a firewall has silently dropped.
 */
const BATCH_MS = 120_000;
/** The retry delay that means "never": 100 years. Some drivers cannot read PostgreSQL's 'infinity'. */
const NEVER_SECONDS = 100 * 365 * 86_400;
/**
 * SQL that makes the database disconnect a frozen relay after a minute, which unlocks the relay's rows. It sets two
 * timeouts: one for an idle transaction, and `tcp_user_timeout` for a relay that freezes while it receives rows. It
 * does not change a timeout that is already shorter.
 */
const LIMIT_LOCKS =
  "select set_config(name, '60000', true) from unnest(array['idle_in_transaction_session_timeout', 'tcp_user_timeout']) " +
  "as name where cast(regexp_replace(current_setting(name), '^([0-9]+)$', '\\1ms') as interval) not between '1ms' and '1min'";
/**
 * After these errors, an outbox row is retried with a new idempotency key, because the server would answer the old key
 * with the same error for a day. The row's execution id still prevents a duplicate job. `idempotency_conflict` occurs
 * if a relay in another language has sent the same row with a different encoding.
 */
const ERROR_OF_OLD_KEY = /^(unique_key_held|idempotency_conflict)/;

/** A connection from a node-postgres pool, or another driver's connection with the same methods. */
export interface RelayConnection {
  query(sql: string, values: string[]): PromiseLike<{ rows: unknown[] }>;
  /** Returns the connection to its pool, or closes it if `destroy` is true. */
  release(destroy: boolean): void;
  on?(event: "error", listener: () => void): unknown;
  off?(event: "error", listener: () => void): unknown;
}

export interface RelayOptions {
  /** The application's `Pool` of node-postgres. The relay borrows one connection at a time. */
  pool: { connect(): PromiseLike<RelayConnection> };
  /** A name for this outbox. With it, Punctual reports a problem if rows are stuck or no relay runs. */
  monitor?: string;
}

interface Row {
  id: string;
  tenant: string;
  body: string;
  traceparent: string | null;
  error: string | null;
}

/** Maps each outbox row's id to its error, or to `undefined` if the row was submitted successfully. */
type Outcomes = Map<string, Error | undefined>;

export class Relay {
  readonly #client: Client;
  readonly #pool: RelayOptions["pool"];
  readonly #table: string;
  readonly #log: Log;
  readonly #monitor: Monitor | undefined;
  /**
   * The results of outbox rows that were submitted in a transaction that has not committed. If that transaction fails,
   * the next one records these results instead of submitting the rows again. Otherwise a batch so slow that the
   * database always times out its transaction would be resubmitted for ever.
   */
  #unrecorded: Outcomes | undefined;

  constructor(app: { client: Client; tenant: string; outboxTable?: string }, { pool, monitor }: RelayOptions, log: Log) {
    if (typeof pool?.connect !== "function" || "escapeLiteral" in pool)
      throw new TypeError("the relay needs a Pool of node-postgres, as in relay: { pool }");
    this.#client = app.client;
    this.#pool = pool;
    this.#table = checkedTable(app.outboxTable);
    this.#log = log;
    this.#monitor = monitor === undefined ? undefined : new Monitor(app.client, app.tenant, monitor, this.#table, log);
  }

  /**
   * Relays outbox rows until `signal` aborts, and then finishes the current batch. Throws only for a wrong set-up, such
   * as a missing table or privilege.
   */
  async run(signal: AbortSignal): Promise<void> {
    const backoff = new Backoff();
    for (let hasWorked = false; !signal.aborted; ) {
      let pause: number;
      try {
        pause = (await this.#borrow((connection) => this.#relayOnce(connection))) === ROWS_MAX ? 0 : INTERVAL_MS;
        backoff.failures = 0;
        hasWorked = true;
        await this.#monitor?.poll((sql) => this.#borrow(async (connection) => (await connection.query(sql, [])).rows));
      } catch (error) {
        if (error instanceof Refused) throw error;
        // PostgreSQL's error codes that start with 42 include a missing table, column or privilege.
        if (!hasWorked && isObject(error) && String(error["code"]).startsWith("42"))
          throw new PunctualError(`cannot read the outbox ${this.#table}: ${error}`, { cause: error });
        pause = backoff.next();
        this.#log.warn(`cannot use the outbox's database; trying again in ${Math.round(pause)} ms: ${error}`);
      }
      await sleep(pause, undefined, { signal }).catch(() => undefined);
    }
  }

  async #borrow<T>(use: (connection: RelayConnection) => Promise<T>): Promise<T> {
    const connection = await this.#pool.connect();
    // Without a listener, node-postgres ends the process when the database closes a borrowed connection.
    const ignore = (): void => undefined;
    connection.on?.("error", ignore);
    let timer: NodeJS.Timeout | undefined;
    const timeout = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error("the database has not responded for two minutes")), BATCH_MS);
    });
    let result: T;
    try {
      result = await Promise.race([use(connection), timeout]);
    } catch (error) {
      connection.release(true);
      throw error;
    } finally {
      clearTimeout(timer);
    }
    connection.off?.("error", ignore);
    connection.release(false);
    return result;
  }

  /** Relays one batch in one transaction, and returns its number of rows. */
  async #relayOnce(connection: RelayConnection): Promise<number> {
    await connection.query("begin", []);
    await connection.query(LIMIT_LOCKS, []);
    if (!this.#unrecorded) {
      const { rows } = await connection.query(
        `select id::text, tenant, body::text, traceparent, error from ${this.#table} ` +
          `where send_at <= now() order by send_at limit ${ROWS_MAX} for update skip locked`,
        [],
      );
      this.#unrecorded = await this.#submitAll(rows as Row[]);
    }
    const outcomes = this.#unrecorded;
    await this.#record(connection, outcomes);
    this.#unrecorded = undefined;
    return outcomes.size;
  }

  /**
   * Tries each row once. It does not wait to retry a row that exceeds a quota, because all rows of the batch stay
   * locked meanwhile.
   */
  async #submitAll(rows: Row[]): Promise<Outcomes> {
    const outcomes: Outcomes = new Map();
    const [waiting, deadline] = [rows.values(), performance.now() + SUBMIT_MS];
    let outage: Error | undefined;
    const submitWaiting = async (): Promise<void> => {
      for (const row of waiting) {
        if (performance.now() > deadline) outage ??= new Unavailable("the rows before this one took too long");
        const error = outage ?? (await this.#submit(row).catch((failure: Error) => failure));
        if (error instanceof Unavailable && error.elsewhere) outage = error;
        outcomes.set(row.id, error);
      }
    };
    await Promise.all(Array.from({ length: REQUESTS_MAX }, submitWaiting));
    return outcomes;
  }

  /** Sends one row to the server. It must handle any content, because any program may have written the row. */
  async #submit(row: Row): Promise<undefined> {
    const fields = decode(row.body);
    if (!isObject(fields) || Array.isArray(fields))
      throw new Error("the row is not a valid submission: body must be a JSON object");
    const { execution_id: givenId, kind, sequence, unique, labels } = fields as SubmitExecution;
    if (sequence) throw new Error(NO_SEQUENCE);
    const ownId = `outbox-${row.id}`;
    const needsKind = unique && labels?.["punctual.unique"] === SAME_TASK_LABEL["punctual.unique"];
    const key = ERROR_OF_OLD_KEY.test(row.error ?? "") ? randomUUID() : row.id;
    const [, traceparent, tracestate] = /^([0-9a-f-]{55})(?: ([ -~]+))?$/.exec(row.traceparent ?? "") ?? [];
    const headers = {
      "idempotency-key": key,
      ...(!needsKind && { prefer: "return=minimal" }),
      ...(traceparent && { traceparent }),
      ...(tracestate && { tracestate }),
    };
    const body = givenId ? row.body : withId(row.body, fields, ownId);
    const request = { method: "POST", target: submissionPath(row.tenant), headers, body };
    let response: unknown;
    try {
      response = await connections.get(this.#client)!.send(request, { deadline: performance.now() + TRY_MS, once: true });
    } catch (error) {
      // If the execution id that was derived from this row already exists, an earlier attempt has submitted the row.
      if (isIdConflict(error) && (givenId || ownId) === ownId) return;
      throw error;
    }
    if (!isObject(response) || !response["execution_id"]) throw notPunctual(200, "the response has no execution_id");
    if (!needsKind || response["kind"] === kind) return;
    const holder = `job ${response["execution_id"]} of the task ${response["kind"]}`;
    throw refusal(409, "unique_key_held", `${kind} was not enqueued, because ${holder} holds the unique key "${unique.key}"`);
  }

  /** Deletes the rows that were submitted, postpones the others, and commits. */
  async #record(connection: RelayConnection, outcomes: Outcomes): Promise<void> {
    const sent = [...outcomes.keys()].filter((id) => !outcomes.get(id));
    const failed = [...outcomes].filter((outcome): outcome is [string, Error] => outcome[1] !== undefined);
    if (sent.length > 0) {
      const sql = `delete from ${this.#table} where id = any(cast(string_to_array($1, ',') as uuid[]))`;
      await connection.query(sql, [sent.join(",")]);
    }
    for (const [id, error] of failed) {
      await connection.query(
        `update ${this.#table} set error = left($1, 2000), ` +
          `send_at = clock_timestamp() + interval '${retrySeconds(error)} seconds' where id = cast(cast($2 as text) as uuid)`,
        [error.message.replaceAll("\0", ""), id],
      );
    }
    await connection.query("commit", []);
    const [first] = failed;
    if (first) this.#log.warn(`${failed.length} outbox rows were not submitted, such as ${first[0]}: ${first[1].message}`);
  }
}

/**
 * Returns an outbox row's JSON `text` with `execution_id` set to `id`. Where possible, it inserts the field into the
 * text instead of encoding the parsed `fields` again, which would turn a number such as 1.0 into 1.
 */
function withId(text: string, fields: Record<string, unknown>, id: string): string {
  if ("execution_id" in fields || Object.keys(fields).length === 0) return encode({ ...fields, execution_id: id });
  return `{"execution_id":"${id}",${text.trimStart().slice(1)}`;
}

function retrySeconds(error: Error): number {
  // Never retry a row whose execution id belongs to an existing job. Days later, that job is deleted from the history
  // and its id becomes free. A retry would then succeed, and run the job a second time.
  if (isIdConflict(error)) return NEVER_SECONDS;
  return error instanceof Unavailable ? 1 : 60;
}

function isIdConflict(error: unknown): boolean {
  return error instanceof Refused && error.code === "id_conflict";
}
