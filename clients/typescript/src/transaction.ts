/** Enqueues inside a PostgreSQL transaction, by inserting a row into the outbox table. The relay submits the committed rows. */
import { randomUUID } from "node:crypto";

import type { SubmitExecution } from "./calls.js";
import { encode } from "./json.js";
import { checkSubmission, LABELS_MAX } from "./limits.js";

const TABLE = "punctual_outbox";
/** Makes the relay keep a row, with an error, while a job of another task holds its unique key. */
export const SAME_TASK_LABEL = { "punctual.unique": "same-task" };
export const NO_SEQUENCE =
  "the outbox cannot add a job to a sequence, because it relays rows in any order; enqueue after the commit";

/** A client of node-postgres, or any object that runs a statement with `$1` parameters in your transaction. */
export interface Transaction {
  query(sql: string, values: (string | null)[]): PromiseLike<unknown>;
}

/** The SQL that creates the outbox table, for a migration. */
export function outboxSchema(table = TABLE): string {
  return `create table if not exists ${checkedTable(table)} (
    id uuid primary key default gen_random_uuid(),
    tenant text not null default 'default',
    body json not null,
    traceparent text,
    created_at timestamptz not null default clock_timestamp(),
    send_at timestamptz not null default clock_timestamp(),
    error text
);
create index if not exists ${table.split(".").at(-1)}_send_at on ${table} (send_at);
`;
}

export function checkedTable(table = TABLE): string {
  if (/^([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*$/.test(table)) return table;
  throw new TypeError(`"${table}" is not a valid table name; write name or schema.name with a-z, 0-9 and _`);
}

export interface OutboxRow {
  table: string | undefined;
  tenant: string;
  submission: SubmitExecution;
  traceparent: string | undefined;
  needsSameTask: boolean;
}

/** Returns the id of the future execution. Checks everything before any SQL, because a failed statement aborts the transaction. */
export async function insertRow(
  transaction: Transaction,
  { table = TABLE, tenant, submission, traceparent, needsSameTask }: OutboxRow,
): Promise<string> {
  if (typeof transaction?.query !== "function")
    throw new TypeError(
      "addToOutbox needs a client of node-postgres, or an object such as { query: (sql, values) => ... }",
    );
  if ("totalCount" in transaction)
    throw new TypeError("a pool would insert the job outside your transaction; pass the client from pool.connect()");
  if (submission.sequence) throw new TypeError(NO_SEQUENCE);
  checkSubmission(submission);
  const { unique, labels } = submission;
  const isMarked = needsSameTask && unique && Object.keys(labels ?? {}).length < LABELS_MAX;
  const body = isMarked ? { ...submission, labels: { ...labels, ...SAME_TASK_LABEL } } : submission;
  const id = randomUUID();
  // The casts keep a driver from encoding the JSON text a second time.
  await transaction.query(
    `insert into ${checkedTable(table)} (id, tenant, body, traceparent) ` +
      "values (cast(cast($1 as text) as uuid), $2, cast(cast($3 as text) as json), $4)",
    [id, tenant, encode(body), traceparent ?? null],
  );
  return body.execution_id ?? `outbox-${id}`;
}
