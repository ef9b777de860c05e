import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { App, Client, Refused } from "punctual";
import { mockApp } from "punctual/testing";

import { gate, mockServer, problem, range } from "./support/mock.mjs";
import { PATIENCE_MS, startNode, until } from "./support/processes.mjs";
import { runApp } from "./support/workers.mjs";

/** A server that stores the numbers of each key. `judge(n)` may wait, or return a status to reject with. */
async function ledger(judge = () => undefined, options = {}) {
  const [stored, overlaps, busy] = [{}, [], new Set()];
  const { url, requests } = await mockServer(async ({ body }) => {
    const items = body.items ?? [body];
    const [keys, gaps, results] = [new Set(items.map((item) => item.sequence.key)), new Set(), []];
    for (const key of keys) if (busy.size === busy.add(key).size) overlaps.push(key);
    for (const { sequence, payload } of items) {
      const status = gaps.has(sequence.key) ? 409 : await judge(payload.n);
      if (status) gaps.add(sequence.key);
      else (stored[sequence.key] ??= []).push(payload.n);
      const error = status ? problem(status, status === 409 ? "sequence_gap" : "no").body : null;
      results.push({ execution_id: `id-${payload.n}`, result: { status: status || 201, problem: error } });
    }
    for (const key of keys) busy.delete(key);
    const [{ result }] = results;
    return body.items ? { body: { items: results } } : { status: result.status, body: result.problem ?? results[0] };
  });
  const app = new App({ client: new Client({ server: url, timeout: PATIENCE_MS, ...options }) });
  const task = app.task("append");
  const call = (n, sequence = "a") => task.enqueue({ n }, { sequence });
  const submit = (n, signal) =>
    app.client.call("POST", "/v1/tenants/default/executions", { body: { payload: { n }, sequence: { key: "a" } }, signal });
  return { app, call, submit, stored, overlaps, requests };
}

function once(status, ...numbers) {
  const left = new Set(numbers);
  return (n) => left.delete(n) && status;
}

function blocking(number) {
  const [arrived, proceed] = [gate(), gate()];
  return { arrived, proceed, judge: (n) => n === number && (arrived.open(), proceed) };
}

for (const [count, batch] of [[5, true], [2_500, true], [20, false]]) {
  test(`${count} concurrent calls keep their order through retries`, async () => {
    const { call, stored, overlaps, requests } = await ledger(once(429, 0, count - 3), { batch });
    const handles = await Promise.all(range(count).map((n) => call(n)));
    assert.deepEqual([stored, overlaps], [{ a: range(count) }, []]);
    assert.deepEqual(handles.map(({ id }) => id), range(count).map((n) => `id-${n}`));
    assert.ok(requests.length < (batch ? 12 : 23), `${requests.length} requests`);
  });
}

test("many keys share requests", async () => {
  const { call, stored, requests } = await ledger();
  await Promise.all(range(1_500).map((n) => call(n, `k${n % 500}`)));
  assert.deepEqual(stored, Object.fromEntries(range(500).map((n) => [`k${n}`, [n, n + 500, n + 1_000]])));
  assert.ok(requests.length < 25, `${requests.length} requests`);
});

test("a rejected call fails alone", async () => {
  for (const count of [5, 40]) {
    const { call, stored } = await ledger((n) => n === 2 && 422);
    const results = await Promise.allSettled(range(count).map((n) => call(n)));
    assert.deepEqual(results.flatMap(({ reason }, n) => (reason ? [[n, reason instanceof Refused]] : [])), [[2, true]]);
    assert.deepEqual(stored.a, range(count).toSpliced(2, 1));
  }
});

const STRICT = { strictSequences: true };

async function codesOf(calls) {
  return (await Promise.allSettled(calls)).map(({ reason }) => reason && (reason.code ?? reason.name));
}

for (const [count, batch] of [[5, true], [40, true], [2_500, true], [40, false]]) {
  test(`a strict client fails the ${count - 3} calls behind a rejected one, and can repeat them (batch: ${batch})`, async () => {
    const { call, stored } = await ledger(once(422, 2), { ...STRICT, batch });
    const calls = [...range(count).map((n) => call(n)), call(-1, "b")];
    const codes = codesOf(calls);
    await Promise.all(calls).catch(() => Promise.all(range(count).slice(2).map((n) => call(n))));
    assert.deepEqual(await codes, [undefined, undefined, "no", ...Array(count - 3).fill("sequence_gap"), undefined]);
    assert.deepEqual(stored, { a: range(count), b: [-1] });
  });
}

test("a strict client fails only the calls behind an aborted one, also through a list", async () => {
  const { judge, arrived, proceed } = blocking(0);
  const { app, call, submit, stored } = await ledger(judge, STRICT);
  const waiting = new AbortController();
  const items = ["a", "b"].map((key) => ({ payload: { n: 3 }, sequence: { key } }));
  const codes = codesOf([
    ...[submit(0), submit(1), submit(2, waiting.signal)],
    ...[app.client.submitExecutions("default", { items }), call(4, "b")],
  ]);
  await arrived;
  waiting.abort(new Error("no"));
  proceed.open();
  assert.deepEqual(await codes, [undefined, undefined, "Error", "sequence_gap", "sequence_gap"]);
  assert.deepEqual(stored, { a: [0, 1] });
});

