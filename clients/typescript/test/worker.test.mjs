import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client, GiveBack, Refused } from "punctual";

import { Prefetch } from "../dist/prefetch.js";
import { gate, mockServer, problem, range } from "./support/mock.mjs";
import { PATIENCE_MS, startNode, until } from "./support/processes.mjs";
import { freezeClock, mockQueue, run } from "./support/workers.mjs";

test("one claim asks for all free slots and carries the reports of the previous jobs", async (t) => {
  freezeClock(t);
  const queue = await mockQueue(32);
  run(t, { client: queue.client, slots: 16, prefetch: 0 }, () => {});
  await until("all are reported", () => queue.reports.length === 32);
  assert.deepEqual(
    queue
      .claims()
      .slice(0, 3)
      .map((claim) => [claim.max, claim.reports?.length]),
    [
      [16, undefined],
      [16, 16],
      [16, 16],
    ],
  );
});

test("prefetch grows with short jobs, and ends with one slow job", () => {
  const prefetch = new Prefetch(4);
  const after = (count, ms) => (range(count).forEach(() => prefetch.finished(ms)), prefetch.count);
  assert.deepEqual(
    [after(0, 0), after(3, 1), after(500, 1), after(500, 20), after(500, 50), after(500, 1), after(1, 200)],
    [0, 3, 64, 5, 0, 64, 0],
  );
});

test("short jobs are prefetched, but never run beyond the slots", async (t) => {
  freezeClock(t);
  const queue = await mockQueue(1_000);
  let running = 0;
  let most = 0;
  run(t, { client: queue.client, slots: 4 }, async () => {
    most = Math.max(most, ++running);
    await new Promise(setImmediate);
    running -= 1;
  });
  await until("all are reported", () => queue.reports.length === 1_000);
  assert.equal(most, 4);
  assert.equal(new Set(queue.reports.map((report) => report.execution_id)).size, 1_000);
  assert.ok(queue.claims().some((claim) => claim.max > 16));
  assert.ok(
    queue.claims().every((claim) => claim.max <= 4 || claim.wait_ms === 0),
    "a claim that waits asks for free slots only",
  );
});

test("jobs on their last attempt are not prefetched", async (t) => {
  freezeClock(t);
  const queue = await mockQueue(100, { lease: { max_attempts: 1 } });
  run(t, { client: queue.client, slots: 4 }, () => {});
  await until("all are reported", () => queue.reports.length === 100);
  assert.equal(Math.max(...queue.claims().map((claim) => claim.max)), 4);
});

/** A worker whose only slot is stuck in the 100th job while prefetched jobs wait. */
async function stuckWorker(t, lease) {
  const clock = freezeClock(t);
  const queue = await mockQueue(1_000, { lease });
  const [stuck, finish] = [gate(), gate()];
  const started = [];
  t.after(() => finish.open());
  const running = run(t, { client: queue.client }, (job) =>
    started.push(job.execution_id) === 100 ? (stuck.open(), finish) : undefined,
  );
  await stuck;
  assert.ok(1_000 - queue.left > 100, "jobs wait behind the stuck one");
  const released = () =>
    queue.reports.filter((report) => report.action === "release").map((report) => report.execution_id);
  return { ...running, clock, queue, finish, started, released };
}

test("prefetched jobs are released when a slow job holds the slot", async (t) => {
  const { clock, queue, started, released } = await stuckWorker(t);
  await until("only the slow job is held", () => ((clock.now += 300), queue.reports.length === 1_000 - queue.left - 1));
  assert.ok(released().length > 0 && !released().some((id) => started.includes(id)));
  assert.equal(started.length, 100);
});

test("prefetched leases are renewed, and released unstarted at shutdown", async (t) => {
  const { clock, queue, worker, done, finish, started, released } = await stuckWorker(t, {
    lease_ms: 600,
    expires_in_ms: 600,
  });
  clock.now += 220;
  await until("waiting leases are renewed", () => queue.renewed.some((lease) => !started.includes(lease.execution_id)));
  worker.drain();
  finish.open();
  await done;
  assert.equal(started.length, 100);
  assert.equal(released().length, 1_000 - queue.left - 100);
});

test("a report that the server rejects does not affect the others, and is sent again without its result", async (t) => {
  const intercept = ({ text }) => text.includes("unwelcome") && problem(422, "invalid_request");
  const queue = await mockQueue(4, { intercept });
  run(t, { client: queue.client, slots: 4 }, (job) => (job.execution_id === "job-1" ? "unwelcome" : "fine"));
  await until("all are reported", () => queue.reports.length === 4);
  const outcomes = Object.fromEntries(
    queue.reports.map((report) => [report.execution_id, `${report.action} ${report.result}`]),
  );
  assert.deepEqual(outcomes, {
    "job-0": "complete fine",
    "job-1": "complete undefined",
    "job-2": "complete fine",
    "job-3": "complete fine",
  });
});

