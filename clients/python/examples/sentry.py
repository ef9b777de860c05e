"""Sentry: each failed attempt becomes an event that names the job. Call `sentry_sdk.init`, then `instrument(app)`."""

from __future__ import annotations

from collections.abc import Iterator

import sentry_sdk

import punctual


def describe(scope: sentry_sdk.Scope, job: punctual.Job) -> None:
    scope.set_tag("task", job.lease["kind"])
    scope.set_context("job", {"id": job.execution_id, "attempt": job.attempt, "queue": job.lease["queue"]})


def instrument(app: punctual.App) -> None:
    @app.on_failed
    def report_other_failures(job: punctual.Job, error: BaseException, final: bool) -> None:
        """Timeouts, killed processes, `sys.exit`, and a retry that has no attempt left."""
        is_cut_short = isinstance(error, punctual.Stopped) or not isinstance(error, Exception)
        if is_cut_short or (final and isinstance(error, punctual.RetryIn)):
            with sentry_sdk.isolation_scope() as scope:
                describe(scope, job)
                sentry_sdk.capture_exception(error)

    @app.middleware
    def report_errors(job: punctual.Job) -> Iterator[None]:
        """Runs inside the job, so its events have the job's breadcrumbs and local variables."""
        with sentry_sdk.isolation_scope() as scope:
            describe(scope, job)
            try:
                yield
            except (punctual.GiveBack, punctual.RetryIn, punctual.Stopped):
                raise  # control flow, not errors
            except Exception as error:
                sentry_sdk.capture_exception(error)
                raise
