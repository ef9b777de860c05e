/**
 * Drains on the first SIGTERM or SIGINT, and stops the jobs on the second.
 *
 * Frameworks such as NestJS handle a signal, remove their listener and raise the signal again to end the process. That echo is
 * not a second signal, but the process must end after the drain.
 */
import { setTimeout } from "node:timers";

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
/** How long the program has to exit by itself after its last worker. */
const EXIT_MS = 5_000;

const active = new Set<unknown>();
let mustExit = false;

/** Returns a function to call after the drain. Overdue handlers may keep the event loop alive for ever. */
export function handleSignals(target: { drain(): void; stop(): void }): (hasOverdue: boolean) => void {
  /** The program's listeners at the first signal. Its own handler or an operator may have started the drain before. */
  let others: unknown[] | undefined;
  const listeners = (): unknown[] =>
    SIGNALS.flatMap((name) => process.listeners(name)).filter((one) => !active.has(one));
  const onSignal = (): void => {
    const before = others;
    const now = (others = listeners());
    if (!before) target.drain();
    else if (before.some((listener) => !now.includes(listener))) mustExit = true;
    else target.stop();
  };
  active.add(onSignal);
  for (const name of SIGNALS) process.on(name, onSignal);
  return (hasOverdue) => {
    for (const name of SIGNALS) process.off(name, onSignal);
    active.delete(onSignal);
    mustExit ||= hasOverdue && others !== undefined;
    if (mustExit && active.size === 0) setTimeout(() => process.exit(), EXIT_MS).unref();
  };
}
