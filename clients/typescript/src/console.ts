/** Copies what a job prints with `console` to the job's log. */
import { AsyncLocalStorage } from "node:async_hooks";

import type { RunningJob } from "./job.js";

const METHODS = ["debug", "error", "info", "log", "warn"] as const;

/** Middleware for `app.use`. In the handler of a plain `Worker`, call `run` yourself. */
export interface ConsoleCapture {
  /** While `next` runs, also across `await`, console output goes to this job's log too. */
  run<Result>(job: Pick<RunningJob, "log">, next: () => Result): Result;
  /** Puts the console's own methods back. */
  restore(): void;
}

/** Wraps `log`, `info`, `warn`, `error` and `debug` of the global console. They keep printing as before. */
export function captureConsole(): ConsoleCapture {
  const current = new AsyncLocalStorage<Pick<RunningJob, "log">>();
  const originals = METHODS.map((name) => [name, console[name]] as const);
  for (const [name, original] of originals) {
    console[name] = (...values: unknown[]): void => {
      current.getStore()?.log(...values);
      original.apply(console, values);
    };
  }
  return {
    run: (job, next) => current.run(job, next),
    restore(): void {
      for (const [name, original] of originals) console[name] = original;
    },
  };
}