test("a strict client leaves no gap after invalid arguments, a full buffer, or a list with a rejected job", async () => {
  const { app, call, submit, stored } = await ledger((n) => n === 0 && 422, { ...STRICT, maxPendingBytes: 5_000 });
  assert.deepEqual(await codesOf([call(1), call(() => 2), call(3)]), [undefined, "TypeError", "sequence_gap"]);
  assert.deepEqual(await codesOf([submit(2), submit("x".repeat(5_000)), submit(4)]), [undefined, "Unavailable", "sequence_gap"]);
  const items = [{ payload: { n: 0 }, sequence: { key: "a" } }];
  assert.deepEqual(await codesOf([app.client.submitExecutions("default", { items }), submit(5)]), [undefined, "sequence_gap"]);
  assert.deepEqual(stored, { a: [1, 2] });
});

test("a strict client also fails a call that is still in its middleware", async () => {
  const { app, call, stored } = await ledger((n) => n === 0 && 422, STRICT);
  const proceed = gate();
  app.use({ enqueue: async ({ submission }, next) => (submission.payload.n === 1 && (await proceed), next()) });
  assert.deepEqual(await codesOf([call(0).finally(() => proceed.open()), call(1)]), ["no", "sequence_gap"]);
  assert.deepEqual(stored, {});
});

test("a flood does not block other keys", async () => {
  const { judge, arrived, proceed } = blocking(1);
  const { call, stored } = await ledger(judge);
  const flood = Promise.all(range(6_000).map((n) => call(n)));
  await arrived;
  await call(-1, "other");
  proceed.open();
  await flood;
  assert.deepEqual(stored, { a: range(6_000), other: [-1] });
});

test("slow or failing middleware does not change the order", async () => {
  const { app, call, stored } = await ledger();
  app.use({
    async enqueue({ submission: { payload } }, next) {
      for (let turns = 5 - payload.n; turns > 0; turns--) await nextTurn();
      if (payload.n === 3) throw new Error("no");
      return next();
    },
  });
  await Promise.allSettled(range(5).map((n) => call(n)));
  assert.deepEqual(stored.a, [0, 1, 2, 4]);
});

test("an aborted call gives up its turn, and the next one has a later write epoch", async () => {
  const { judge, arrived, proceed } = blocking(0);
  const { submit, requests } = await ledger(judge);
  const [sent, waiting] = [new AbortController(), new AbortController()];
  const calls = Promise.allSettled([submit(0, sent.signal), submit(1, waiting.signal), submit(2)]);
  await arrived;
  waiting.abort();
  sent.abort();
  assert.deepEqual((await calls).map(({ status }) => status), ["rejected", "rejected", "fulfilled"]);
  proceed.open();
  assert.deepEqual(requests.map(({ body, headers }) => [body.payload.n, headers["x-write-epoch"].split(".")[1]]), [[0, "0"], [2, "1"]]);
});

test("the timeout includes the wait, and waiting calls count towards maxPendingBytes", async () => {
  const { judge, proceed } = blocking(0);
  const { app, submit, stored } = await ledger(judge, { maxPendingBytes: 1_500 });
  const calls = [submit(0), submit(1)];
  await assert.rejects(submit(2), /maxPendingBytes/);
  const body = { items: [{ sequence: { key: "b" } }, { sequence: { key: "a" } }] };
  await assert.rejects(app.client.call("POST", "/v1/tenants/default/executions:batch", { body }, 10), /waited for earlier ones/);
  proceed.open();
  await Promise.all(calls);
  assert.deepEqual(stored, { a: [0, 1] });
});

test("unsupported combinations are rejected by name", async () => {
  const app = new App();
  const [task, member] = [app.task("plain"), app.task("member", { sequence: "a" })];
  const transaction = { query: () => assert.fail("no SQL may run") };
  mockApp(app);
  for (const [attempt, words] of [
    [() => member.addToOutbox(transaction), /outbox .* sequence/],
    [() => task.addToOutbox(transaction, {}, { uniqueKey: "u", keepLatest: true }), /outbox .* keepLatest/],
    [() => member.schedule("k", { every: "1h" }), /option sequence/],
    [async () => app.periodic("p", { every: "1h", sequence: "a" }, () => {}), /periodic .* sequence/],
    [() => app.createBatch({ onEnd: member.prepare() }), /follow-up .* sequence/],
    [async () => member.enqueue({}, { batch: await app.createBatch() }), /sequence and batch/],
    [() => member.enqueue({}, { uniqueKey: "u" }), /unique .* sequence/],
    [async () => member.enqueue({}, { after: [await task.enqueue()] }), /after .* sequence/],
    [() => member.enqueue({}, { concurrencyKey: "c", keySlots: 2 }), /key_slots .* sequence/],
    [() => member.enqueue({}, { sequenceOnFailure: "skip" }), /on_failure must be one of hold, continue/],
    [() => task.enqueue({}, { maxWait: "1m" }), /maxWait needs keepLatest/],
    [() => task.enqueue({}, { keepLatest: true }), /keepLatest needs uniqueKey/],
  ])
    await assert.rejects(attempt, words);
});

