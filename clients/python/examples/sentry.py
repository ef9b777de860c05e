"""Sentry: a task's exception becomes an event that names the job. Call `sentry_sdk.init`, then `instrument(app)`."""

from __future__ import annotations

from collections.abc import Iterator

import sentry_sdk

import punctual


def instrument(app: punctual.App) -> None:
    @app.middleware
    def report_errors(job: punctual.Job) -> Iterator[None]:
        with sentry_sdk.isolation_scope() as scope:
            scope.set_tag("task", job.lease["kind"])
            scope.set_context("job", {"id": job.execution_id, "attempt": job.attempt, "queue": job.lease["queue"]})
            try:
                yield
            except (punctual.GiveBack, punctual.RetryIn, punctual.Stopped):
                raise  # control flow, not errors
            except Exception as error:
                sentry_sdk.capture_exception(error)
                raise
