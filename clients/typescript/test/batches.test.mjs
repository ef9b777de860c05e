import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import { App } from "punctual";
import { makeJob, makeParent, mockApp } from "punctual/testing";

import { accept, gate, mockServer, range } from "./support/mock.mjs";
import { quiet, startNode, until } from "./support/processes.mjs";

function run(t, app) {
  const done = app.run({ log: quiet, handleSignals: false });
  t.after(() => (app.stop(), done));
}

/** Follow-ups that note their name and the state of their batch. */
function followUps(app, seen) {
  const note = app.task("note", ({ name }, job) => void seen.push(`${name} ${job.batch.state} ${app.batch(job).id}`));
  return Object.fromEntries(["onSuccess", "onFailure", "onEnd"].map((name) => [name, note.prepare({ name })]));
}

/** `start(t, app)` runs the app's jobs, and returns a function that waits for a number of follow-ups. */
async function batchCases(t, newApp, start) {
  await t.test("jobs add to their sealed batch, and the follow-ups run once", async (t) => {
    const [app, seen, isSealed] = [newApp(), [], gate()];
    const crawl = app.task("crawl", async ({ depth }, job) => {
      await isSealed;
      await Promise.all(range(depth && 2).map(() => crawl.enqueue({ depth: depth - 1 }, { batch: app.batch(job) })));
    });
    const ends = followUps(app, seen);
    const settle = start(t, app);
    // No worker serves the batch's own queue, so the tasks must keep theirs.
    const batch = await app.createBatch({ description: "crawl", queue: "other", expiresAfter: 600_000, ...ends });
    await crawl.enqueue({ depth: 2 }, { batch });
    await batch.seal();
    isSealed.open();
    await assert.rejects(crawl.enqueue({ depth: 0 }, { batch: app.batch(batch.id) }), { code: "batch_closed" });
    const { state, description, counts } = await batch.wait();
    await settle(() => seen.length === 2);
    assert.deepEqual([state, description, counts.succeeded], ["succeeded", "crawl", 7]);
    assert.deepEqual(seen.sort(), [`onEnd succeeded ${batch.id}`, `onSuccess succeeded ${batch.id}`]);
  });

  await t.test("a failed batch succeeds after a retry", async (t) => {
    const [app, seen] = [newApp(), []];
    let broken = 1;
    const work = app.task("work", { maxAttempts: 1 }, ({ n }) => assert.notEqual(n, broken));
    const ends = followUps(app, seen);
    const settle = start(t, app);
    const batch = await app.createBatch(ends);
    await Promise.all(range(5).map((n) => work.enqueue({ n }, { batch })));
    await batch.seal();
    const { counts } = await batch.wait();
    assert.deepEqual([counts.total, counts.failed], [5, 1]);
    await settle(() => seen.length === 2);
    broken = undefined;
    await batch.retryFailed();
    assert.equal((await batch.wait()).state, "succeeded");
    await settle(() => seen.length === 3);
    const expected = ["onEnd failed", "onFailure failed", "onSuccess succeeded"].map((text) => `${text} ${batch.id}`);
    assert.deepEqual(seen.sort(), expected);
  });

  await t.test("an open batch cannot be awaited, and a cancel ends it", async (t) => {
    const app = newApp();
    const work = app.task("later", () => {});
    start(t, app);
    const batch = await app.createBatch();
    await work.enqueue({}, { batch, delay: "1h" });
    // A response that takes over a second gives another message.
    await until("it names the fix", () =>
      batch.wait({ timeout: 0 }).then(assert.fail, (error) => /call seal\(\)/.test(error)),
    );
    await batch.cancel();
    await batch.wait();
    const { state, counts } = await batch.get();
    assert.deepEqual([state, counts.cancelled], ["cancelled", 1]);
  });

  await t.test("a job gets the results of the jobs that it ran after", async (t) => {
    const app = newApp();
    const first = app.task("first", () => 7);
    const second = app.task("second", (_, job) => job.parents.map((parent) => parent.result));
    start(t, app);
    const parent = await first.enqueue();
    const child = await second.enqueue({}, { after: [parent] });
    assert.deepEqual([await parent.result(), await child.result()], [7, [7]]);
  });
}

test("with the fake client", (t) =>
  batchCases(
    t,
    () => new App(),
    (_, app) => {
      const fake = mockApp(app);
      return async (isDone) => (await fake.runAll(), assert.ok(isDone()));
    },
  ));

test("against a real node", async (t) => {
  const { client } = await startNode(t);
  await batchCases(
    t,
    () => new App({ client }),
    (t, app) => (run(t, app), (isDone) => until("the follow-ups have run", isDone)),
  );

  await t.test("a chain is written parents first, passes results on, and runs on every host", async (t) => {
    const [app, seen] = [new App({ client, name: "etl" }), gate()];
    app.periodic("report", { after: ["etl.rotate"], runIf: "ended" }, (job) => seen.open(job.parents[0].result));
    const extract = app.periodic("extract", "@yearly", () => ({ rows: 7 }));
    const hosts = [];
    const each = { each: "host", maxParallel: 1, maxFailures: 1 };
    const load = app.periodic("load", { after: [extract] }, (job) => void hosts.push(extract.parentResult(job)));
    app.periodic("rotate", { after: [load], ...each }, (job) => void hosts.push(job.host));
    const order = Object.keys(await app.syncSchedules());
    assert.deepEqual(order, ["etl.extract", "etl.load", "etl.rotate", "etl.report"]);
    assert.deepEqual(new Set(Object.values(await app.syncSchedules())), new Set(["unchanged"]));
    assert.equal((await client.getSchedule("default", "etl.rotate")).max_parallel, 1);
    run(t, app);
    await until("the host is known", async () => (await client.listHosts("default")).items.length);
    await client.triggerSchedule("default", extract.scheduleId);
    assert.equal((await seen).succeeded, 1);
    assert.deepEqual(hosts, [{ rows: 7 }, hostname()]);
  });
});

test("concurrent members share requests, but not across batches", async () => {
  const server = await mockServer(accept);
  const app = new App({ server: server.url });
  const work = app.task("work");
  await Promise.all([..."ababa"].map((id) => work.enqueue({}, { batch: app.batch(id) })));
  const path = "/v1/tenants/default/executions:batch?batch=";
  const sizes = Object.fromEntries(server.requests.map(({ path, body }) => [path, body.idempotency_keys.length]));
  assert.deepEqual(sizes, { [`${path}a`]: 3, [`${path}b`]: 2 });
});

test("mistakes with parents and batches name the fix", async () => {
  const app = new App();
  mockApp(app);
  const extract = app.periodic("extract", { after: ["app.load"] }, () => 1);
  app.periodic("load", { after: [extract] }, () => {});
  await assert.rejects(app.syncSchedules(), /cycle: app.extract -> app.load -> app.extract/);
  assert.throws(() => app.periodic("x", { after: [app.task("plain")] }, () => {}), /only run after periodic tasks/);
  assert.throws(() => app.batch(makeJob()), /neither a member nor a follow-up/);

  const resultWith = (...parents) => extract.parentResult(makeJob({ parents }));
  assert.equal(resultWith(makeParent(extract, 5)), 5);
  assert.throws(() => resultWith(), /did not run after the periodic task extract/);
  assert.throws(() => resultWith(makeParent(extract, null, "expired")), /because it is expired/);
  assert.throws(() => resultWith({ ...makeParent(extract, null), truncated: true }), /too large/);
});
