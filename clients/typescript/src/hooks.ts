/** Calls the application's hooks. A hook's error is logged, and never changes a job. */
import type { ReportResult } from "./calls.js";
import type { Held } from "./held.js";
import { Stopped, storedError } from "./job.js";
import type { Log } from "./session.js";
import type { TaskJob } from "./task.js";

/** How long an enqueue or a drain waits for one hook. */
const HOOK_MS = 30_000;

export interface EnqueuedJob {
  readonly id: string;
  readonly task: string;
  readonly tenant: string;
}

export type EnqueuedHook = (job: EnqueuedJob) => unknown;
export type SucceededHook = (job: TaskJob, result: unknown) => unknown;
/** With `final`, the job will not be retried. */
export type FailedHook = (job: TaskJob, error: unknown, final: boolean) => unknown;

export type Ending = { result: unknown } | { error: unknown; final: boolean };

export class Hooks {
  readonly enqueued: EnqueuedHook[] = [];
  readonly succeeded: SucceededHook[] = [];
  readonly failed: FailedHook[] = [];

  async announceNew(job: EnqueuedJob): Promise<void> {
    for (const hook of this.enqueued) await call(() => hook(job), job.id, console);
  }

  async announceEnd(job: TaskJob, ending: Ending, log: Log): Promise<void> {
    const id = job.execution_id;
    if ("result" in ending) for (const hook of this.succeeded) await call(() => hook(job, ending.result), id, log);
    else for (const hook of this.failed) await call(() => hook(job, ending.error, ending.final), id, log);
  }
}

/** By app. Its tasks and the test fake need them too. */
export const hooksOf = new WeakMap<object, Hooks>();

async function call(hook: () => unknown, id: string, log: Log): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  try {
    const returned = hook();
    if (!returned) return;
    const late = new Promise((_, reject) => (timer = setTimeout(reject, HOOK_MS, `it still runs after ${HOOK_MS} ms`)));
    await Promise.race([returned, late]);
  } catch (error) {
    const { message, details } = storedError(error);
    log.error(`a hook for job ${id} failed: ${(details as { stack?: string } | undefined)?.stack ?? message}`);
  } finally {
    clearTimeout(timer);
  }
}

/** How an attempt ended, by the server's response to its report or renewal. Nothing for a release or an unknown outcome. */
export function endingOf(held: Held, response: ReportResult | undefined): Ending | undefined {
  const { outcome, hasFailed, report } = held;
  const final = Boolean(response?.final_reason);
  if (response?.status === "ok") {
    if (!hasFailed) return { result: outcome };
    return report?.action === "fail" || final ? { error: outcome, final } : undefined;
  }
  if (!response && report?.action !== "fail") return undefined;
  const reason = response?.reason;
  const isSpent = held.isLastAttempt && reason !== "released" && reason !== "revoked";
  return {
    error: hasFailed ? outcome : (held.stopped ?? new Stopped(`the lease was lost (${reason})`)),
    final: final || isSpent || reason === "total_timeout" || reason === "cancelled",
  };
}
