import assert from "node:assert/strict";
import { test } from "node:test";
import { App, InvalidArguments, JobFailed, NotRetryable, ResultTimeout } from "punctual";
import { FakeClient, makeJob, mockApp } from "punctual/testing";
import { z } from "zod";

import { mockServer, range } from "./support/mock.mjs";
import { startNode, until } from "./support/processes.mjs";
import { runApp as run } from "./support/workers.mjs";

test("a schema validates at enqueue, and restores dates and bigints for the handler", async () => {
  const app = new App();
  const fake = mockApp(app);
  const schema = z.object({
    at: z.date(),
    ids: z.array(z.bigint()),
    text: z.string(),
    n: z.number().max(5).default(1),
  });
  const task = app.task("t", { schema }, (args) => void (received = args));
  let received;
  const args = { at: new Date(0), ids: [1n, 2n ** 63n - 1n], text: "1970-01-01T00:00:00Z" };

  await assert.rejects(task.enqueue({ ...args, n: 6 }), {
    name: "InvalidArguments",
    message: /^invalid arguments for task t: n: Too big[^;]*$/,
  });
  await task.enqueue(args);
  await fake.runAll();
  assert.deepEqual(received, { ...args, n: 1 });
  await assert.rejects(
    app.execute(makeJob({ kind: "t" })),
    (error) => error instanceof InvalidArguments && error instanceof NotRetryable,
  );
});

test("a validator may be asynchronous and may give paths as segments", async () => {
  const validate = async (value) =>
    value.at instanceof Date ? { value } : { issues: [{ message: "not a date", path: [{ key: "at" }] }] };
  const app = new App();
  mockApp(app);
  const task = app.task("t", { schema: { "~standard": { version: 1, vendor: "test", validate } } }, ({ at }) =>
    at.getTime(),
  );
  assert.equal(await (await task.enqueue({ at: new Date(7) })).result(), 7);
  await assert.rejects(task.enqueue({ at: "soon" }), /at: not a date/);
});

test("mistakes in definitions and options are named", async () => {
  const app = new App({ client: new FakeClient() });
  const task = app.task("t");
  assert.throws(() => app.task("t"), /already defined/);
  assert.throws(() => app.task("send mail"), /invalid task name/);
  assert.throws(() => app.periodic("p", {}, () => {}), /needs cron, every, rule or after/);
  await assert.rejects(task.enqueue([1]), /must be an object/);
  await assert.rejects(task.enqueue({}, { delay: NaN }), /delay must be a finite number/);
  await assert.rejects(task.enqueue({}, { runAt: new Date("soon") }), /invalid Date/);
  await assert.rejects(app.run(), /no task with a handler/);
});

test("middleware wraps enqueues and runs, the first one outermost", async () => {
  const app = new App();
  const fake = mockApp(app);
  const events = [];
  for (const name of ["a", "b"]) {
    app.use({ enqueue: (enqueueing, next) => ((enqueueing.submission.queue += name), next()) });
    app.use({ run: (_, next) => (events.push(`${name} before`), next().finally(() => events.push(`${name} after`))) });
  }
  await app.task("t", { queue: "q" }, (_, job) => assert.fail(job.queue)).enqueue();
  await assert.rejects(fake.runAll(), /qab/);
  assert.deepEqual(events, ["a before", "b before", "b after", "a after"]);
});

test("the fake client records, runs, deduplicates and cancels jobs", async () => {
  const app = new App();
  const fake = mockApp(app);
  const child = app.task("child", ({ n }) => n * 2);
  const parent = app.task("parent", async () => void (await child.enqueue({ n: 21 }, { delay: "1h" })));
  const first = await parent.enqueue(undefined, { uniqueKey: "k" });
  assert.equal((await parent.enqueue(undefined, { uniqueKey: "k" })).id, first.id);
  const unwanted = await child.enqueue({ n: 0 });
  await unwanted.cancel();
  await fake.runAll();

  assert.deepEqual(
    fake.enqueued(child).map((job) => [job.args.n, job.state, job.result]),
    [
      [0, "cancelled", undefined],
      [21, "succeeded", 42],
    ],
  );
  await assert.rejects(unwanted.result(), JobFailed);
  await assert.rejects(fake.getCluster(), /does not support GET \/v1\/cluster/);
});

test("an inline fake runs each job at enqueue, and a result that was not stored throws", async () => {
  const app = new App();
  const fake = mockApp(app, { inline: true });
  const task = app.task("t", ({ size }) => "x".repeat(size));
  await task.enqueue({ size: 2 });
  assert.equal(fake.jobs[0].result, "xx");
  await assert.rejects(task.enqueue({ size: -1 }), RangeError);
  const large = await task.enqueue({ size: 70_000 });
  await assert.rejects(large.result(), { name: "ResultUnavailable", message: /70002 bytes/ });
});

