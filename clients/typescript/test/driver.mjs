// The program that clients/tests/test_rules.py runs. Its command is in PUNCTUAL_COMMAND.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { App, Worker } from "punctual";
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
    let warning;
    process.on("warning", ({ message }) => (warning = message));
    for (const { task, text, repeat = 1, options = {} } of command.jobs) {
      const { unique_key: uniqueKey, on_conflict: onConflict, ...others } = options;
      const job = tasks[task].enqueue({ text: text.repeat(repeat) }, { uniqueKey, onConflict, ...others });
      await job.then(({ id }) => print({ id, warning }), printError);
    }
  },
  async result() {
    const job = await tasks.first.enqueue({ text: "x" });
    print({ id: job.id });
    await once(process.stdin, "data");
    process.stdin.destroy();
    await job.result({ timeout: command.timeout_ms }).catch(printError);
  },
  entry_points: () => print({ names: Object.keys(entryPoints) }),
  work: () => entryPoints[command.entry_point](),
};
await commands[command.do]();
