import assert from "node:assert/strict";
import { test } from "node:test";
import { App, Client, ResultTimeout, Worker } from "punctual";
import { mockApp } from "punctual/testing";

import { mockServer, problem, range } from "./support/mock.mjs";
import { PATIENCE_MS, startNode } from "./support/processes.mjs";
import { runApp } from "./support/workers.mjs";

test("unknown options are reported once, and known ones never", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  const app = new App({ name: "a", timeout: 5, connection: {} });
  assert.ok(app.client);
  mockApp(app, { inline: true });
  const task = app.task("t", { attempts: 3, queue: "q" }, () => {});
  for (const n of range(2)) await task.enqueue({ n }, { jobId: "a", max_attempts: 2, delay: 5 });
  app.periodic("p", { every: "1h", tz: "UTC" }, () => {});
  await app.createBatch({ onDone: 1 });
  await task.prepare({}, { idempotencyKey: "k" });
  new Worker({ queues: "q", concurrency: 2, client: new Client({ url: "x" }) }, () => {});
  const messages = warn.mock.calls.map((call) => call.arguments[0]);
  assert.deepEqual(
    messages.map((message) => /"(\w+)"/.exec(message)[1]),
    ["connection", "attempts", "jobId", "max_attempts", "tz", "onDone", "idempotencyKey", "url", "concurrency"],
  );
  assert.equal(messages[1], 'the task t ignores the unknown option "attempts"; use maxAttempts');
});

test("a caller's timeout ends a wait long before the client's", { timeout: PATIENCE_MS }, async () => {
  const waits = [() => new Promise(() => {}), () => problem(503, "no_leader")].map(async (respond) => {
    const app = new App({ server: (await mockServer(respond)).url, timeout: 10 * PATIENCE_MS });
    await Promise.all([
      assert.rejects(app.task("t").handle("a").result({ timeout: 1 }), ResultTimeout),
      assert.rejects(app.batch("b").wait({ timeout: 1 }), ResultTimeout),
    ]);
  });
  await Promise.all(waits);
});

test("the outbox rejects a mistake before it runs any SQL", async () => {
  const task = new App().task("t");
  const transaction = { query: () => assert.fail("no SQL") };
  await assert.rejects(task.addToOutbox(transaction, { text: "x".repeat(300_000) }), /the maximum is 262144/);
  await assert.rejects(task.addToOutbox(transaction, {}, { idempotencyKey: "k" }), /sets the idempotency key itself/);
  await assert.rejects(task.addToOutbox({ ...transaction, totalCount: 0 }, {}), /pool\.connect/);
  await assert.rejects(
    new App({ outboxTable: "a; b" }).task("t").addToOutbox(transaction, {}),
    /not a valid table name/,
  );
});

/** Each is enqueued after the earlier ones. */
const SUBMISSIONS = [
  ...[9, 10, -1, 1.5, "1"].map((priority) => ({ priority })),
  ...["a.b", "Mail", "", "x".repeat(129)].flatMap((name) => [{ queue: name }, { id: name }]),
  ...["é".repeat(128), "é".repeat(129), "", "a\nb", ".."].flatMap((key) => [
    { uniqueKey: key },
    { concurrencyKey: key },
  ]),
  ...["1h30m", "PT1.5S", "P1D", "1w", "1.5s", "5", "0", "5 s", "1m1h", "soon", "", "3651d"].map((delay) => ({ delay })),
  ...["2035-01-01T00:00:00+01:00", "2035-01-01", "2035-01-01T00:00:00", "2035-13-01T00:00:00Z"].map((runAt) => ({
    runAt,
  })),
  ...[{ a: 1 }, { "a=b": "" }, { a: "" }, { "": "" }, { a: "x".repeat(256) }].flatMap((labels) => [
    { labels },
    { requires: labels },
  ]),
  ...[32, 33].map((count) => ({ labels: Object.fromEntries(range(count).map((n) => [n, ""])) })),
  ...[
    { attempts: 1 },
    { jitter: 2 },
    { multiplier: 0.5 },
    { max_backoff: "1ms" },
    { max_backoff: "2s" },
    { non_retryable: [""] },
  ].map((retry) => ({ retry })),
  ...[
    { maxAttempts: 0 },
    { timeout: 0 },
    { expiresAfter: "401d" },
    { backoff: "31d" },
    { delay: 1, runAt: new Date(0) },
  ],
  ...[
    { keySlots: 1 },
    { keySlots: 2 },
    { keySlots: 2, concurrencyKey: "k" },
    { runIf: "ended" },
    { after: ["missing"] },
  ],
  ...[
    { after: ["a.b"], runIf: "ended" },
    { after: ["a.b"], uniqueKey: "b", onConflict: "buffer_one" },
    { id: "a.b" },
    { id: "a.b", priority: 1 },
  ],
  ...[undefined, undefined, "reject", "replace", "buffer_one", "ignore"].map((onConflict) => ({
    uniqueKey: "u",
    onConflict,
  })),
  ...[1, 1, 2].map((priority) => ({ idempotencyKey: "i", priority })),
  ...[262_133, 262_134].map((length) => ({ args: { text: "x".repeat(length) } })),
  ...[63, 64].map((depth) => ({ args: { deep: JSON.parse("[".repeat(depth) + "]".repeat(depth)) } })),
  { args: { text: "\ud800" } },
];

