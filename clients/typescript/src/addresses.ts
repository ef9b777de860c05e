/** Chooses one address of a server's name, and remembers which addresses are silent. */
import * as dns from "node:dns";
import { isIP } from "node:net";

/** This outlasts an election, during which clients go from node to node. */
const SILENT_MS = 5_000;

/** Shared, because some programs create a client for each request. */
const silentUntil = new Map<string, number>();

/** Without `ip`, it stands for all addresses of the server. */
export const endpointOf = (origin: string, ip = ""): string => `${origin} ${ip}`;

export function isSilent(origin: string, ip?: string): boolean {
  if (silentUntil.size === 0) return false;
  for (const [endpoint, until] of silentUntil) if (until <= performance.now()) silentUntil.delete(endpoint);
  return silentUntil.has(endpointOf(origin, ip));
}

export function setSilent(endpoint: string, silent: boolean): void {
  silentUntil.set(endpoint, silent ? performance.now() + SILENT_MS : 0);
}

/** The IP addresses of one server. Connections go to the first one. */
export class Addresses {
  readonly origin: string;
  readonly host: string;
  /** Empty before the first lookup. */
  order: string[];

  constructor(origin: string, order: string[] = []) {
    this.origin = origin;
    this.host = new URL(origin).hostname.replace(/^\[|\]$/g, "");
    this.order = isIP(this.host) ? [this.host] : order;
  }

  /** A copy that has moved this many addresses on, and past the silent ones. */
  advanced(steps: number): Addresses {
    return new Addresses(this.origin, this.#silentLast([...this.order.slice(steps), ...this.order.slice(0, steps)]));
  }

  /** Known addresses keep their order, because name servers rotate theirs. */
  async lookUp(): Promise<string[]> {
    const found = await new Promise<string[]>((resolve, reject) =>
      dns.lookup(this.host, { all: true }, (error, all) =>
        error ? reject(error) : resolve(all.map(({ address }) => address)),
      ),
    );
    return (this.order = [...new Set([...this.order.filter((ip) => found.includes(ip)), ...this.#silentLast(found)])]);
  }

  #silentLast(ips: string[]): string[] {
    return ips.sort((a, b) => Number(isSilent(this.origin, a)) - Number(isSilent(this.origin, b)));
  }
}
