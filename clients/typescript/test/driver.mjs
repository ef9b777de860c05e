// The program that clients/tests/test_rules.py runs. Its command is in PUNCTUAL_COMMAND.
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { App, NotRetryable, Worker } from "punctual";
import { mockApp } from "punctual/testing";

const command = JSON.parse(process.env.PUNCTUAL_COMMAND);
const print = (line) => console.log(JSON.stringify(line));
const printError = (error) => print({ error: String(error) });
const app = new App({ timeout: command.do === "enqueue" ? command.timeout_ms : undefined });
const tasks = Object.fromEntries(["first", "second"].map((name) => [name, app.task(name, { queue: "rules" })]));

const work = ({ work_ms }, signal) => sleep(work_ms, undefined, { signal });
const entryPoints = {
  app() {
    app.task("conformance", { queue: "conformance" }, (args, job) => work(args, job.signal));
    return app.run({ slots: 1 });
  },
  bulk() {
    app.bulkTask("conformance", { queue: "conformance", maxSize: 1 }, ([{ args, job }]) => [work(args, job.signal)]);
    return app.run({ slots: 1 });
  },
  worker: () => new Worker({ queues: "conformance" }, (job, signal) => work(job.payload, signal)).run(),
};

const commands = {
  async enqueue() {
    if (command.fake) mockApp(app);
    if (command.hooks) app.onEnqueued(({ id }) => print({ hook: "enqueued", id }));
    let warning;
    process.on("warning", ({ message }) => (warning = message));
    for (const { task, text, repeat = 1, options = {} } of command.jobs) {
      const { unique_key: uniqueKey, on_conflict: onConflict, ...others } = options;
      const job = tasks[task].enqueue({ text: text.repeat(repeat) }, { uniqueKey, onConflict, ...others });
      await job.then(({ id }) => print({ id, warning }), printError);
    }
  },
  async enqueue_lines() {
    for await (const text of createInterface(process.stdin)) print({ id: (await tasks.first.enqueue({ text })).id });
  },
  async result() {
    const job = await tasks.first.enqueue({ text: "x" });
    print({ id: job.id });
    await once(process.stdin, "data");
    process.stdin.destroy();
    await job.result({ timeout: command.timeout_ms }).catch(printError);
  },
  serve() {
    const { queue, slots, lease_ms: lease, confirm } = command;
    app.task("probe", { queue }, async ({ act, ms }) => {
      if (ms > 0) await sleep(ms);
      if (act === "kill") process.kill(process.pid, "SIGKILL");
      if (act === "fail") throw new Error("the payload asks for a failure");
      return ms;
    });
    app.onSucceeded((job, result) => print({ hook: "succeeded", id: job.execution_id, result }));
    app.onFailed((job, _, final) => print({ hook: "failed", id: job.execution_id, final }));
    return app.run({ slots, lease, confirm });
  },
  async dependencies() {
    const [fake, ran, handles] = [command.fake && mockApp(app), new Set(), new Map()];
    const step = app.task("step", { queue: command.queue }, ({ name, fails }) => {
      ran.add(name);
      if (fails) throw new NotRetryable("the payload asks for a failure");
    });
    app.use({ enqueue: ({ submission }, next) => ((submission.otherwise = submission.payload.otherwise), next()) });
    const runAll = () =>
      fake.runAll().catch((error) => (error instanceof NotRetryable ? runAll() : Promise.reject(error)));
    for (const isLate of [false, true]) {
      const jobs = command.jobs.filter(({ late }) => late === isLate);
      for (const job of jobs) {
        const after = job.after.map((name) => handles.get(name));
        handles.set(job.name, await step.enqueue(job, { after, runIf: job.run_if }));
      }
      for (const { name, cancel } of jobs) if (cancel) await handles.get(name).cancel();
      if (fake) await runAll();
      else if (!isLate) void app.run();
      if (!fake) await Promise.allSettled(jobs.map(({ name }) => handles.get(name).result()));
    }
    app.drain();
    for (const [name, handle] of handles) print({ name, state: (await handle.get()).state, ran: ran.has(name) });
  },
  entry_points: () => print({ names: Object.keys(entryPoints) }),
  work: () => entryPoints[command.entry_point](),
};
await commands[command.do]();
