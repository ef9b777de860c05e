/** What a worker's claims and renewals have shown about the way to the server. */
import { isForeign, Refused } from "./errors.js";

/** How long a worker waits for a new token after a 401. Kubernetes can take that long to update a mounted secret. */
const NEW_TOKEN_MS = 120_000;

export class Contact {
  /** Why the latest request failed. */
  problem: string | undefined = "the server has not responded yet";
  readonly #canRenewToken: boolean;
  #hasReached = false;
  #rejectedAt: number | undefined;

  constructor(canRenewToken: boolean) {
    this.#canRenewToken = canRenewToken;
  }

  succeeded(): void {
    this.#hasReached = true;
    this.problem = this.#rejectedAt = undefined;
  }

  failed(error: Error): void {
    // The health check needs no token, so it does not show the response.
    this.problem = `the latest request to the server failed (${error instanceof Refused ? error.code : "unavailable"})`;
    if (error instanceof Refused && error.status === 401 && !isForeign(error)) this.#rejectedAt ??= performance.now();
  }

  /** Before the first success, a rejection means that the worker is misconfigured. Later, a proxy or a token may recover. */
  isTemporary(error: Refused): boolean {
    if (!this.#hasReached) return false;
    if (isForeign(error) || error.status >= 500) return true;
    return (
      error.status === 401 && this.#canRenewToken && performance.now() < (this.#rejectedAt ?? Infinity) + NEW_TOKEN_MS
    );
  }
}
