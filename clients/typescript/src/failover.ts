/** Notices silent nodes and dead connections before a request times out. docs/reference/failover.md has the rules. */
import { setImmediate as afterReads, setTimeout as sleep } from "node:timers/promises";

import { Addresses, endpointOf, setSilent } from "./addresses.js";
import { isRejection, isStale, repeatOf } from "./repeat.js";
import { NotSent, Pool } from "./sockets.js";
import { fetchSender, unreachable, usesSockets } from "./transport.js";
import type { HttpRequest, HttpResponse, Pending, Sender, Watcher } from "./transport.js";

const QUIET_MS = 500;
const CHECK_INTERVAL_MS = 1_000;
const CHECK_STEP_MS = 300;
const CHECK_MS_MAX = 3_000;
/** How often a request looks at a check that is under way. */
const POLL_MS = 50;
const HEDGE_MS = 1_500;
const HEDGE_LENGTH_MAX = 256 << 10;
/** How long checks or hedges pause after a false alarm. */
const SLOW_MS = 10_000;
const ALARMS_MAX = 5;
const ADDRESSES_MAX = 16;
const UNLISTED_MAX = 64;

/**
 * - `stale`: a hedged copy has overtaken its original, so other old connections may be dead too.
 * - `impaired`: the node is not ready, or responds only on new connections.
 */
const Verdict = { usable: 0, stale: 1, impaired: 2, silent: 3 };
const ABANDONED_AT = { poll: Verdict.stale, hedged: Verdict.impaired, other: Verdict.silent, secret: Infinity };
const Health = { silent: 0, unready: 1, ready: 2 };

/** The connections to one address of a server. A failure replaces the route. */
interface Route extends Watcher {
  readonly addresses: Addresses;
  readonly sender: Sender;
  /** Keeps a connection of its own, so that a firewall forgets it together with the others. */
  readonly prober: Sender;
  checkAt: number;
  verdict: number;
  /** How many quiet requests still need the prober. */
  watched: number;
}

/** Clients with the same settings share their connections, so that creating many clients does not leak any. */
const shared = new Map<string, Failover>();

export function failoverFor(servers: readonly string[], custom: typeof fetch | undefined, ca?: string): Failover {
  if (!usesSockets(custom, ca)) return new Failover(servers, ({ origin }) => fetchSender(origin, custom), false);
  const key = `${servers.join()} ${ca}`;
  if (!shared.has(key)) shared.set(key, new Failover(servers, (addresses) => new Pool(addresses, ca), true));
  return shared.get(key)!;
}

export class Failover {
  readonly #servers: readonly string[];
  readonly #open: (addresses: Addresses) => Sender;
  /** `fetch` chooses addresses and connections itself. */
  readonly #ownsConnections: boolean;
  readonly #copied = new WeakSet<HttpRequest>();
  readonly #routes = new Map<string, Route>();
  /** The caller sets this after a forwarded response, which shows that a single address has several nodes behind it. */
  hasSeveralNodes: boolean;
  #checkFrom = 0;
  #hedgeFrom = 0;
  /** Rises with each check that probes the other addresses, and falls with each prompt probe. */
  #alarms = 0;

  constructor(servers: readonly string[], open: (addresses: Addresses) => Sender, ownsConnections: boolean) {
    this.#servers = servers;
    this.#open = open;
    this.#ownsConnections = ownsConnections;
    this.hasSeveralNodes = servers.length > 1;
  }

  addressOf(origin: string): string | undefined {
    return this.#route(origin).addresses.order[0];
  }

  /** Whether the request was sent twice, and one of the two got no response. */
  isCopied(request: HttpRequest): boolean {
    return this.#copied.has(request);
  }

