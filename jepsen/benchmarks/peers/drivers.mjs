// The Node.js side of the comparison: `drivers.mjs SYSTEM submit SECONDS` or `drivers.mjs SYSTEM work`. See compare.py.
const IN_FLIGHT = 64;
const SLOTS = Number(process.env.SLOTS ?? 16);
const payload = { text: "x".repeat(89) }; // 100 bytes of JSON

const systems = {
  async "punctual-client"() {
    const { Client, Worker } = await import("punctual");
    const client = new Client();
    return {
      submit: () => client.submitExecution("default", { kind: "noop", queue: "bench", payload }),
      work: () => new Worker({ client, queues: "bench", slots: SLOTS }, async () => {}).run(),
    };
  },

  async "punctual-app"() {
    const { App } = await import("punctual");
    const app = new App();
    const noop = app.task("noop", { queue: "bench" }, async () => {});
    return { submit: () => noop.enqueue(payload), work: () => app.run({ slots: SLOTS }) };
  },

  async bullmq() {
    const { Queue, Worker } = await import("bullmq");
    const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
    const queue = new Queue("bench", { connection });
    return {
      submit: () => queue.add("noop", payload),
      work: () => new Worker("bench", async () => {}, { connection, concurrency: SLOTS }),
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

const [name, role, seconds] = process.argv.slice(2);
const system = await systems[name]();
if (role === "work") {
  await system.work();
} else {
  await submitFor(system.submit, seconds / 4); // warm-up
  process.stdout.write(`${await submitFor(system.submit, Number(seconds))}\n`, () => process.exit());
}