test("the options of enqueue add to the task's, and middleware cannot change the task's", async () => {
  const app = new App().use({ enqueue: ({ submission }, next) => ((submission.labels.n += "+"), next()) });
  const fake = mockApp(app);
  const task = app.task("t", { requires: { gpu: "yes" }, labels: { n: "1" }, maxAttempts: 5 });
  await task.enqueue();
  await task.enqueue({}, { requires: { zone: "a" }, retry: { max_attempts: 2 } });
  const { requires, labels, retry } = fake.jobs[1].submission;
  assert.deepEqual([requires, labels, retry], [{ gpu: "yes", zone: "a" }, { n: "1+" }, { max_attempts: 2 }]);
});

test("a schedule that another service acknowledges is an error", async () => {
  const { url } = await mockServer(() => ({ body: { ok: true } }));
  await assert.rejects(new App({ server: url }).client.putSchedule("default", "s", {}), { code: "not_punctual" });
});

test("shutdown hooks run in reverse order, also after a failed startup", async () => {
  const app = new App({ client: new FakeClient() });
  const events = [];
  app.task("t", () => {});
  app.onStartup(() => events.push("connect")).onStartup(() => Promise.reject(new Error("no database")));
  app.onShutdown(() => events.push("first")).onShutdown(() => events.push("second"));
  await assert.rejects(app.run(), /no database/);
  assert.deepEqual(events, ["connect", "second", "first"]);
});

