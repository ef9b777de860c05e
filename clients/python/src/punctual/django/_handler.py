"""Runs one attempt of a Django task in a worker, and sends Django's signals."""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Mapping
from typing import Any, Callable

from asgiref.sync import sync_to_async
from django.utils import timezone

from .._definition import Definition
from .._values import to_json
from ..job import _WORKER_STOPPED, GiveBack, Job, NotRetryable, current_job
from . import _api, _results
from ._api import Status

#: Set when this process starts to run tasks.
worker_id = ""


class TaskDefinition(Definition):
    """Django defines its values as plain JSON, so they are stored without the library's type notes."""

    def __init__(self, task: Any, alias: str, sender: type) -> None:
        super().__init__(task.module_path, _function(task, alias, sender))

    def payload(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Any:
        return to_json(kwargs)

    def arguments(self, job: Job) -> dict[str, Any]:
        return {}

    def encode_result(self, value: Any) -> Any:
        return to_json(value)


def _function(task: Any, alias: str, sender: type) -> Callable[[], Any]:
    def run() -> Any:
        attempt = _Attempt(task, alias, sender)
        attempt.start()
        try:
            return attempt.succeed(attempt.call())
        except BaseException as error:
            attempt.fail(error)
            raise

    async def run_async() -> Any:
        # Receivers run outside the event loop, so that they may use the ORM.
        attempt = _Attempt(task, alias, sender)
        await sync_to_async(attempt.start)()
        try:
            value = await attempt.call()
            return await sync_to_async(attempt.succeed)(value)
        except BaseException as error:
            await sync_to_async(attempt.fail)(error)
            raise

    return run_async if inspect.iscoroutinefunction(task.func) else run


class _Attempt:
    def __init__(self, task: Any, alias: str, sender: type) -> None:
        self._job = job = current_job()
        self._sender = sender
        self._result = _results.ready(task, alias, job.execution_id, job.payload, job.lease["queue"])

    def start(self) -> None:
        job, result, now = self._job, self._result, timezone.now()
        # A lease has only the latest error of the earlier attempts, and not their workers.
        previous = job.lease["previous_error"]
        _results.update(
            result, status=Status.RUNNING, started_at=now, last_attempted_at=now,
            enqueued_at=result.enqueued_at or _results.local(job.lease["due_at"]),
            worker_ids=[*[""] * (job.attempt - 1), worker_id],
            errors=[_results.task_error(previous, "the previous attempt failed")] if previous else [],
        )  # fmt: skip
        self._send(_api.signals.task_started)

    def call(self) -> Any:
        result = self._result
        context = [_api.base.TaskContext(task_result=result)] if result.task.takes_context else []
        return result.task.func(*context, *result.args, **result.kwargs)

    def succeed(self, value: Any) -> Any:
        """Returns the value to store. As with Django's own backends, a value that is not JSON fails the task."""
        stored = plain = _api.normalize_json(value)
        try:
            _results.check_json(plain, "the result")
        except (TypeError, ValueError) as error:
            # Django accepts these values, so the task has succeeded, but they would not be read back unchanged.
            stored = {"result_left_out": True, "reason": str(error)[:1_000]}
        _results.update(self._result, status=Status.SUCCESSFUL, finished_at=timezone.now(), _return_value=plain)
        self._send(_api.signals.task_finished)
        return stored

    def fail(self, error: BaseException) -> None:
        """The status is READY if the task will run again."""
        job, result, kind = self._job, self._result, type(error)
        if result.is_finished:  # cancelled while the receivers of its success ran
            return
        is_released = isinstance(error, GiveBack) or job.stop_reason == _WORKER_STOPPED
        if not is_released:
            text = "".join(traceback.format_exception(kind, error, error.__traceback__))
            path = f"{kind.__module__}.{kind.__qualname__}"
            result.errors.append(_api.base.TaskError(exception_class_path=path, traceback=text))
        if is_released or (job.attempt < job.lease["max_attempts"] and not isinstance(error, NotRetryable)):
            _results.update(result, status=Status.READY)
        else:
            _results.update(result, status=Status.FAILED, finished_at=timezone.now())
        self._send(_api.signals.task_finished)

    def _send(self, signal: Any) -> None:
        # A receiver's exception is logged, and does not change the task's outcome.
        signal.send_robust(self._sender, task_result=self._result)
