// Load for the peers' servers: `server_drivers.mjs WORKLOAD COUNT PORT...`. See server_cost.py.
// It prints "start" when the measured part begins, and a JSON object when that ends.
import { once } from "node:events";
import { connect } from "node:http2";

const IN_FLIGHT = 64;
const SLOTS = 16;
const BATCH = 500;
const payload = { text: "x".repeat(89) }; // 100 bytes of JSON

const [workload, ...numbers] = process.argv.slice(2);
const [count, ...ports] = numbers.map(Number);
const start = () => process.stdout.write("start\n");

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
  const connection = { host: "127.0.0.1", port: ports[0] };
  const queue = new Queue("bench", { connection });
  await queue.waitUntilReady();
  return {
    submit: () => submitAll(() => queue.add("noop", payload)),
    work: () => allEmitted(new Worker("bench", async () => {}, { connection, concurrency: SLOTS }), "completed"),
  };
}

/** Runs all jobs, due at `runAt` or at once, and returns the lateness of each in milliseconds. */
async function graphileWorker(runAt) {
  const { Logger, makeWorkerUtils, run } = await import("graphile-worker");
  const options = { connectionString: `postgres://postgres@127.0.0.1:${ports[0]}/postgres`, logger: new Logger(() => () => {}) };
  const utils = await makeWorkerUtils(options);
  await utils.migrate();
  for (let added = 0; added < count; added += BATCH) {
    await utils.addJobs(Array.from({ length: Math.min(BATCH, count - added) }, () => ({ identifier: "noop", payload, runAt })));
  }
  // Without statistics, PostgreSQL would plan for an empty table.
  await utils.withPgClient((client) => client.query("vacuum analyze"));

  const lateness = [];
  const taskList = { noop: (_, { job }) => void lateness.push(Date.now() - job.run_at) };
  // The batching that its performance guide recommends. It finds due jobs by polling, by default every two seconds.
  const worker = { concurrentJobs: SLOTS, localQueue: { size: BATCH }, completeJobBatchDelay: 0, failJobBatchDelay: 0, pollInterval: 50 };
  start();
  const runner = await run({ ...options, taskList, noHandleSignals: true, preset: { worker } });
  if (runAt && Date.now() > runAt) throw new Error("loading took too long for this burst");
  await allEmitted(runner.events, "job:complete");
  // Waits for the last batch of completions.
  await runner.stop();
  return lateness;
}

/** etcd's KV.Put over gRPC. Encoded here to keep the client lean, because it shares the cores with the servers. */
async function etcdPut(session, key, value) {
  // Protobuf fields 1 and 2, each shorter than 128 bytes.
  const message = Buffer.from([0x0a, key.length, ...key, 0x12, value.length, ...value]);
  const request = session.request({ ":method": "POST", ":path": "/etcdserverpb.KV/Put", "content-type": "application/grpc", te: "trailers" });
  let status;
  for (const event of ["response", "trailers"]) request.on(event, (headers) => (status = headers));
  await once(request.end(Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message])).resume(), "close");
  if (status?.["grpc-status"] !== "0") throw new Error(`etcd rejected a put: ${status?.["grpc-message"]}`);
}

const workloads = {
  async "bullmq-submit"() {
    const queue = await bullmq();
    start();
    await queue.submit();
  },
  async "bullmq-run"() {
    const queue = await bullmq();
    await queue.submit();
    start();
    await queue.work();
  },
  async "graphile-worker-run"() {
    await graphileWorker();
  },
  async "graphile-worker-burst"() {
    const lateness = await graphileWorker(new Date(Date.now() + 5_000 + count / 5));
    return { p99_ms: lateness.sort((a, b) => a - b)[Math.floor(count * 0.99)] };
  },
  async "etcd-put"() {
    const sessions = ports.map((port) => connect(`http://127.0.0.1:${port}`));
    const value = Buffer.from(JSON.stringify(payload));
    // These wait for the election.
    await Promise.all(sessions.map((session) => etcdPut(session, Buffer.from("ready"), value)));
    start();
    await submitAll((number) => etcdPut(sessions[number % sessions.length], Buffer.from(`job-${number}`), value));
  },
};

process.stdout.write(`${JSON.stringify((await workloads[workload]()) ?? {})}\n`, () => process.exit());
