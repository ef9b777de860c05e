/** The limits of concurrency keys that an app's tasks declare. */
import { setTimeout as sleep } from "node:timers/promises";

import type { KeyLimits } from "./calls.js";
import type { Client } from "./client.js";
import { Backoff, Refused, Unavailable } from "./errors.js";
import { encode } from "./json.js";
import { millisecondsOf } from "./limits.js";
import type { TaskOptions } from "./options.js";
import type { Log } from "./session.js";

export class Keys {
  readonly #declared = new Map<string, KeyLimits>();
  readonly #host: { readonly client: Client; readonly tenant: string };

  constructor(host: { readonly client: Client; readonly tenant: string }) {
    this.#host = host;
  }

  declare(key: string, limit: NonNullable<TaskOptions["keyLimit"]>): void {
    const limits = typeof limit === "number" ? { max_leased: limit } : { ...limit };
    const other = this.#declared.get(key);
    if (other && !satisfies(other, limits))
      throw new TypeError(
        `two tasks give the concurrency key "${key}" different limits: ${encode(other)} and ${encode(limits)}`,
      );
    this.#declared.set(key, limits);
  }

  /**
   * Sends the server the limits that the application declares for its concurrency keys. Limits that the server already
   * has are not written again, so a token without the operator role works once the limits are in place. If a manifest
   * manages a key whose limits differ, this logs a warning to `log`, or throws if there is no `log`.
   */
  async sync(signal?: AbortSignal, log?: Log): Promise<void> {
    for (const [key, limits] of this.#declared) {
      const { client, tenant } = this.#host;
      const path = `/v1/tenants/${encodeURIComponent(tenant)}/keys/${encodeURIComponent(key)}`;
      try {
        const current = await client.call<KeyLimits>("GET", path, { signal }).catch((error: unknown) => {
          if (!(error instanceof Refused)) throw error;
        });
        if (!current || !satisfies(current, limits)) await client.call("PUT", path, { body: limits, signal });
      } catch (error) {
        if (log && error instanceof Refused && error.code === "managed_by_manifest") {
          log.warn(`concurrency key "${key}": a manifest manages it, so this code does not change its limits`);
          continue;
        }
        if (error instanceof Refused) error.message = `the keyLimit of "${key}" cannot be written: ${error.message}`;
        if (error instanceof Refused && error.status === 403)
          error.message += "; call syncSchedules() with an operator's token, and run workers with syncSchedules: false";
        throw error;
      }
    }
  }

  /** Waits for a server that is down, until `signal` is aborted. */
  async syncPatiently(log: Log, signal: AbortSignal): Promise<void> {
    for (const backoff = new Backoff(); !signal.aborted;) {
      try {
        return await this.sync(signal, log);
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof Unavailable)) throw error;
        log.warn(`the limits of concurrency keys could not be written; trying again: ${error.message}`);
        await sleep(backoff.next(error.retryAfter), undefined, { signal }).catch(() => undefined);
      }
    }
  }
}

/** The server fills in `burst`, and rewrites durations. */
function satisfies(current: KeyLimits, { max_leased, rate }: KeyLimits): boolean {
  if ((current.max_leased ?? null) !== (max_leased ?? null)) return false;
  if (!current.rate || !rate) return !current.rate && !rate;
  const { count, per, burst } = current.rate;
  return count === rate.count && millisecondsOf(per) === millisecondsOf(rate.per) && (rate.burst ?? burst) === burst;
}