test("run throws when claims are redirected", async (t) => {
  const server = await mockServer(() => ({ status: 308, text: "" }));
  await assert.rejects(run(t, { client: new Client({ server: server.url }) }, () => {}).done, Refused);
});

for (const loop of ["claim", "renew"]) {
  test(`run throws and the jobs are stopped when the ${loop} loop breaks`, async (t) => {
    const clock = freezeClock(t);
    const { client } = await mockQueue(2, { lease: { lease_ms: 1_000, expires_in_ms: 1_000 } });
    const call = client.call.bind(client);
    let signal;
    client.call = (method, path, ...rest) =>
      signal && path.endsWith(loop) ? Promise.reject(new TypeError("a bug")) : call(method, path, ...rest);
    const { done } = run(t, { client, slots: 2 }, (job, given) => {
      if (job.execution_id !== "job-0") return undefined;
      clock.now += 400;
      signal = given;
      return once(signal, "abort");
    });
    await assert.rejects(done, /a bug/);
    assert.ok(signal.aborted);
  });
}

test("rotateQueues takes turns, and a repeated claim keeps its queues", async (t) => {
  let count = 0;
  const queue = await mockQueue(0, { intercept: () => ++count === 2 && "hang up" });
  run(t, { client: queue.client, queues: ["a", "b"], rotateQueues: true }, () => {});
  await until("four claims", () => queue.claims().length >= 4);
  assert.deepEqual(
    queue
      .claims()
      .slice(0, 4)
      .map((claim) => claim.queues.join("")),
    ["ab", "ba", "ba", "ab"],
  );
});

test("against a real node", async (t) => {
  const { client } = await startNode(t);
  const submit = async (queue, kind, payload) =>
    (await client.submitExecution("default", { queue, kind, payload, retry: { max_attempts: 1 } })).execution_id;
  const get = (id) => client.getExecution("default", id);
  const ended = (id) =>
    until("the job has ended", () => get(id).then((execution) => execution.finished_at && execution));

  await t.test("bad progress, results and errors affect their own job only", async (t) => {
    const circular = {};
    circular.self = circular;
    const finish = gate();
    t.after(() => finish.open());
    const handlers = {
      neighbour: (job) => (job.setProgress({ rows: 2n ** 60n + 1n, text: "\ud800" }), finish),
      "long-progress": (job) => job.setProgress("x".repeat(20_000)),
      "circular-progress": (job) => job.setProgress(circular),
      "circular-result": () => circular,
      "deep-result": () => JSON.parse("[".repeat(70) + "]".repeat(70)),
      "long-result": () => "x".repeat(70_000),
      "split-emoji": () => Promise.reject(new Error(`x${"😀".repeat(9_000)}`)),
    };
    const ids = Object.fromEntries(
      await Promise.all(Object.keys(handlers).map(async (kind) => [kind, await submit("bad", kind)])),
    );
    run(t, { client, queues: "bad", slots: 8, lease: 9_000 }, (job) => handlers[job.kind](job));

    for (const kind of ["circular-result", "deep-result", "long-result"]) {
      const { state, result } = await ended(ids[kind]);
      assert.deepEqual([state, result.result_left_out], ["succeeded", true]);
    }
    for (const kind of ["long-progress", "circular-progress"]) {
      const { state, progress } = await ended(ids[kind]);
      assert.deepEqual([state, progress], ["succeeded", null]);
    }
    assert.match((await ended(ids["split-emoji"])).attempts[0].error.details.stack, /worker\.test\.mjs/);
    const progress = await until("the neighbour is renewed", async () => (await get(ids.neighbour)).progress);
    assert.deepEqual(progress, { rows: 2n ** 60n + 1n, text: "\ufffd" });
    finish.open();
    assert.equal((await ended(ids.neighbour)).state, "succeeded");
  });

  await t.test("a claim from one queue is accepted", async () => {
    assert.deepEqual((await client.claimFromQueue("empty", { worker_id: "w", wait_ms: 0 })).leases, []);
  });

  await t.test("64-bit integers survive from the payload to the result", async (t) => {
    const id = await submit("wide", "k", { id: 1234567890123456789n });
    run(t, { client, queues: "wide" }, (job) => job.payload.id + 1n);
    assert.equal((await ended(id)).result, 1234567890123456790n);
  });

  await t.test("a job that is given back or stopped spends no attempt", { timeout: PATIENCE_MS }, async (t) => {
    const id = await submit("back", "k");
    let runs = 0;
    const { worker, done } = run(t, { client, queues: "back" }, (_, signal) => {
      if (++runs === 1) throw new GiveBack(NaN, "\ud800");
      worker.stop();
      signal.throwIfAborted();
    });
    await done;
    const { releases, finished_at } = await get(id);
    assert.deepEqual([releases, finished_at], [2, null]);
  });
});
