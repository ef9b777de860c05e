/** Sends failed attempts to Sentry, tagged with their job. Call `Sentry.init`, then `reportToSentry(app)`. */
import * as Sentry from "@sentry/node";
import { GiveBack, RetryIn, type App } from "punctual";

export function reportToSentry(app: App): void {
  app.use({
    // Each job gets its own scope, so concurrent jobs do not share tags or breadcrumbs.
    run: (job, next) =>
      Sentry.withIsolationScope(async (scope) => {
        scope.setTags({ task: job.kind, queue: job.queue });
        scope.setContext("job", {
          execution_id: job.execution_id,
          attempt: job.attempt,
          max_attempts: job.max_attempts,
        });
        try {
          return await next();
        } catch (error) {
          if (!(error instanceof GiveBack || error instanceof RetryIn)) Sentry.captureException(error);
          throw error;
        }
      }),
  });
  app.onShutdown(() => Sentry.flush(2_000));
}
