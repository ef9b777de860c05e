import assert from "node:assert/strict";
import { test } from "node:test";
import { App, GiveBack, NotRetryable } from "punctual";
import { mockApp } from "punctual/testing";
import { z } from "zod";

import { range } from "./support/mock.mjs";
import { until } from "./support/processes.mjs";
import { freezeClock, mockQueue, runApp } from "./support/workers.mjs";

/** An app with the bulk task "k", and a queue of its jobs. */
async function bulkApp(count, options, handler, lease = {}) {
  const queue = await mockQueue(count, { lease: (n) => ({ kind: "k", payload: { n }, ...lease }) });
  const [app, groups] = [new App({ client: queue.client }), []];
  app.bulkTask(
    "k",
    { maxWait: "1m", ...options },
    (items) => (groups.push(items.map(({ args }) => args.n)), handler?.(items)),
  );
  const reported = async () => {
    await until("all are reported", () => queue.reports.length === count);
    return queue.reports.sort((a, b) => a.execution_id.localeCompare(b.execution_id));
  };
  return { app, groups, queue, reported };
}

test("each job of a group has its own outcome", async (t) => {
  const outcomes = () => [
    "done",
    new Error("again"),
    new NotRetryable("never"),
    new GiveBack(),
    Promise.reject(new Error("later")),
  ];
  const schema = z.object({ n: z.number().max(4) });
  const { app, groups, reported } = await bulkApp(6, { maxSize: 5, schema }, outcomes);
  runApp(t, app);
  assert.deepEqual(
    (await reported()).map(({ action, result, error, retryable }) => [action, result ?? error?.type, retryable]),
    [
      ["complete", "done", undefined],
      ["fail", "Error", true],
      ["fail", "NotRetryable", false],
      ["release", undefined, undefined],
      ["fail", "Error", true],
      ["fail", "InvalidArguments", false],
    ],
  );
  assert.deepEqual(groups, [range(5)]);
});

test("a group may be larger than the slots, and the rest runs at the drain", async (t) => {
  const { app, groups, queue, reported } = await bulkApp(53, { maxSize: 50 });
  const done = runApp(t, app, { slots: 2 });
  await until("the rest is claimed", () => queue.left === 0 && queue.claims().at(-1).max === 47);
  assert.equal(groups.length, 1);
  app.drain();
  await done;
  assert.deepEqual(
    groups.map((group) => group.length),
    [50, 3],
  );
  assert.ok((await reported()).every(({ action }) => action === "complete"));
});

test("a group runs after maxWait, or at once if it has a last attempt", async (t) => {
  // Only the shorter of the two waits can end within the test.
  freezeClock(t);
  t.mock.method(
    globalThis,
    "setTimeout",
    (
      (real) => (ring, ms) =>
        real(ring, ms >= 60_000 ? 2 ** 30 : ms)
    )(setTimeout),
  );
  for (const [options, lease] of [[{ maxWait: 20 }], [{}, { max_attempts: 1 }]]) {
    const { app, groups, reported } = await bulkApp(3, options, undefined, lease);
    runApp(t, app);
    await reported();
    assert.deepEqual(groups.flat(), range(3));
  }
});

test("an exception or a wrong number of outcomes fails every job", async (t) => {
  for (const [handler, message] of [
    [() => Promise.reject(new Error("down")), /down/],
    [() => [1], /1 outcomes for 2 jobs/],
  ]) {
    const { app, reported } = await bulkApp(2, { maxSize: 2 }, handler);
    runApp(t, app);
    for (const { error } of await reported()) assert.match(error.message, message);
  }
});

test("the fake runs a bulk task, and invalid limits are named", async () => {
  const app = new App();
  mockApp(app);
  const double = app.bulkTask("double", {}, (items) => items.map(({ args }) => args.n * 2));
  assert.equal(await (await double.enqueue({ n: 21 })).result(), 42);
  assert.throws(() => app.bulkTask("a", { maxSize: 0 }, () => {}), /maxSize must be/);
  assert.throws(() => app.bulkTask("b", { maxWait: "soon" }, () => {}), /maxWait must be/);
});

test("the items of Promise.allSettled are outcomes", async (t) => {
  const { app, reported } = await bulkApp(2, { maxSize: 2 }, () => Promise.allSettled([7, Promise.reject(Error())]));
  runApp(t, app);
  const [first, second] = await reported();
  assert.deepEqual([first.result, second.action], [7, "fail"]);
});

test("any task gives a parent's result, unless it is marked as changed", async (t) => {
  const parents = [
    { kind: "exact", state: "succeeded", result: 1 },
    { kind: "changed", state: "succeeded", result: 2, result_types: { python: { problem: "lost keys" } } },
  ];
  let job;
  const { app, reported } = await bulkApp(1, { maxSize: 1 }, (items) => void (job = items[0].job), { parents });
  runApp(t, app);
  await reported();
  const [exact, changed] = parents.map(({ kind }) => new App().task(kind, () => 0));
  assert.equal(exact.parentResult(job), 1);
  assert.throws(() => changed.parentResult(job), /lost keys/);
  assert.deepEqual(job.parents[1].result, { result_left_out: true, reason: "lost keys" });
});
