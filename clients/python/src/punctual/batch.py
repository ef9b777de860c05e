"""Batches: groups of jobs with counts, and follow-up tasks that run when all of them have ended."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypedDict, cast
from urllib.parse import urlencode

from ._deadline import Deadline
from .calls import Batch, CreateBatch, _part
from .errors import Error
from .submission import Duration, Submission, _check_names, _span

if TYPE_CHECKING:
    from .app import App

_POLL_SECONDS_MAX = 1.0
# Tells a request of `wait` from one of `get`. The fake client of `punctual.testing` runs the jobs when it sees this.
_WAITING = {"Prefer": "wait=0"}


class BatchOptions(TypedDict, total=False):
    """Options of `App.create_batch`. A follow-up is a result of `Task.prepare`, and is submitted at most once."""

    on_success: Submission
    """Runs when all jobs have succeeded."""
    on_failure: Submission
    """Runs when all jobs have ended and at least one did not succeed, or when the batch has expired."""
    on_end: Submission
    """Runs in both cases. A cancelled batch has no follow-ups."""
    description: str
    labels: Mapping[str, str]
    expires_after: Duration
    """The batch expires unless it is sealed within this time (default: one day)."""
    queue: str
    """A token needs access to this queue to see the batch (default: the app's queue)."""


def _creation(options: Mapping[str, Any], tenant: str, queue: str) -> CreateBatch:
    _check_names(options, BatchOptions)
    body = {"queue": queue, **{name: value for name, value in options.items() if value is not None}}
    if "expires_after" in body:
        body["expires_after"] = _span("expires_after", body["expires_after"])
    if "labels" in body:
        body["labels"] = dict(body["labels"])
    for name in body.keys() & {"on_success", "on_failure", "on_end"}:
        one = body[name]
        if not isinstance(one, Submission):
            raise TypeError(f"{name} takes a prepared call, as in {name}=send_report.prepare(to=...)")
        if one.batch or one.idempotency_key or one.tenant != tenant:
            raise ValueError(f"{name} cannot have the options batch, idempotency_key or tenant")
        if one.body.get("sequence") or one._debounce:
            raise ValueError(f"{name} cannot have the options sequence or keep_latest")
        body[name] = one.body
    return cast(CreateBatch, body)


class _Reference:
    def __init__(self, app: App, tenant: str, batch_id: str, added_by: str | None = None) -> None:
        #: The batch id. `App.batch(id)` turns it back into a handle.
        self.id = batch_id
        self.tenant = tenant
        self._app = app
        self._path = f"/v1/tenants/{_part(tenant)}/batches/{_part(batch_id)}"
        self._query = urlencode({"batch": batch_id, **({"added_by": added_by} if added_by else {})})

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.tenant}/{self.id}>"

    def _timeout_error(self, batch: Batch) -> TimeoutError:
        if batch["state"] == "open":
            return TimeoutError(f"batch {self.id} cannot end because it is not sealed; call seal() after adding its jobs")
        return TimeoutError(f"batch {self.id} still has {batch['counts']['open']} unfinished jobs")


def _pauses(deadline: Deadline) -> Iterator[float]:
    """The pause before each poll, until the timeout."""
    pause = 0.02
    yield 0.0
    while left := deadline.left():
        yield min(pause, left)
        pause = min(pause * 1.5, _POLL_SECONDS_MAX)


class BatchHandle(_Reference):
    """A batch. Add jobs with `task.options(batch=batch).enqueue(...)`.

    A `with` block seals the batch at its end, or cancels it if the block raises.
    """

    def get(self) -> Batch:
        """The batch as it is now, with its `state` and `counts`."""
        return self._app.client.get_batch(self.tenant, self.id)

    def seal(self) -> Batch:
        """Lets the batch end. From now on, only its own running jobs can add to it."""
        return self._app.client.seal_batch(self.tenant, self.id)

    def wait(self, timeout: float | None = None) -> Batch:
        """Returns the batch when it has ended, in any `state`. Raises `TimeoutError` after `timeout` seconds."""
        deadline = Deadline(timeout)
        for pause in _pauses(deadline):
            time.sleep(pause)
            batch: Batch = deadline.get(self._app.client, self._path, _WAITING)
            if batch["ended_at"]:
                return batch
        raise self._timeout_error(batch)

    def cancel(self) -> Batch:
        """Cancels the unfinished jobs. No follow-up runs."""
        return self._app.client.cancel_batch(self.tenant, self.id)

    def retry_failed(self) -> Batch:
        """Runs the failed jobs again. If they succeed, `on_success` runs."""
        return self._app.client.retry_batch(self.tenant, self.id)

    def __enter__(self) -> BatchHandle:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.seal()
            return
        # The block's own exception matters more. A batch that stays open expires.
        with contextlib.suppress(Error):
            self.cancel()


class AsyncBatchHandle(_Reference):
    """`BatchHandle` for asyncio."""

    async def get(self) -> Batch:
        """The batch as it is now, with its `state` and `counts`."""
        return await self._app.async_client.get_batch(self.tenant, self.id)

    async def seal(self) -> Batch:
        """Lets the batch end. From now on, only its own running jobs can add to it."""
        return await self._app.async_client.seal_batch(self.tenant, self.id)

    async def wait(self, timeout: float | None = None) -> Batch:
        """Returns the batch when it has ended, in any `state`. Raises `TimeoutError` after `timeout` seconds."""
        deadline = Deadline(timeout)
        for pause in _pauses(deadline):
            await asyncio.sleep(pause)
            batch: Batch = await deadline.get_async(self._app.async_client, self._path, _WAITING)
            if batch["ended_at"]:
                return batch
        raise self._timeout_error(batch)

    async def cancel(self) -> Batch:
        """Cancels the unfinished jobs. No follow-up runs."""
        return await self._app.async_client.cancel_batch(self.tenant, self.id)

    async def retry_failed(self) -> Batch:
        """Runs the failed jobs again. If they succeed, `on_success` runs."""
        return await self._app.async_client.retry_batch(self.tenant, self.id)

    async def __aenter__(self) -> AsyncBatchHandle:
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        if kind is None:
            await self.seal()
            return
        with contextlib.suppress(Error):
            await self.cancel()
