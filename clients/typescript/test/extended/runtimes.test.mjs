// The worker under NestJS, Bun and Deno.
import assert from "node:assert/strict";
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { projectWith, start, startNode, until } from "../support/processes.mjs";
import { mockQueue } from "../support/workers.mjs";

const IMPORT = `import { App } from "${new URL("../../dist/index.js", import.meta.url)}";`;

// Blocks the event loop until the test has seen a renewal. Long leases keep the worker's own renewals away.
const BLOCKING = `${IMPORT}
import { existsSync } from "node:fs";
const app = new App();
app.task("k", () => {
  while (!existsSync("renewed")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
});
await app.run({ lease: 2000, slots: 50, syncSchedules: false });`;

const NEST = `${IMPORT}
import "reflect-metadata";
import { Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
const app = new App();
const task = app.task("k", async (_, job) => {
  let signals = 0;
  const echo = new Promise((resolve) => process.on("SIGTERM", () => ++signals === 2 && resolve()));
  process.kill(process.pid);
  await echo;
  console.log("aborted:", job.signal.aborted);
});
class Main { onApplicationBootstrap() { void app.run(); } }
Module({})(Main);
(await NestFactory.createApplicationContext(Main, { logger: false })).enableShutdownHooks();
setInterval(() => {}, 1000); // like an open connection
await task.enqueue();`;

test("one SIGTERM drains and ends a NestJS application", async (t) => {
  const [cwd, { url }] = [projectWith("@nestjs/core@12"), await startNode(t)];
  const child = start(t, process.execPath, ["--input-type=module", "-e", NEST], { PUNCTUAL_SERVER: url }, cwd);
  await until("it has exited", () => child.exitCode !== null || child.signalCode);
  assert.equal(await child.exited, 0, child.output);
  assert.match(child.output, /aborted: false/);
});

const RUNTIMES = [
  ["bun@1", "@oven", "bin/bun", []],
  ["deno@2", "@deno", "deno", ["run", "--allow-all"]],
];
for (const [name, scope, file, args] of RUNTIMES) {
  test(`on ${name}, leases are renewed while a job blocks, and SIGTERM drains`, async (t) => {
    const cwd = projectWith(name);
    const folder = join(cwd, "node_modules", scope);
    const program = readdirSync(folder)
      .sort()
      .map((build) => join(folder, build, file))
      .find(existsSync);
    const queue = await mockQueue(50, { lease: { kind: "k" } });
    writeFileSync(join(cwd, "main.mjs"), BLOCKING);
    const env = { PUNCTUAL_SERVER: queue.url, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
    const child = start(t, program, [...args, "main.mjs"], env, cwd);
    await until("the leases are renewed", () => queue.renewed.length > 0 || child.output);
    writeFileSync(join(cwd, "renewed"), "");
    await until("all are reported", () => queue.reports.length === 50 || child.output);
    child.kill("SIGTERM");
    assert.deepEqual([await child.exited, child.output], [0, ""]);
  });
}
