// A rolling deploy from release 0.2.0, with that release's own code.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { App } from "punctual";
import { z } from "zod";

import { startNode, temporaryDirectory } from "../support/processes.mjs";
import { runApp } from "../support/workers.mjs";

const library = fileURLToPath(new URL("../..", import.meta.url));
const archive = spawnSync("git", ["archive", "deb716f9", "src", "package.json", "tsconfig.json"], {
  cwd: library,
  maxBuffer: 1 << 26,
});

function released() {
  const cwd = temporaryDirectory();
  execFileSync("tar", ["-x"], { cwd, input: archive.stdout });
  symlinkSync(join(library, "node_modules"), join(cwd, "node_modules"));
  execFileSync(process.execPath, ["node_modules/typescript/bin/tsc", "--noCheck", "--declaration", "false"], { cwd });
  return import(join(cwd, "dist/index.js"));
}

const at = new Date(0);
const dated = z.object({ at: z.date(), id: z.bigint() });
/** The schema, the arguments, and whether release 0.2.0 can read them. */
const CASES = [
  [undefined, { text: "a", id: 2n ** 63n - 1n, $value: 1 }, true],
  [dated, { at, id: 1n }, true],
  [undefined, { size: 1798430000123 * 1e6 }, true],
  [undefined, { at }, false],
  [undefined, { id: 1n }, false],
  [undefined, { ids: new Set([1]), price: NaN, bytes: Buffer.from("a") }, false],
  [z.object({ when: z.union([z.object({ at: z.date() }), z.object({ days: z.number() })]) }), { when: { at } }, false],
  [z.object({ either: z.union([z.string(), z.date()]) }), { either: at }, false],
];

test(
  "releases 0.2.0 and this one share a queue",
  { skip: archive.status !== 0 && "the checkout lacks that release" },
  async (t) => {
    const [{ url: server }, old] = await Promise.all([startNode(t), released()]);
    const received = [];
    const define = (app, version) =>
      CASES.map(([schema], i) => app.task(`case-${i}`, { schema }, (args) => ((received[i] = [version, args]), args)));
    const [oldApp, newApp] = [new old.App({ server }), new App({ server })];
    const [oldTasks, newTasks] = [define(oldApp, "old"), define(newApp, "new")];

    const jobs = await Promise.all(CASES.map(([, args], i) => newTasks[i].enqueue(args)));
    const oldWorker = runApp(t, oldApp);
    await Promise.all(jobs.filter((_, i) => CASES[i][2]).map((job) => job.result()));
    // A later job shows that the old worker has passed over the others.
    await (await newTasks[0].enqueue(CASES[0][1])).result();
    oldApp.drain();
    await oldWorker;
    runApp(t, newApp);
    await Promise.all(jobs.map((job) => job.result()));
    assert.deepEqual(
      received,
      CASES.map(([, args, isOld]) => [isOld ? "old" : "new", args]),
    );

    for (const i of [0, 1]) {
      await (await oldTasks[i].enqueue(CASES[i][1])).result();
      assert.deepEqual(received[i], ["new", CASES[i][1]]);
    }
    // An old producer reads a result as it did before, or throws.
    assert.deepEqual(await oldTasks[3].handle(jobs[3].id).result(), { at: at.toISOString() });
    await assert.rejects(oldTasks[5].handle(jobs[5].id).result(), old.ResultUnavailable);
  },
);
