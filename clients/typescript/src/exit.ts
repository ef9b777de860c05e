/** Logs the jobs that are unfinished when the process exits. Frameworks such as Next.js exit silently on SIGTERM. */
import type { Session } from "./session.js";

const NAMED_MAX = 20;

/** The sessions of all running workers. They share one exit listener, because Node.js warns about more than ten. */
const sessions = new Set<Session>();

/** Logs the session's unfinished jobs if the process exits. Call the returned function once the worker has ended. */
export function warnAtExit(session: Session): () => void {
  if (sessions.size === 0) process.on("exit", warn);
  sessions.add(session);
  return () => {
    sessions.delete(session);
    if (sessions.size === 0) process.off("exit", warn);
  };
}

function warn(): void {
  for (const { held, log } of sessions) {
    const jobs = [...held].filter(({ state }) => state !== "waiting");
    if (jobs.length === 0) continue;
    const names = jobs.slice(0, NAMED_MAX).map(({ lease }) => `${lease.kind} ${lease.execution_id}`);
    if (jobs.length > NAMED_MAX) names.push(`and ${jobs.length - NAMED_MAX} more`);
    log.warn(
      `the process exits before these jobs are finished and reported, so each loses an attempt: ${names.join(", ")}; ` +
        "call drain() and await run() before process.exit(), and with Next.js, also set NEXT_MANUAL_SIG_HANDLE=true",
    );
  }
}