test("against a real node", async (t) => {
  const { url: server, client } = await startNode(t);

  await t.test("a task is a kind with its arguments as payload, and its options reach the server", async () => {
    const task = new App({ server }).task("send_mail", {
      queue: "mail",
      maxAttempts: 3,
      backoff: 1_500,
      timeout: "1m",
      labels: { a: "1" },
    });
    const options = {
      runAt: new Date("2035-01-01T00:00:00Z"),
      uniqueKey: "u",
      priority: 7,
      labels: { b: "2" },
      queue: undefined,
    };
    const job = await task.enqueue({ to: "ann" }, options);
    const { kind, payload, queue, retry, timeouts, labels, priority, due_at } = await job.get();
    assert.deepEqual(
      [kind, payload, queue, retry.max_attempts, retry.initial_backoff, timeouts.attempt, labels, priority, due_at],
      ["send_mail", { to: "ann" }, "mail", 3, "1s500ms", "1m", { a: "1", b: "2" }, 7, "2035-01-01T00:00:00.000Z"],
    );
    assert.equal((await task.enqueue({ to: "bob" }, { uniqueKey: "u" })).id, job.id);
    assert.deepEqual((await (await task.enqueue({}, { after: [job], delay: 300_000 })).get()).after, [job.id]);

    await assert.rejects(job.result({ timeout: 20 }), ResultTimeout);
    await assert.rejects(job.result({ signal: AbortSignal.timeout(20) }), { name: "TimeoutError" });
    await task.handle(job.id).cancel();
    await assert.rejects(job.result(), /ended as cancelled/);
  });

  await t.test("a running app returns results and failures to handles, between its hooks", async (t) => {
    const app = new App({ server });
    const events = [];
    const add = app.task("add", { queue: "a" }, ({ x }, job) => (events.push("job"), job.signal.aborted ? NaN : x + 1));
    const fail = app.task("fail", { queue: "b" }, () =>
      Promise.reject(new NotRetryable("no card", { cause: new Error("declined") })),
    );
    const foreign = await app.task("runs_elsewhere", { queue: "a" }).enqueue();
    const jobs = await Promise.all(range(3).map((x) => add.enqueue({ x })));
    app.onStartup(async () => events.push("startup")).onShutdown(() => events.push("shutdown"));
    const done = run(t, app);

    assert.deepEqual(await Promise.all(jobs.map((job) => job.result())), [1, 2, 3]);
    const failure = await (await fail.enqueue()).result().catch((error) => error);
    assert.match(failure.message, /dead_lettered: NotRetryable: no card/);
    assert.match(failure.error.details.stack, /Caused by: Error: declined/);
    app.drain();
    await done;
    assert.deepEqual(events, ["startup", "job", "job", "job", "shutdown"]);
    assert.equal((await foreign.get()).state, "ready");
  });

  const version = (name, schedules, options = {}) => {
    const app = new App({ server, name, ...options });
    for (const [task, cron] of Object.entries(schedules)) app.periodic(task, cron, () => {});
    return app;
  };
  const cronOf = async (id) => (await client.getSchedule("default", id)).rule.cron;

  await t.test("a periodic task gets a schedule and runs", async (t) => {
    const app = new App({ server });
    let fired;
    app.periodic("Reports:Tick", { every: 1_000, queue: "tick" }, (job) => void (fired = job));
    run(t, app);
    assert.equal((await until("it fires", () => fired)).schedule_id, "app.reports.tick");
  });

  await t.test("a definition after the worker's start is warned about", async (t) => {
    const [app, warnings] = [new App({ server, name: "late" }), []];
    app.task("early", () => {});
    const running = run(t, app, { log: { ...console, warn: (text) => warnings.push(text) } });
    app.task("only_enqueued");
    app.task("plain", () => {});
    app.periodic("digest", "@yearly", () => {});
    app.bulkTask("bulk", {}, () => {});
    app.drain();
    await running;
    app.task("afterwards", () => {});
    assert.deepEqual(
      warnings.map((text) => /the task (\w+) was defined after/.exec(text)?.[1]),
      ["plain", "digest", "bulk"],
    );
  });

  await t.test("many replicas create and update a schedule once, and keep its pause", async () => {
    const changes = async (cron) => {
      const results = await Promise.all(range(8).map(() => version("many", { report: cron }).syncSchedules()));
      return results.map((result) => result["many.report"]).filter((outcome) => outcome !== "unchanged");
    };
    assert.deepEqual(await changes("0 9 * * *"), ["created"]);
    await client.pauseSchedule("default", "many.report", { reason: "incident" });
    assert.deepEqual(await changes("0 10 * * *"), ["updated"]);
    const { generation, status, rule } = await client.getSchedule("default", "many.report");
    assert.deepEqual([generation, status.state, rule.cron], [2, "paused", "0 10 * * *"]);
  });

  await t.test("an old replica does not undo a deploy, but a rollback takes effect after the window", async (t) => {
    const release = (hour, options) => version("deploy", { digest: `0 ${hour} * * *` }, options);
    for (const hour of [1, 2, 3]) await release(hour).syncSchedules();
    for (const hour of [1, 2]) assert.deepEqual(await release(hour).syncSchedules(), { "deploy.digest": "deferred" });
    assert.deepEqual(await release(2).syncSchedules({ force: true }), { "deploy.digest": "updated" });
    run(t, release(1, { rolloutWindow: 1_000 }));
    await until("the rollback is applied", async () => (await cronOf("deploy.digest")) === "0 1 * * *");
  });

  await t.test("a schedule that left the code is deleted only on request, and only by its own app", async () => {
    await version("tidy", { kept: "@daily", gone: "@daily" }).syncSchedules();
    await client.putSchedule("default", "tidy.manual", { rule: { cron: "@daily" } });
    const app = version("tidy", { kept: "@daily" });
    assert.deepEqual(await app.syncSchedules(), { "tidy.kept": "unchanged" });
    assert.deepEqual(await app.syncSchedules({ prune: true }), { "tidy.kept": "unchanged", "tidy.gone": "deleted" });
    await assert.rejects(cronOf("tidy.gone"), { status: 404 });
    await assert.rejects(new App({ server }).syncSchedules({ prune: true }), /needs a named app/);
  });

  await t.test("a worker warns of a renamed periodic task, and pruning can cancel its jobs", async (t) => {
    await version("rename", { old: "@yearly" }).syncSchedules();
    await client.triggerSchedule("default", "rename.old", {});
    const [app, warnings] = [version("rename", { new: "@yearly" }), []];
    run(t, app, { log: { ...console, warn: (text) => warnings.push(text) } });
    await until("it warns", () => warnings.some((text) => /rename\.old still exists, with 1 unfinished/.test(text)));
    await app.syncSchedules({ prune: true, cancel: true });
    const stateOfJob = async () =>
      (await client.listExecutions("default", { kind: "old", state: "cancelled" })).items[0];
    await until("its job is cancelled", stateOfJob);
  });

  for (const [name, keepsLabels, cron] of [
    ["same", true, "0 9 1 1 *"],
    ["changed", true, "0 10 1 1 *"],
    ["unlabelled", false, "0 9 1 1 *"],
  ]) {
    await t.test(`a worker warns of a schedule that a manifest manages (${name})`, async (t) => {
      await version(name, { report: "0 9 1 1 *" }).syncSchedules();
      const { kind, rule, labels } = await client.getSchedule("default", `${name}.report`);
      const spec = { kind, rule, ...(keepsLabels && { labels }) };
      const manifests = [{ kind: "Schedule", name: `default/${name}.report`, spec }];
      const { plan_id, plan_hash } = await client.createPlan({ collection: name, manifests, adopt: true });
      await until("it is applied", async () => (await client.applyPlan(plan_id, { plan_hash })).status === "succeeded");
      const [app, warnings] = [version(name, { report: cron, other: "@yearly" }), []];
      const mail = app.task(`${name}_mail`, () => 7);
      await assert.rejects(app.syncSchedules(), { code: "managed_by_manifest", message: /except \w+\.report$/ });
      await client.deleteSchedule("default", `${name}.other`);
      const running = run(t, app, { log: { ...console, warn: (text) => warnings.push(text) } });
      await Promise.race([running, until("the other is synced", () => cronOf(`${name}.other`).catch(() => false))]);
      await until("it warns", () => /\.report: a manifest manages it/.test(warnings.join()));
      assert.equal(await (await mail.enqueue()).result(), 7);
    });
  }

  await t.test("run throws for an invalid rule and for a schedule that the app did not create", async (t) => {
    await client.putSchedule("default", "x.manual", { rule: { cron: "@daily" } });
    await assert.rejects(run(t, version("x", { manual: "@hourly" })), /x.manual was not created by this app/);
    await assert.rejects(run(t, version("x", { wrong: "61 * * * *" })), /schedule x.wrong: .*rule\/cron/);
  });
});
