// The Node.js side of the comparison: `drivers.mjs SYSTEM` and then `submit SECONDS`, `work` or `steady SECONDS RATE`.
// See compare.py and low_rates.py.
import { setTimeout as sleep } from "node:timers/promises";

const IN_FLIGHT = 64;
const SLOTS = Number(process.env.SLOTS ?? 16);
const payload = { text: "x".repeat(89) }; // 100 bytes of JSON
const PATIENCE_MS = 10_000;

/** When each job of `steady` was submitted that has not started yet. */
const submittedAt = [];
const delays = [];

async function handler() {
  if (submittedAt.length > 0) delays.push(performance.now() - submittedAt.shift());
}

const systems = {
  async "punctual-client"() {
    const { Client, Worker } = await import("punctual");
    const client = new Client();
    return {
      submit: () => client.submitExecution("default", { kind: "noop", queue: "bench", payload }),
      work: () => new Worker({ client, queues: "bench", slots: SLOTS }, handler).run(),
    };
  },

  async "punctual-app"() {
    const { App } = await import("punctual");
    const app = new App();
    const noop = app.task("noop", { queue: "bench" }, handler);
    return { submit: () => noop.enqueue(payload), work: () => app.run({ slots: SLOTS }) };
  },

  async bullmq() {
    const { Queue, Worker } = await import("bullmq");
    const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
    const queue = new Queue("bench", { connection });
    return {
      submit: () => queue.add("noop", payload),
      work: () => new Worker("bench", handler, { connection, concurrency: SLOTS }),
    };
  },
};

/** Keeps IN_FLIGHT submissions going, and returns their rate. */
async function submitFor(submit, seconds) {
  const start = performance.now();
  let count = 0;
  const loop = async () => {
    for (; performance.now() < start + seconds * 1_000; count++) await submit();
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, loop));
  return (count * 1_000) / (performance.now() - start);
}

/** Submits jobs at even intervals to a worker in this process, and collects their `delays`. */
async function steady(system, seconds, rate) {
  void system.work();
  const start = performance.now();
  for (let count = 1; count <= seconds * rate; count++) {
    await sleep(Math.max(0, start + (count * 1_000) / rate - performance.now()));
    if (performance.now() - submittedAt[0] > PATIENCE_MS) throw new Error("the worker gets no jobs");
    submittedAt.push(performance.now());
    void system.submit();
  }
  await sleep(rate > 0 ? 200 : seconds * 1_000);
}

const [name, role, seconds, rate] = process.argv.slice(2);
const system = await systems[name]();
if (role === "work") {
  await system.work();
} else if (role === "steady") {
  await steady(system, Number(seconds), Number(rate));
  process.stdout.write(`${delays.join("\n")}\n`, () => process.exit());
} else {
  await submitFor(system.submit, seconds / 4); // warm-up
  process.stdout.write(`${await submitFor(system.submit, Number(seconds))}\n`, () => process.exit());
}
