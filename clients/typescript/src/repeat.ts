/** Makes requests safe to repeat, as the server's route table prescribes. docs/reference/http-api.md has the protocol. */
import { REPEATS } from "./repeat-table.js";
import type { HttpResponse } from "./transport.js";

/**
 * The ways in which a request may be repeated early.
 *
 * - `hedged`: a copy is harmless, even if both arrive.
 * - `poll`: a claim or a long poll. It is cheap to repeat, but a copy would compete with the original.
 * - `other`: it may be slow or concern one node, so it is abandoned only if that node is silent.
 * - `secret`: it issues a secret, which a repeat cannot always fetch again. It is never abandoned.
 */
type Kind = "hedged" | "poll" | "other" | "secret";

export interface Repeat {
  /** Whether the request needs an idempotency key and a write epoch. */
  hasKey: boolean;
  kind: Kind;
}

const ROUTES = REPEATS.map(([method, path, hasKey, kind]) => {
  return { method, pattern: new RegExp(`^${path.replaceAll("*", "[^/?]+")}(\\?|$)`), hasKey, kind };
});

export function repeatOf({ method, target }: { method: string; target: string }): Repeat {
  const found = ROUTES.find((route) => route.method === method && route.pattern.test(target));
  // A route of a newer server gets the defaults of the route table.
  const repeat: Repeat = found ?? { hasKey: method !== "GET", kind: method === "GET" ? "hedged" : "other" };
  return repeat.kind === "hedged" && target.includes("wait_ms=") ? { ...repeat, kind: "poll" } : repeat;
}

/**
 * Whether the server rejected a write as outdated, because it has already seen a higher `X-Write-Epoch` from this
 * client. The server will also reject any delayed copy of that write.
 */
export function isStale(response: HttpResponse): boolean {
  return response.status === 409 && response.text.includes('"stale_epoch"');
}

/** Whether a write, or an item of it, was rejected. The server stores no error, so a copy of it could still succeed. */
export function isRejection(response: HttpResponse): boolean {
  return response.status >= 300 || response.text.includes('"problem":{');
}
