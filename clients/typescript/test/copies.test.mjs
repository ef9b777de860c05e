// The fakes' records can be copied, and print the same in each run. Snapshot tests rely on both.
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";

import { App } from "punctual";
import { mockApp } from "punctual/testing";

async function recorded() {
  const app = new App();
  const double = app.task("double", ({ n }) => 2 * n);
  const fake = mockApp(app);
  const first = await double.enqueue({ n: 1 }, { delay: "1m", uniqueKey: "a", keepLatest: true, maxWait: "2m" });
  const batch = await app.createBatch({ onSuccess: double.prepare({ n: 0 }) });
  await double.enqueue({ n: 2 }, { batch, after: [first] });
  await batch.seal();
  await double.enqueue({ n: 3 }, { sequence: "a" });
  const scheduled = await double.schedule("ann", { cron: "@daily" }, { n: 4 });
  await fake.trigger(double, "ann");
  await fake.runAll();
  // These two come from the clock, as a server's do.
  const execution = { ...(await fake.getExecution("default", first.id)), finished_at: null };
  const ended = { ...(await batch.get()), ended_at: null };
  return [fake.enqueued(double), execution, ended, scheduled, await double.getSchedule("ann")];
}

test("the fake's records are the same at another time, and still tell when a job is due", async (t) => {
  let now = 1_000;
  t.mock.method(Date, "now", () => now);
  const first = await recorded();
  now += 86_400_000;
  const second = await recorded();
  assert.equal(JSON.stringify(second), JSON.stringify(first));
  assert.equal(inspect(second, { depth: null }), inspect(first, { depth: null }));
  assert.deepEqual(second, first);
  assert.equal(+first[0][0].dueAt, 61_000);
});

test("the fake's records can be cloned", async () => {
  const records = await recorded();
  assert.deepEqual(structuredClone(records), records);
});