  /** Follows no redirect. Throws `Unavailable` if no complete response arrives within `timeout` milliseconds. */
  async send(origin: string, request: HttpRequest, timeout: number): Promise<HttpResponse> {
    const [{ hasKey, kind }, until] = [repeatOf(request), performance.now() + timeout];
    if (kind === "secret" && this.#mayHaveSeveralNodes(origin)) {
      await this.send(origin, get("/healthz", request.signal), timeout);
      timeout = until - performance.now();
    }
    for (let tries = 1; ; tries++) {
      const route = this.#route(origin);
      const sending = route.sender.send(request, timeout, kind === "secret" ? undefined : route);
      try {
        const response = await sending;
        if (hasKey && this.isCopied(request) && isRejection(response) && !isStale(response)) {
          // The retry starts a new write epoch, which settles the outcome.
          this.#hedgeFrom = performance.now() + SLOW_MS;
          throw new Error("one of two copies of the request was rejected, and the other may still arrive");
        }
        if (response.status >= 502 && response.status <= 504) this.#replace(route, 1);
        // A probe can reveal that the next poll's connection was forgotten only if its own was open by then.
        else if (kind === "poll" && this.#isCurrent(route)) this.#checkIfDue(route);
        return response;
      } catch (error) {
        request.signal?.throwIfAborted();
        this.#replace(route, 1);
        timeout = until - performance.now();
        if (!(error instanceof NotSent)) throw unreachable(origin, error);
        if (tries >= route.addresses.order.length || timeout <= 0) throw unreachable(origin, error.cause);
      }
    }
  }

  /** Asks for `/readyz` on a new connection. Returns nothing if there is no response. */
  async probe(addresses: Addresses, timeout: number): Promise<HttpResponse | undefined> {
    return this.#sendAlone(addresses, get("/readyz"), timeout);
  }

  async #sendAlone(addresses: Addresses, request: HttpRequest, timeout: number): Promise<HttpResponse | undefined> {
    const sender = this.#open(addresses);
    sender.retire();
    return sender.send(request, timeout).catch(() => undefined);
  }

  /** If so, a harmless request goes ahead of one that cannot be abandoned, to show that the node responds. */
  #mayHaveSeveralNodes(origin: string): boolean {
    return this.hasSeveralNodes || (this.#ownsConnections && this.#route(origin).addresses.order.length !== 1);
  }

