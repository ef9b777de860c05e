// The Node.js side of loading schedules: `schedule_drivers.mjs SYSTEM COUNT IN_FLIGHT`. See schedule_loading.py.
const ZONES = ["Europe/Berlin", "America/New_York", "Asia/Tokyo", "America/Sao_Paulo", "Australia/Sydney", "Asia/Kolkata"];
const userOf = (n) => ({ key: `user:${n}`, cron: `${n % 60} 8 * * MON`, zone: ZONES[n % ZONES.length], args: { userId: n } });

const systems = {
  async punctual() {
    const { App } = await import("punctual");
    const app = new App();
    const digest = app.task("send_digest", { queue: "bench", maxAttempts: 5 });
    return {
      put: ({ key, cron, zone, args }) => digest.schedule(key, { cron, timeZone: zone }, args),
      count: async () => (await app.client.call("GET", "/v1/tenants/default/schedule-groups")).items[0].schedules,
    };
  },

  async bullmq() {
    const { Queue } = await import("bullmq");
    const queue = new Queue("bench", { connection: { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) } });
    return {
      put: ({ key, cron, zone, args }) =>
        queue.upsertJobScheduler(key, { pattern: cron, tz: zone }, { name: "send_digest", data: args, opts: { attempts: 5 } }),
      count: () => queue.getJobSchedulersCount(),
    };
  },
};

const [name, ...numbers] = process.argv.slice(2);
const [count, inFlight] = numbers.map(Number);
const system = await systems[name]();

/** Writes the schedules of these users, one call for each, and returns their rate. */
async function load(from, to) {
  const start = performance.now();
  let next = from;
  const loop = async () => {
    while (next < to) await system.put(userOf(next++));
  };
  await Promise.all(Array.from({ length: inFlight }, loop));
  return ((to - from) * 1_000) / (performance.now() - start);
}

const warmUp = Math.ceil(count / 10);
await load(0, warmUp);
const rates = { new: await load(warmUp, warmUp + count), repeated: await load(warmUp, warmUp + count) };
const stored = await system.count();
if (stored !== warmUp + count) throw new Error(`${name} has ${stored} schedules, not ${warmUp + count}`);
process.stdout.write(`${JSON.stringify(rates)}\n`, () => process.exit());
