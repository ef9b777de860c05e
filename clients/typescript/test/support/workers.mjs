// Runs workers for a test, and gives them a scripted queue.
import { Client, Worker } from "punctual";

import { mockServer, range } from "./mock.mjs";
import { PATIENCE_MS, quiet } from "./processes.mjs";

export function runApp(t, app, options = {}) {
  const done = app.run({ log: quiet, handleSignals: false, ...options });
  t.after(() => (app.stop(), done.catch(() => {})));
  return done;
}

export function run(t, options, handler) {
  const worker = new Worker({ queues: "q", log: quiet, handleSignals: false, ...options }, handler);
  const done = worker.run();
  t.after(() => (worker.stop(), done.catch(() => {})));
  return { worker, done };
}

/** A server with `count` jobs. `intercept` may return a response of its own. */
export async function mockQueue(count, { intercept = () => undefined, lease = {}, options = {} } = {}) {
  const queue = { left: count, reports: [], renewed: [] };
  const ok = (items = []) => items.map(() => ({ status: "ok" }));
  const server = await mockServer(async (request) => {
    const { path, body } = request;
    const own = await intercept(request);
    if (own) return own;
    if (path.endsWith(":renew")) queue.renewed.push(...body.leases);
    if (path.endsWith(":report")) queue.reports.push(...body.leases);
    if (!path.endsWith(":claim")) return { body: { results: ok(body.leases) } };
    queue.reports.push(...(body.reports ?? []));
    const leases = range(Math.min(body.max, queue.left)).map(() => ({
      ...{
        execution_id: `job-${count - queue.left--}`,
        attempt: 1,
        max_attempts: 5,
        fencing_token: 1,
        cause: "a_later_cause",
      },
      ...{ lease_ms: 600_000, expires_in_ms: 600_000 },
      ...(typeof lease === "function" ? lease(count - queue.left - 1) : lease),
    }));
    return { body: { leases, reports: ok(body.reports), poll_after_ms: leases.length > 0 ? 0 : 20 } };
  });
  const claims = () =>
    server.requests.filter((request) => request.path.endsWith(":claim")).map((request) => request.body);
  // The worker's short request timeouts would fire on a loaded machine, and a frozen clock never reaches the retry.
  class PatientClient extends Client {
    call(method, path, parts) {
      return super.call(method, path, parts, PATIENCE_MS);
    }
  }
  return Object.assign(queue, { client: new PatientClient({ server: server.url, ...options }), claims, ...server });
}

/** Stops the clock that the worker reads, so that jobs count as short on any machine. */
export function freezeClock(t) {
  const clock = { now: Math.ceil(performance.now()) };
  t.mock.method(performance, "now", () => clock.now);
  return clock;
}
