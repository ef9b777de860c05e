// The TypeScript library's application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol.
import { appendFileSync, existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { App, Client } from "punctual";

// With more arguments, it makes one request for src/chaos/reorder.
if (process.argv.length > 3) {
  const [method, path, body, ifNoneMatch] = process.argv.slice(2);
  const parts = { body: JSON.parse(body) ?? undefined, headers: { "if-none-match": ifNoneMatch } };
  const client = new Client();
  const { ABANDONED_METHOD, ABANDONED_BODY } = process.env;
  if (ABANDONED_METHOD) {
    const caller = new AbortController();
    process.stdin.on("end", () => caller.abort()).resume();
    const abandoned = { body: JSON.parse(ABANDONED_BODY) ?? undefined, signal: caller.signal };
    await client.call(ABANDONED_METHOD, path, abandoned).catch(() => {});
  }
  await client.call(method, path, parts).then(
    () => console.log("ok"),
    (error) => console.log(error.status ?? error.message),
  );
  process.exit();
}

const sequenceOf = (id) => /^(.*)\./.exec(id)?.[1];

const app = new App();
const work = app.task("work", { queue: process.argv[2] }, async ({ id }, job) => {
  console.log("started", id, job.execution_id);
  while (existsSync(id)) await sleep(100, undefined, { signal: job.signal });
  if (sequenceOf(id)) appendFileSync(sequenceOf(id), `${id} ${job.execution_id} ${job.fencing_token}\n`);
  console.log("finished", id, job.execution_id);
});

function submit(id) {
  const options = id.startsWith("timed") ? { timeout: "10s" } : {};
  if (sequenceOf(id)) options.sequence = sequenceOf(id);
  work.enqueue({ id }, options).then(
    (job) => console.log("accepted", id, job.id),
    (error) => console.log("failed", id, error.message),
  );
}

createInterface({ input: process.stdin }).on("line", (line) => line.split(" ").forEach(submit));
await app.run();
