// Load for the peers' servers: `server_drivers.mjs WORKLOAD COUNT SECONDS PORT`. See server_cost.py.
// It repeats passes of COUNT jobs. Before and after the measured part of each, it prints its CPU time (µs) and the time (ms).
const PATIENCE_MS = 600_000;
const IN_FLIGHT = 64;
const SLOTS = 16;
const BATCH = 500;
const payload = { text: "x".repeat(89) }; // 100 bytes of JSON

const [workload, ...numbers] = process.argv.slice(2);
const [count, seconds, port] = numbers.map(Number);
let measuredMs = 0;

function mark() {
  const { user, system } = process.cpuUsage();
  const now = performance.now();
  process.stdout.write(`${user + system} ${now}\n`);
  return now;
}

async function measured(work) {
  const start = mark();
  await work();
  measuredMs += mark() - start;
}

async function submitAll(submit) {
  let next = 0;
  const loop = async () => {
    while (next < count) await submit(next++);
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, loop));
}

/** Resolves when `emitter` has emitted `event` once for each job. */
function allEmitted(emitter, event) {
  let left = count;
  return new Promise((done) => emitter.on(event, () => --left === 0 && done()));
}

async function bullmq() {
  const { Queue, Worker } = await import("bullmq");
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("bench", { connection });
  await queue.waitUntilReady();
  return {
    submit: () => submitAll(() => queue.add("noop", payload)),
    async work() {
      const worker = new Worker("bench", async () => {}, { connection, concurrency: SLOTS });
      await allEmitted(worker, "completed");
      await worker.close();
    },
  };
}

async function graphileWorker() {
  const { Logger, makeWorkerUtils, run } = await import("graphile-worker");
  const options = { connectionString: `postgres://postgres@127.0.0.1:${port}/postgres`, logger: new Logger(() => () => {}) };
  const utils = await makeWorkerUtils(options);
  await utils.migrate();
  // The batching that its performance guide recommends. It finds due jobs by polling, by default every two seconds.
  const worker = { concurrentJobs: SLOTS, localQueue: { size: BATCH }, completeJobBatchDelay: 0, failJobBatchDelay: 0, pollInterval: 50 };
  return {
    async submit() {
      for (let added = 0; added < count; added += BATCH) {
        await utils.addJobs(Array.from({ length: Math.min(BATCH, count - added) }, () => ({ identifier: "noop", payload })));
      }
      // Without statistics, PostgreSQL would plan for an empty table.
      await utils.withPgClient((client) => client.query("vacuum analyze"));
    },
    async work() {
      const runner = await run({ ...options, taskList: { noop() {} }, noHandleSignals: true, preset: { worker } });
      await allEmitted(runner.events, "job:complete");
      // Waits for the last batch of completions.
      await runner.stop();
    },
  };
}

setTimeout(() => {
  throw new Error(`${workload} did not end within ${PATIENCE_MS} ms`);
}, PATIENCE_MS);
const queue = await (workload.startsWith("bullmq") ? bullmq() : graphileWorker());
do {
  if (workload.endsWith("run")) await queue.submit();
  await measured(workload.endsWith("run") ? queue.work : queue.submit);
} while (measuredMs < seconds * 1_000);
process.stdout.write("", () => process.exit());
