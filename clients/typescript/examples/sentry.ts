/** Sends failed attempts to Sentry, tagged with their job. Call `Sentry.init`, then `reportToSentry(app)`. */
import * as Sentry from "@sentry/node";
import { RetryIn, type App, type TaskJob } from "punctual";

export function reportToSentry(app: App): void {
  // Each job gets its own scope, so concurrent jobs do not share tags or breadcrumbs.
  const scopes = new WeakMap<TaskJob, Sentry.Scope>();
  app.use({
    run: (job, next) =>
      Sentry.withIsolationScope((scope) => {
        scopes.set(job, scope);
        return next();
      }),
  });
  // Unlike middleware, the hook also hears of timeouts and lost leases.
  app.onFailed((job, error, final) => {
    if (error instanceof RetryIn && !final) return;
    const { execution_id, attempt, max_attempts } = job;
    Sentry.withIsolationScope(scopes.get(job), () =>
      Sentry.captureException(error, {
        level: final ? "error" : "warning",
        tags: { task: job.kind, queue: job.queue, final },
        contexts: { job: { execution_id, attempt, max_attempts } },
      }),
    );
  });
  app.onShutdown(() => Sentry.flush(2_000));
}
