// A process that exits while jobs run names them.
import assert from "node:assert/strict";
import { test } from "node:test";

import { start } from "./support/processes.mjs";
import { mockQueue } from "./support/workers.mjs";

async function outputOf(t, jobs, handler) {
  const program = `import { App } from "${new URL("../dist/index.js", import.meta.url)}";
const app = new App();
let started = 0;
app.task("k", ${handler});
await app.run({ slots: 30, syncSchedules: false });
process.exit(0);`;
  const { url } = await mockQueue(jobs, { lease: { kind: "k" } });
  const child = start(t, process.execPath, ["--input-type=module", "-e", program], { PUNCTUAL_SERVER: url });
  assert.equal(await child.exited, 0, child.output);
  return child.output;
}

test("an exit while jobs run names them and the remedy", async (t) => {
  const output = await outputOf(t, 23, "() => new Promise(() => ++started === 23 && process.exit(0))");
  assert.match(output, /attempt: k job-0, k job-1, .* k job-19, and 3 more; call drain\(\).*NEXT_MANUAL_SIG_HANDLE/);
});

test("an exit after a drain prints nothing", async (t) => {
  assert.equal(await outputOf(t, 1, "() => app.drain()"), "");
});
