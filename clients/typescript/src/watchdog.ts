/**
 * Renews a worker's leases from a thread while jobs block the event loop one after another.
 *
 * Jobs that resume in the same turn of the loop give the worker no chance to renew between them. The thread covers one lease
 * length for each job that the worker can be running, so a worker that hangs still loses its jobs.
 */
import { MessageChannel, receiveMessageOnPort, Worker as Thread, type MessagePort } from "node:worker_threads";

import type { LeaseRef, ReportResult } from "./calls.js";
import type { Endpoint } from "./connection.js";
import type { Session } from "./session.js";

const LEASES_MAX = 1_000;
/** Enough for that many references with the longest ids, and a CA bundle. Unused pages cost no memory. */
const SHARED_BYTES = 1 << 20;

/** Source text and not a file, so that it survives bundlers. `state` holds a version, which is odd during a write, and a length. */
const SOURCE = `
const { workerData: { shared, port, interval } } = require("node:worker_threads");
const state = new Int32Array(shared, 0, 2);
let version = 0;
let stalledAt = 0;
setInterval(() => {
  const latest = Atomics.load(state, 0);
  if (latest !== version) return void ([version, stalledAt] = [latest, performance.now()]);
  const text = Buffer.from(shared, 8, state[1]).toString();
  if (!text || version % 2 !== 0 || Atomics.load(state, 0) !== version) return;
  const { origin, ip, headers, ca, limit, body } = JSON.parse(text);
  if (performance.now() - stalledAt > limit) return;
  const sentAt = process.hrtime.bigint();
  const options = { method: "POST", headers, ca, signal: AbortSignal.timeout(3 * interval) };
  const family = ip?.includes(":") ? 6 : 4;
  if (ip) options.lookup = (_, { all }, done) => setImmediate(done, null, all ? [{ address: ip, family }] : ip, family);
  require("node:" + origin.split(":")[0])
    .request(origin + "/v1/leases:renew", options, async (response) => {
      try {
        const { results } = JSON.parse(Buffer.concat(await response.toArray()));
        if (Array.isArray(results)) port.postMessage({ sentAt, leases: body.leases, results });
      } catch {}
    })
    .on("error", () => {})
    .end(JSON.stringify(body));
}, interval);
`;

export interface Renewed {
  /** On the clock of `performance.now()`. */
  sentAt: number;
  leases: LeaseRef[];
  results: ReportResult[];
}

export class Watchdog {
  readonly #session: Session;
  readonly #endpoint: () => Endpoint | undefined;
  readonly #lease: number;
  readonly #slots: number;
  #started: { thread: Thread; port: MessagePort; timer: NodeJS.Timeout; state: Int32Array; text: Buffer } | undefined;
  #isClosed = false;

  constructor(session: Session, endpoint: () => Endpoint | undefined, lease: number, slots: number) {
    this.#session = session;
    this.#endpoint = endpoint;
    this.#lease = lease;
    this.#slots = slots;
  }

  /** Tells the thread which leases the worker holds, and that the event loop is running. */
  publish(): void {
    const { held, id } = this.#session;
    const jobs = Math.min(held.size, this.#slots);
    const endpoint = jobs > 1 ? this.#endpoint() : undefined;
    if (endpoint && !this.#started && !this.#isClosed) this.#start();
    if (!this.#started) return;
    const { state, text } = this.#started;
    const leases: LeaseRef[] = [];
    if (endpoint)
      for (const one of held)
        if (!one.isLost && !one.awaitsTurn && leases.length < LEASES_MAX) leases.push(one.reference);
    const order = { ...endpoint, limit: (jobs - 1) * this.#lease, body: { worker_id: id, leases } };
    Atomics.add(state, 0, 1);
    state[1] = leases.length > 0 ? text.write(JSON.stringify(order)) : 0;
    Atomics.add(state, 0, 1);
  }

  /** The renewals that the thread has made since the last call. */
  *collect(): Generator<Renewed> {
    while (this.#started) {
      const message = receiveMessageOnPort(this.#started.port)?.message as
        (Omit<Renewed, "sentAt"> & { sentAt: bigint }) | undefined;
      if (!message) return;
      yield { ...message, sentAt: performance.now() - Number(process.hrtime.bigint() - message.sentAt) / 1e6 };
    }
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#started?.timer);
    this.#started?.port.close();
    void this.#started?.thread.terminate();
    this.#started = undefined;
  }

  #start(): void {
    const fail = (error: unknown): void => {
      this.close();
      this.#session.log.warn(`leases cannot be renewed while jobs block the event loop: ${error}`);
    };
    try {
      const shared = new SharedArrayBuffer(SHARED_BYTES);
      const { port1, port2 } = new MessageChannel();
      const interval = this.#lease / 8;
      // The program's preloaded modules and loaders are not meant for this thread.
      const options = { eval: true, execArgv: [], env: { ...process.env, NODE_OPTIONS: "" }, transferList: [port2] };
      const thread = new Thread(SOURCE, { ...options, workerData: { shared, port: port2, interval } }).on(
        "error",
        fail,
      );
      thread.unref();
      const timer = setInterval(() => this.publish(), interval / 2).unref();
      this.#started = { thread, port: port1, timer, state: new Int32Array(shared, 0, 2), text: Buffer.from(shared, 8) };
    } catch (error) {
      fail(error);
    }
  }
}
