// The cases of `punctual worker test` cover the rules that all libraries share. These are particular to this one.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Worker as Thread } from "node:worker_threads";
import { App, Client } from "punctual";

import { accept, gate, mockServer, problem } from "./support/mock.mjs";
import { freePorts, PATIENCE_MS, temporaryDirectory, until } from "./support/processes.mjs";
import { freezeClock, mockQueue, run, runApp } from "./support/workers.mjs";

test("leases are renewed between jobs that block", async (t) => {
  const clock = freezeClock(t);
  const queue = await mockQueue(10, { lease: { lease_ms: 30_000, expires_in_ms: 30_000 } });
  // Answered in this process, because the worker waits only briefly for a renewal.
  const call = queue.client.call.bind(queue.client);
  queue.client.call = async (method, path, parts) => {
    if (!path.endsWith(":renew")) return call(method, path, parts);
    queue.renewed.push(...parts.body.leases);
    return { results: parts.body.leases.map(() => ({ status: "ok" })) };
  };
  const renewed = (job) => queue.renewed.some((lease) => lease.execution_id === job.execution_id);
  let renewedBeforeLast;
  run(t, { client: queue.client, slots: 10 }, (job) => {
    if (job.execution_id === "job-9") renewedBeforeLast = renewed(job);
    clock.now += 4_000;
  });
  await until("the last job runs", () => renewedBeforeLast !== undefined);
  assert.ok(renewedBeforeLast);
});

test("leases are renewed while jobs that resume together block", { timeout: PATIENCE_MS }, async (t) => {
  // The server is in a thread, and ends the block when it gets a renewal. Long leases keep the worker's own renewals away.
  const flag = new Int32Array(new SharedArrayBuffer(4));
  const source = `
    const { parentPort, workerData: flag } = require("node:worker_threads");
    const lease = (n) => ({ execution_id: "job-" + n, attempt: 1, max_attempts: 5, fencing_token: 1, lease_ms: 6e5, expires_in_ms: 6e5 });
    let first;
    const server = require("node:http").createServer(async (request, response) => {
      const { request_id } = JSON.parse(Buffer.concat(await request.toArray().catch(() => [])).toString() || "{}");
      const leases = request_id && request_id === (first ??= request_id) ? [lease(0), lease(1)] : [];
      if (request.url.endsWith(":renew") && request.headers.authorization === "Bearer t") Atomics.store(flag, 0, 1), Atomics.notify(flag, 0);
      response.end(JSON.stringify({ leases, reports: [], results: [], poll_after_ms: 1000 }));
    });
    server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));`;
  const server = new Thread(source, { eval: true, workerData: flag });
  const [port] = await once(server, "message");
  const [both, ended] = [gate(), gate()];
  const client = new Client({ server: `127.0.0.1:${port}`, token: "t" });
  run(t, { client, slots: 2, lease: 2_000 }, async (job) => {
    if (job.execution_id === "job-1") both.open();
    await both;
    ended.open(Atomics.wait(flag, 0, 0, PATIENCE_MS / 3));
  });
  t.after(() => server.terminate());
  assert.notEqual(await ended, "timed-out");
});

test("progress that was not stored is sent again, with one warning", async (t) => {
  const body = { results: [{ status: "ok" }], warnings: [{ code: "progress_not_stored", detail: "no memory" }] };
  const hasProgress = ({ text }) => text.includes("checkpoint");
  const queue = await mockQueue(1, { intercept: (request) => hasProgress(request) && { body } });
  const [warned, warnings] = [gate(), []];
  const warn = (text) => text.includes("no memory") && (warnings.push(text), warned.open());
  run(t, { client: queue.client, log: { info() {}, warn, error() {} } }, async (job) => {
    job.setProgress("checkpoint");
    await warned;
  });
  await until("it is reported", () => queue.reports.length === 1);
  assert.deepEqual([queue.requests.filter(hasProgress).length, warnings.length], [2, 1]);
});