/** A task that records its runs, and fails for the numbers in `failing`. */
function accounts(app, ...numbers) {
  const [ran, failing] = [[], new Set(numbers)];
  const apply = app.task("apply", { sequence: "account:42", maxAttempts: 1 }, ({ n }) => {
    ran.push(n);
    if (failing.has(n)) throw new Error("failed");
    return n;
  });
  return { apply, ran, failing };
}

for (const [action, rest] of [["replayDeadLetters", [1, 2, 3]], ["discardDeadLetters", [2, 3]]]) {
  test(`the fake holds a sequence until ${action}`, async () => {
    const app = new App();
    const [{ apply, ran, failing }, fake] = [accounts(app, 1), mockApp(app)];
    const first = await apply.enqueue({ n: 1 }, { delay: "1h" });
    const [, last, cancelled] = await Promise.all([apply.enqueue({ n: 2 }, { priority: 9 }), apply.enqueue({ n: 3 }), apply.enqueue({ n: 4 })]);
    await cancelled.cancel();
    assert.deepEqual(fake.jobs.map(({ state }) => state), ["ready", "waiting", "waiting", "cancelled"]);
    await assert.rejects(last.result(), /held sequence/);
    await apply.enqueue({ n: 9 }, { sequence: "other" });
    await fake.runAll();
    failing.clear();
    await fake[action]("default", { execution_ids: [first.id] });
    assert.equal(await last.result(), 3);
    assert.deepEqual(ran, [1, 9, ...rest]);
  });
}

test("in the fake, a replay goes to the back of a sequence that continued", async () => {
  const app = new App();
  const [{ apply, ran, failing }, fake] = [accounts(app, 1), mockApp(app)];
  const first = await apply.enqueue({ n: 1 }, { sequenceOnFailure: "continue" });
  await apply.enqueue({ n: 2 });
  await assert.rejects(fake.runAll(), /failed/);
  failing.clear();
  const replay = await fake.replayExecution("default", first.id);
  assert.equal((await fake.replayExecution("default", first.id)).execution_id, replay.execution_id);
  await fake.runAll();
  assert.deepEqual(ran, [1, 2, 1]);
});

const DEBOUNCED = { uniqueKey: "u", delay: "2h", keepLatest: true, maxWait: "1h" };

test("the fake debounces up to the longest wait", async (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: 1_000 });
  const app = new App();
  const [task, fake] = [app.task("t", ({ n }) => n), mockApp(app)];
  for (const n of range(3)) {
    await task.enqueue({ n }, DEBOUNCED);
    if (n === 1) await fake.runAll();
    t.mock.timers.tick(1_000);
  }
  assert.deepEqual(fake.jobs.map(({ state, dueAt }) => [state, +dueAt]), [["cancelled", 3_601_000], ["succeeded", 3_601_000], ["ready", 3_603_000]]);
});

test("a bulk task's maxWait does not apply to enqueue", async (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: 1_000 });
  const app = new App();
  const [task, fake] = [app.bulkTask("t", { maxWait: "2s" }, () => {}), mockApp(app)];
  await task.enqueue({}, { delay: "1m" });
  await task.enqueue({}, { uniqueKey: "v", delay: "2h", keepLatest: true });
  await task.enqueue({}, DEBOUNCED);
  assert.deepEqual(fake.jobs.map(({ dueAt }) => +dueAt), [61_000, 7_201_000, 3_601_000]);
});

test("a server runs a sequence in order, holds it, and debounces", async (t) => {
  const app = new App({ client: new Client({ server: (await startNode(t)).url, timeout: PATIENCE_MS }) });
  const [{ apply, ran, failing }, task] = [accounts(app, 3), app.task("t", { queue: "unserved" })];
  const handles = await Promise.all(range(50).map((n) => apply.enqueue({ n }, { priority: n % 10 })));
  const running = runApp(t, app);
  await until("the sequence is held", async () => (await handles[3].get()).state === "dead_lettered");
  assert.deepEqual(ran, range(4));
  failing.clear();
  await app.client.replayExecution("default", handles[3].id);
  await handles.at(-1).result();
  app.stop();
  await running;
  assert.deepEqual(ran, range(50).toSpliced(3, 0, 3));
  const series = await Promise.all(range(20).map((n) => task.enqueue({ n }, DEBOUNCED)));
  const jobs = await Promise.all(series.map((one) => one.get()));
  assert.deepEqual(jobs.filter(({ state }) => state !== "cancelled").map((job) => [job.payload, job.due_at]), [[{ n: 19 }, jobs[0].due_at]]);
});