  #route(origin: string): Route {
    const known = this.#routes.get(origin);
    if (known) return known;
    if (this.#routes.size >= this.#servers.length + UNLISTED_MAX) {
      this.#reconnect();
      this.#routes.clear();
    }
    return this.#addRoute(new Addresses(origin));
  }

  #addRoute(addresses: Addresses): Route {
    const route: Route = {
      addresses,
      sender: this.#open(addresses),
      prober: this.#open(addresses),
      checkAt: 0,
      verdict: Verdict.usable,
      watched: 0,
      quietFor: (timeout) => Math.min(QUIET_MS, timeout / 4),
      onQuiet: (pending) => void this.#watch(route, pending),
    };
    this.#routes.set(addresses.origin, route);
    return route;
  }

  #isCurrent(route: Route): boolean {
    return this.#routes.get(route.addresses.origin) === route;
  }

  /** Moves on by this many addresses, unless another request has replaced the route already. */
  #replace(route: Route, steps: number): void {
    if (!this.#isCurrent(route)) return;
    this.#addRoute(route.addresses.advanced(steps));
    route.sender.retire();
    // Requests that have only just been sent may yet need the prober.
    void pause(2 * QUIET_MS).then(() => route.watched === 0 && route.prober.retire());
  }

  /** Stops reusing any connection, because a firewall that forgot one has probably forgotten all. */
  #reconnect(): void {
    for (const route of this.#routes.values()) this.#replace(route, 0);
  }

  async #watch(route: Route, pending: Pending): Promise<void> {
    const { kind } = repeatOf(pending.request);
    let mayHedge =
      kind === "hedged" && this.#ownsConnections && (pending.request.body ?? "").length <= HEDGE_LENGTH_MAX;
    let isDone = false;
    const done = (): unknown => (isDone = true);
    pending.response.then(done, done);
    route.watched += 1;
    while (!isDone && route.verdict < ABANDONED_AT[kind]) {
      this.#checkIfDue(route);
      const now = performance.now();
      if (mayHedge && now >= pending.sentAt + HEDGE_MS) {
        mayHedge = false;
        if (!pending.isReceiving()) void this.#hedge(route, pending);
      }
      const dueIn = route.checkAt > now ? route.checkAt - now : CHECK_INTERVAL_MS;
      await pause(mayHedge || dueIn > CHECK_INTERVAL_MS ? POLL_MS : dueIn);
    }
    if (!isDone) pending.end(new Error("no response, and the node failed a health check"));
    if (--route.watched === 0 && !this.#isCurrent(route)) route.prober.retire();
  }

  async #hedge(route: Route, pending: Pending): Promise<void> {
    const over = new AbortController();
    let copy: HttpResponse | undefined = undefined;
    const noteSlow = (): unknown => (this.#hedgeFrom = performance.now() + SLOW_MS);
    void pending.response
      .then((response) => response !== copy && response.status < 300 && noteSlow())
      .catch(() => undefined)
      .finally(() => over.abort());
    if (performance.now() < this.#hedgeFrom) return;
    this.#copied.add(pending.request);
    copy = await this.#sendAlone(route.addresses, { ...pending.request, signal: over.signal }, Infinity);
    if (!copy || over.signal.aborted) return;
    // The cluster may still be working on the original. A batch says so for each item, with status 200.
    if (copy.status === 429 || copy.text.includes("idempotency_in_progress")) {
      this.#copied.delete(pending.request);
      return void noteSlow();
    }
    pending.end(copy);
    this.#reconnect();
    route.verdict = Math.max(route.verdict, Verdict.stale);
  }

  #checkIfDue(route: Route): void {
    if (!this.hasSeveralNodes && route.addresses.order.length < 2) return;
    const now = performance.now();
    if (now < Math.max(route.checkAt, this.#checkFrom)) return;
    route.checkAt = now + CHECK_MS_MAX + CHECK_INTERVAL_MS;
    if (now > this.#checkFrom + SLOW_MS) this.#alarms = 0;
    void this.#check(route, now);
  }

  /** Probes on new connections cost TLS handshakes, which would keep an overloaded cluster overloaded. */
  #backOff(): void {
    this.#checkFrom = Math.max(this.#checkFrom, performance.now() + (CHECK_INTERVAL_MS << this.#alarms));
    if (this.#alarms >= 2) this.#hedgeFrom = Math.max(this.#hedgeFrom, this.#checkFrom);
    this.#alarms = Math.min(this.#alarms + 1, ALARMS_MAX);
  }

  /** Probes the route's node, and all other addresses if that node is not ready at once. */
  async #check(route: Route, began: number): Promise<void> {
    const { origin } = route.addresses;
    const before = Math.max(route.verdict, Verdict.stale);
    const step = CHECK_STEP_MS << Math.min(this.#alarms, 2);
    let own = Health.silent;
    const probing = route.prober.send(get("/readyz"), CHECK_MS_MAX).catch(() => undefined);
    void probing.then((response) => {
      if ((own = healthOf(response)) !== Health.ready) return;
      route.checkAt = began + CHECK_INTERVAL_MS;
      // The node was only slow, so it must not lose its requests again and again.
      if (route.verdict > before) this.#checkFrom = Math.max(this.#checkFrom, performance.now() + SLOW_MS);
      else if (performance.now() < began + CHECK_STEP_MS) this.#alarms = Math.max(this.#alarms - 1, 0);
    });
    // The responses on new connections, by endpoint.
    const others = new Map<string, number>();
    do {
      await pause(step);
      if (own === Health.ready || performance.now() >= began + CHECK_MS_MAX) return;
      if (others.size > 0) continue;
      this.#backOff();
      for (const server of new Set([...this.#servers, origin])) void this.#probeAll(server, others);
    } while (Math.max(...others.values()) <= own);
    const responds = own || others.get(endpointOf(origin, route.addresses.order[0]));
    const verdict = responds ? Verdict.impaired : Verdict.silent;
    if (verdict <= route.verdict) return;
    for (const [endpoint, health] of others) setSilent(endpoint, health === Health.silent);
    this.#replace(route, 1);
    this.#reconnect();
    route.verdict = verdict;
  }

  async #probeAll(origin: string, found: Map<string, number>): Promise<void> {
    found.set(endpointOf(origin), Health.silent);
    const addresses = new Addresses(origin);
    const ips = this.#ownsConnections ? await addresses.lookUp().catch(() => []) : [addresses.order[0] ?? ""];
    for (const ip of ips.slice(0, ADDRESSES_MAX)) {
      found.set(endpointOf(origin, ip), Health.silent);
      void this.probe(new Addresses(origin, [ip]), CHECK_MS_MAX - CHECK_STEP_MS).then((response) => {
        if (response) found.set(endpointOf(origin, ip), healthOf(response)).set(endpointOf(origin), healthOf(response));
      });
    }
  }
}

function get(target: string, signal?: AbortSignal): HttpRequest {
  return { method: "GET", target, headers: {}, body: undefined, signal };
}

function healthOf(response: HttpResponse | undefined): number {
  if (!response) return Health.silent;
  return response.status < 500 ? Health.ready : Health.unready;
}

/** Timers run before reads, so after a job has blocked the event loop, a response may be waiting already. */
async function pause(ms: number): Promise<void> {
  await sleep(ms, undefined, { ref: false });
  await afterReads();
}