test("progress reaches the server before the report, which survives any response of a proxy", async (t) => {
  const foreign = [400, 413, 422, 401].map((status) => ({ status, body: { code: "gateway", message: "no" } }));
  const pending = { renew: foreign.slice(0, 2), claim: [...foreign] };
  const intercept = ({ path, text }) =>
    /checkpoint|result/.test(text) && pending[path.endsWith(":renew") ? "renew" : "claim"].shift();
  const queue = await mockQueue(1, { intercept });
  run(t, { client: queue.client }, (job) => (job.setProgress("checkpoint"), "result"));
  await until("it is reported", () => queue.reports.length === 1);
  assert.deepEqual([queue.renewed[0].progress, queue.reports[0].result], ["checkpoint", "result"]);
  const texts = queue.requests.map(({ text }) => text);
  assert.ok(
    texts.findLastIndex((text) => text.includes("checkpoint")) < texts.findIndex((text) => text.includes('"result"')),
  );
});

test("a client rereads its token file after a 401, and then tries PUNCTUAL_TOKEN", async (t) => {
  let valid = "first";
  const server = await mockServer((request) =>
    request.headers.authorization === `Bearer ${valid}` ? accept(request) : problem(401, "unauthenticated"),
  );
  const file = join(temporaryDirectory(), "token");
  Object.assign(process.env, { PUNCTUAL_TOKEN_FILE: file, PUNCTUAL_TOKEN: "first" });
  t.after(() => ["PUNCTUAL_TOKEN_FILE", "PUNCTUAL_TOKEN"].forEach((name) => delete process.env[name]));
  const task = new App({ server: server.url }).task("t");
  await task.enqueue();
  writeFileSync(file, (valid = "second"));
  await Promise.all([task.enqueue(), task.enqueue()]);
  valid = "first";
  await task.enqueue();
  valid = "neither";
  await assert.rejects(task.enqueue(), { status: 401 });
});

test("a worker whose token stays invalid gives up after two minutes", async (t) => {
  const clock = freezeClock(t);
  const tokenFile = join(temporaryDirectory(), "token");
  writeFileSync(tokenFile, "revoked");
  const intercept = () => queue.claims().length > 1 && problem(401, "unauthenticated");
  const queue = await mockQueue(0, { intercept, options: { tokenFile } });
  const log = { error() {}, warn: () => setImmediate(() => (clock.now += 50_000)) };
  await assert.rejects(run(t, { client: queue.client, log }, () => {}).done, { status: 401 });
  assert.equal(queue.claims().length, 5);
});

test("a first SIGTERM does not abort jobs when the program's own handler has started the drain", async (t) => {
  const queue = await mockQueue(1, { lease: { kind: "k" } });
  const [app, started, finish] = [new App({ client: queue.client }), gate(), gate()];
  app.task("k", (_, job) => (started.open(job), finish));
  process.once("SIGTERM", () => app.drain());
  t.after(() => finish.open());
  runApp(t, app, { handleSignals: true });
  const { signal } = await started;
  process.emit("SIGTERM");
  assert.equal(signal.aborted, false);
  process.emit("SIGTERM");
  assert.equal(signal.aborted, true);
});

test("the workers of a process share a health check, and a bad address is named", async (t) => {
  const [{ client, url }, [port]] = [await mockQueue(0), await freePorts(1)];
  const healthListen = `127.0.0.1:${port}`;
  const status = (path) =>
    fetch(`http://${healthListen}${path}`).then(
      (response) => response.status,
      () => "closed",
    );
  const first = run(t, { client, healthListen }, () => {});
  await until("it is ready", async () => (await status("/readyz")) === 200);
  const unserved = new Client({ server: (await mockServer(() => problem(503, "no_leader"))).url });
  run(t, { client: unserved, healthListen }, () => {});
  first.worker.drain();
  await first.done;
  assert.deepEqual([await status("/healthz"), await status("/readyz"), await status("/")], [200, 503, 404]);
  await assert.rejects(run(t, { client, healthListen: "8081" }, () => {}).done, /write host:port/);
  await assert.rejects(run(t, { client, healthListen: new URL(url).host }, () => {}).done, /cannot listen on/);
});
