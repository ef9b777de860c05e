// The worker that tests start: works for as long as the payload says, as `punctual worker test --help` asks for.
// PUNCTUAL_JOURNAL names a file that gets a line when a job begins and when it ends.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { GiveBack, Worker } from "punctual";

const { PUNCTUAL_JOURNAL: journal, PUNCTUAL_QUEUE, PUNCTUAL_SLOTS, PUNCTUAL_LEASE } = process.env;
const options = {
  queues: PUNCTUAL_QUEUE ?? "conformance",
  slots: Number(PUNCTUAL_SLOTS ?? 1),
  lease: Number(PUNCTUAL_LEASE ?? 30) * 1000,
};
const worker = new Worker(options, async (job, signal) => {
  const note = (what) => journal && appendFileSync(journal, `${what} ${job.execution_id} ${job.attempt} ${worker.id}\n`);
  note("begin");
  job.setProgress("working");
  if ("progress" in job.payload) job.setProgress(job.payload.progress);
  if (job.payload.block) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, job.payload.work_ms);
  else await sleep(job.payload.work_ms, undefined, { signal }).catch(() => {});
  note(signal.aborted ? "stop" : "end");
  signal.throwIfAborted();
  if (job.payload.give_back) throw new GiveBack();
  if (job.payload.fail) throw new Error("as the payload wants it");
  return { worked_ms: job.payload.work_ms };
});
await worker.run();
