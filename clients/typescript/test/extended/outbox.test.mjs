// Transactional enqueue with a real PostgreSQL, and the relay of the Python library.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, existsSync, readdirSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { App, outboxSchema } from "punctual";

import { freePorts, projectWith, start, startNode, temporaryDirectory, until } from "../support/processes.mjs";
import { runApp } from "../support/workers.mjs";

const VERSIONS = "/usr/lib/postgresql";
const programs = (existsSync(VERSIONS) ? readdirSync(VERSIONS) : [])
  .map((version) => join(VERSIONS, version, "bin"))
  .findLast((directory) => existsSync(join(directory, "initdb")));
const output = (command, ...args) => execFileSync(command, args, { encoding: "utf8", stdio: "pipe" });

/** Returns its URL. */
async function startPostgres(t) {
  const [cwd, [port]] = [temporaryDirectory(), await freePorts(1)];
  // PostgreSQL does not run as root.
  const [uid, gid] = process.getuid() === 0 ? ["-u", "-g"].map((flag) => Number(output("id", flag, "postgres"))) : [];
  if (uid) chownSync(cwd, uid, gid);
  const options = { cwd, uid, gid, stdio: "ignore" };
  execFileSync(join(programs, "initdb"), "--no-sync -A trust -U postgres -E UTF8 --no-locale .".split(" "), options);
  const settings = `-D . -h 127.0.0.1 -p ${port} -c unix_socket_directories= -c fsync=off -c shared_buffers=16MB`;
  const server = spawn(join(programs, "postgres"), settings.split(" "), options);
  t.after(() => server.kill("SIGQUIT") && once(server, "exit"));
  const isReady = async () =>
    (await start(t, join(programs, "pg_isready"), ["-h", "127.0.0.1", "-p", port]).exited) === 0;
  await until("PostgreSQL is ready", isReady);
  return `postgresql://postgres@127.0.0.1:${port}/postgres`;
}

test("a job runs if its transaction commits", { skip: !programs && "PostgreSQL is not installed" }, async (t) => {
  const project = projectWith("pg@8.23.1");
  output("python3", "-m", "pip", "install", "--quiet", "--target", join(project, "python"), "psycopg[binary]");
  const [database, { url: server, client }] = await Promise.all([startPostgres(t), startNode(t)]);
  const { Pool } = createRequire(join(project, "main.js"))("pg");
  const pool = new Pool({ connectionString: database });
  const connection = await pool.connect();
  const [app, runs] = [new App({ server }), []];
  const task = app.task(
    "t",
    { maxAttempts: 1 },
    (args, job) => void runs.push([job.execution_id, job.traceparent, args]),
  );
  const traceparent = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`;
  const expected = [];
  try {
    await connection.query(outboxSchema());
    await assert.rejects(task.addToOutbox(pool, {}), /pool\.connect/);
    await connection.query("begin");
    await task.addToOutbox(connection, { text: "rolled back" });
    await connection.query("rollback");
    await connection.query("begin");
    const plain = {
      text: "it's $1 \\ \0 😀",
      id: 2n ** 63n - 1n,
      size: 1798430000123 * 1e6,
      note: undefined,
      zero: -0,
    };
    for (const args of [plain, { ids: new Set([new Date(0)]) }])
      expected.push([await task.addToOutbox(connection, args, { traceparent }), traceparent, args]);
    await assert.rejects(task.addToOutbox(connection, {}, { priority: 99 }), /priority/);
    await connection.query("commit");

    const source = fileURLToPath(new URL("../../../python/src", import.meta.url));
    const env = { PUNCTUAL_SERVER: server, PYTHONPATH: `${source}:${join(project, "python")}` };
    const printed = execFileSync("python3", ["-c", "from punctual import outbox; print(outbox.schema(), end='')"], {
      env: { ...process.env, ...env },
    });
    assert.equal(outboxSchema(), String(printed));
    const relay = start(t, "python3", ["-m", "punctual", "relay", database], env);
    runApp(t, app);
    await until("the outbox is empty", async () => {
      assert.equal(relay.exitCode, null, relay.output);
      return (await connection.query("select from punctual_outbox")).rowCount === 0;
    });

    const holder = await app.task("other", { queue: "unserved" }).enqueue({}, { uniqueKey: "k" });
    expected.push([await task.addToOutbox(connection, {}, { uniqueKey: "k", traceparent }), traceparent, {}]);
    const row = await until("the row has an error", async () => {
      const { rows } = await connection.query("select error from punctual_outbox");
      assert.equal(rows.length, 1);
      return rows[0].error && rows[0];
    });
    assert.match(row.error, /unique_key_held/);
    await holder.cancel();
    await connection.query("update punctual_outbox set send_at = now()");
  } finally {
    connection.release();
    await pool.end();
  }
  await until("all have run", () => runs.length === 3);
  assert.deepEqual(new Set(runs), new Set(expected));
  assert.equal((await client.listExecutions("default", { state: "ready" })).items.length, 0);
});
