/**
 * Protects last attempts. The server does not count such an attempt until a renewal confirms its start, and the worker sends
 * that renewal only when the job has a slot.
 */
import type { Claim } from "./calls.js";
import { Refused } from "./errors.js";

/** The longest time that the server allows. */
const CONFIRMATION_MS = 10_000;
/** An older server may be upgraded, so it is asked again after this time. */
const OLD_SERVER_MS = 60_000;

export type ConfirmationFields = Pick<Claim, "last_attempt_confirmation_ms" | "start_confirmation_ms">;

export class Confirmation {
  readonly #within: number;
  #isOldUntil = 0;

  constructor(lease: number) {
    this.#within = Math.min(CONFIRMATION_MS, Math.floor(lease / 2));
  }

  /** An older server can only ask for the confirmation of every lease, which is worth its cost only for prefetching. */
  fieldsOf(prefetches: boolean): ConfirmationFields {
    if (performance.now() >= this.#isOldUntil) return { last_attempt_confirmation_ms: this.#within };
    return prefetches ? { start_confirmation_ms: this.#within } : {};
  }

  /** Whether the server rejected a claim only because it is too old. Later claims then leave the new field out. */
  fallBack(claim: ConfirmationFields, error: unknown): boolean {
    if (!(error instanceof Refused) || claim.last_attempt_confirmation_ms === undefined) return false;
    const isUnknown = error.problem.errors?.some(({ pointer }) => pointer === "/last_attempt_confirmation_ms");
    if (!isUnknown && error.code !== "upgrade_unfinished") return false;
    this.#isOldUntil = performance.now() + OLD_SERVER_MS;
    return true;
  }
}
