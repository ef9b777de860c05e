// An application's ordinary calls. scripts/checks/next-server runs them against a server with unknown fields.
import assert from "node:assert/strict";

import { App, Client, JobFailed, NotRetryable, pages, Refused } from "punctual";

const client = new Client({ timeout: 120_000 });
const app = new App({ name: "typescript", client, defaults: { queue: "typescript" } });
const double = app.task("twice", { concurrencyKey: "typescript", keyLimit: 2 }, ({ n }, job) => {
  job.log("working");
  job.setProgress({ page: 1 });
  if (n < 0) throw new NotRetryable("negative");
  return 2 * n;
});
const follow = app.task("follow", (_, job) => double.parentResult(job));
app.periodic("weekly", "0 9 * * MON", () => {});
const running = app.run();

const first = await double.enqueue({ n: 21 });
assert.equal(await first.result(), 42);
assert.equal(await (await follow.enqueue({}, { after: [first] })).result(), 42);
await assert.rejects((await double.enqueue({ n: -1 })).result(), JobFailed);
await assert.rejects(double.handle("missing").cancel(), Refused);
const later = await double.enqueue({ n: 1 }, { delay: "1h", uniqueKey: "typescript" });
await later.cancel();
assert.equal((await client.getExecution("default", later.id)).state, "cancelled");

const batch = await app.createBatch({ onSuccess: double.prepare({ n: 0 }) });
await Promise.all([1, 2].map((n) => double.enqueue({ n }, { batch })));
await batch.seal();
assert.equal((await batch.wait()).state, "succeeded");
const inOrder = await Promise.all([1, 2, 3].map((n) => double.enqueue({ n }, { sequence: "typescript" })));
assert.deepEqual(await Promise.all(inOrder.map((job) => job.result())), [2, 4, 6]);
const listed = [];
for await (const job of pages((query) => client.listExecutions("default", { ...query, page_size: 3 })))
  listed.push(job.execution_id);
assert.ok(listed.includes(first.id));

assert.deepEqual(Object.values(await app.syncSchedules()), ["unchanged"]);
const cron = "0 8 * * MON";
assert.equal((await double.schedule("user", { cron }, { n: 1 })).outcome, "created");
assert.equal((await double.scheduleMany([{ key: "user", cron, args: { n: 1 } }])).unchanged, 1);
assert.equal((await double.pauseSchedule("user")).state, "paused");
assert.equal((await double.resumeSchedule("user")).state, "active");
assert.equal((await double.listSchedules().next()).value.key, "user");
assert.ok(await double.unschedule("user"));
await client.putSchedule("default", "typescript", { rule: { cron } });
const read = await client.getSchedule("default", "typescript");
assert.equal((await client.putSchedule("default", "typescript", { ...read, priority: 7 })).priority, 7);

app.drain();
await running;
