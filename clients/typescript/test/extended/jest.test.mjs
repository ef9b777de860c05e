import assert from "node:assert/strict";
import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { projectWith, start, startNode } from "../support/processes.mjs";

const SUITE = `
const { App } = require("punctual");
const { mockApp } = require("punctual/testing");
const args = { ids: new Set([1n]), at: new Date(0), bytes: Buffer.from("a") };

test("the fake", async () => {
  const app = new App();
  mockApp(app);
  expect(await (await app.task("echo", (given) => given).enqueue(args)).result()).toStrictEqual(args);
});

test("fake timers", async () => {
  jest.useFakeTimers();
  try {
    expect((await new App().task("t").prepare({ at: new Date(0) })).payload).toEqual({ at: "1970-01-01T00:00:00.000Z" });
  } finally {
    jest.useRealTimers();
  }
});

test("a worker", async () => {
  const app = new App();
  const echo = app.task("echo", (given) => given);
  const jobs = await Promise.all([echo.enqueue(args), echo.enqueue(structuredClone({ list: [1] }))]);
  const worker = app.run();
  expect(await Promise.all(jobs.map((job) => job.result()))).toEqual([args, { list: [1] }]);
  app.drain();
  await worker;
}, 180_000);
`;

test("Jest loads the package with its default settings", async (t) => {
  const project = projectWith("jest@30.5.2");
  // A copy, because Jest transforms a linked package, and so would accept an ES module.
  for (const name of ["package.json", "dist"])
    cpSync(new URL(`../../${name}`, import.meta.url), join(project, "node_modules/punctual", name), {
      recursive: true,
    });
  writeFileSync(join(project, "app.test.js"), SUITE);
  const env = { PUNCTUAL_SERVER: (await startNode(t)).url };
  const jest = start(
    t,
    process.execPath,
    ["node_modules/jest/bin/jest.js", `--cacheDirectory=${project}/cache`],
    env,
    project,
  );
  assert.equal(await jest.exited, 0, jest.output);
  assert.match(jest.output, /3 passed/);
});