test("against a real node", async (t) => {
  const { url: server, client } = await startNode(t);
  const newApps = () => [new App({ server }), new App()].map((app, isFake) => (isFake && mockApp(app), app));

  await t.test("the fake rejects what the server rejects", async () => {
    const tasks = newApps().map((app) => app.task("t", { values: "json" }));
    const outcomes = [[], []];
    for (const { args, ...options } of SUBMISSIONS) {
      for (const i of range(2)) {
        const outcome = await tasks[i].enqueue(args, options).then(
          () => "accepted",
          (error) => `${error.status} ${error.code}`,
        );
        outcomes[i].push(`${JSON.stringify(args ?? options).slice(0, 60)}: ${outcome}`);
      }
    }
    assert.deepEqual(outcomes[1], outcomes[0]);
  });

  await t.test("a unique key of another task is an error, unless the caller chose onConflict", async () => {
    for (const app of newApps()) {
      const [welcome, invoice] = [app.task("welcome"), app.task("invoice")];
      const options = { uniqueKey: "user-42" };
      const { id } = await welcome.enqueue({}, options);
      const [same, other, shared] = await Promise.allSettled([
        welcome.enqueue({}, options),
        invoice.enqueue({}, options),
        invoice.enqueue({}, { ...options, onConflict: "return_existing" }),
      ]);
      assert.deepEqual([same.value.id, shared.value.id, other.reason.code], [id, id, "unique_key_held"]);
      assert.match(other.reason.message, /invoice was not enqueued, .* task welcome .* "user-42"/);
    }
  });

  await t.test("uniqueByArgs ignores the order of keys, but not the task or a value", async () => {
    const app = new App({ server });
    const [one, two] = ["one", "two"].map((name) => app.task(name, { uniqueByArgs: true, values: "typed" }));
    const calls = [
      [one, { a: 1, b: [2] }],
      [one, { b: [2], a: 1 }],
      [one, { a: 1, b: new Set([2]) }],
      [two, { a: 1, b: [2] }],
    ];
    const ids = [];
    for (const [task, args] of calls) ids.push((await task.enqueue(args)).id);
    assert.deepEqual(
      ids.map((id) => ids.indexOf(id)),
      [0, 0, 2, 3],
    );
  });

  await t.test("a job expires, and one that runs if it failed then starts", async (t) => {
    const app = new App({ server });
    const late = await app.task("late", { queue: "unserved", expiresAfter: 1 }).enqueue();
    const cleanup = app.task("cleanup", { queue: "cleanup" }, (_, job) => job.parents[0].state);
    runApp(t, app);
    assert.equal(await (await cleanup.enqueue({}, { after: [late], runIf: "ended" })).result(), "expired");
  });

  await t.test("a keyLimit is in place before the first job runs", async (t) => {
    const app = new App({ server });
    const keyLimit = { max_leased: 2, rate: { count: 1_000, per: "1000ms" } };
    const task = app.task("limited", { queue: "limited", keyLimit, keySlots: 2 }, () =>
      client.getKey("default", "limited"),
    );
    assert.throws(() => app.task("other", { concurrencyKey: "limited", keyLimit: 1 }), /different limits/);
    await assert.rejects(task.enqueue({}, { concurrencyKey: "another" }), /max_leased_per_key/);
    const jobs = await Promise.all(range(3).map(() => task.enqueue()));
    runApp(t, app);
    for (const job of jobs)
      assert.deepEqual(await job.result().then((key) => [key.max_leased, key.leased, key.rate.count]), [2, 2, 1_000]);
  });

  await t.test("a worker keeps the limits of a key that a manifest manages", async (t) => {
    const manifests = [{ kind: "ConcurrencyKey", name: "default/managed", spec: { max_leased: 3 } }];
    const { plan_id, plan_hash } = await client.createPlan({ collection: "keys", manifests });
    await client.applyPlan(plan_id, { plan_hash });
    const app = new App({ server });
    const task = app.task("managed", { queue: "managed", keyLimit: 1 }, () => client.getKey("default", "managed"));
    await assert.rejects(app.syncSchedules(), { code: "managed_by_manifest" });
    runApp(t, app);
    assert.equal((await (await task.enqueue()).result()).max_leased, 3);
  });

  await t.test("non_retryable matches an error class without a name of its own", async (t) => {
    class CardDeclined extends Error {}
    const app = new App({ server });
    const task = app.task("pay", { queue: "pay", retry: { non_retryable: ["CardDeclined"] } }, () =>
      Promise.reject(new CardDeclined("no")),
    );
    runApp(t, app);
    const { execution } = await (await task.enqueue()).result().catch((error) => error);
    assert.equal(execution.attempts.length, 1);
  });

  await t.test("non_retryable takes classes, whatever their names are", async (t) => {
    const minified = () => class a extends Error {};
    const [Declined, Other] = [minified(), minified()];
    const errors = { declined: new Declined(), subclass: new (class extends Declined {})(), other: new Other() };
    const retry = { non_retryable: [Declined, "RangeError"] };
    const app = new App({ server, name: "classes", defaults: { queue: "classes", maxAttempts: 2, backoff: 1 } });
    const task = app.task("pay", { retry }, ({ name }) => Promise.reject(errors[name] ?? new RangeError()));
    const { scheduleId } = app.periodic("bill", { cron: "@yearly", timeZone: "UTC", retry }, () => {});
    await app.syncSchedules();
    assert.deepEqual((await app.client.getSchedule("default", scheduleId)).retry.non_retryable, ["RangeError"]);
    runApp(t, app);
    for (const [name, attempts] of Object.entries({ declined: 1, subclass: 1, named: 1, other: 2 })) {
      const { execution } = await (await task.enqueue({ name }, { retry })).result().catch((error) => error);
      assert.equal(execution.attempts.length, attempts, name);
    }
    await assert.rejects(task.enqueue({}, { retry: { non_retryable: [Other] } }), /where the task pay is defined/);
  });
});
