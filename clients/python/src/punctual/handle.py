"""Handles of enqueued tasks: wait for the result, look at the state, or cancel."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._values import from_json
from .calls import CancelResult, Execution
from .errors import Error

if TYPE_CHECKING:
    from .app import App

R = TypeVar("R")

_FINAL_STATES = ("succeeded", "cancelled", "dead_lettered", "expired")
_POLL_SECONDS = 20.0


class TaskFailed(Error):
    """The execution ended without success. `error` is what its last attempt reported, if anything."""

    def __init__(self, execution: Execution) -> None:
        self.execution = execution
        self.state = execution["state"]
        self.error: Any = next((one["error"] for one in reversed(execution["attempts"]) if one.get("error")), None)
        message = f"{execution['kind']} {execution['execution_id']} ended as {self.state}"
        if isinstance(self.error, dict):
            message += f": {self.error.get('type')}: {self.error.get('message')}"
        super().__init__(message)


class ResultUnavailable(Error):
    """The result was too large or was not JSON, or it is that of a parent that did not succeed."""


class _Reference(Generic[R]):
    def __init__(self, app: App, tenant: str, execution_id: str, result_type: Any = Any) -> None:
        #: The execution id.
        self.id = execution_id
        self.tenant = tenant
        self._app, self._result_type = app, result_type

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.tenant}/{self.id}>"

    def _is_final(self, execution: Execution, until: float | None) -> bool:
        # `finished_at` also covers final states that a later server may add.
        if execution["state"] in _FINAL_STATES or execution.get("finished_at"):
            return True
        if until is not None and until <= monotonic():
            raise TimeoutError(f"{execution['kind']} {self.id} is still {execution['state']}")
        return False

    def _result(self, execution: Execution) -> R:
        if execution["state"] != "succeeded":
            raise TaskFailed(execution)
        result: R = _restored(f"{execution['kind']} {self.id}", execution["result"], self._result_type)
        return result


def _restored(job: str, stored: Any, result_type: Any) -> Any:
    if isinstance(stored, dict) and stored.get("result_left_out") is True:
        reason = stored.get("reason") or f"it has {stored.get('bytes')} bytes, and the limit is {stored.get('max')}"
        raise ResultUnavailable(f"{job} succeeded, but its result was not stored: {reason}")
    return from_json(stored, result_type)


def _wait_ms(until: float | None) -> int:
    return int(1000 * (_POLL_SECONDS if until is None else min(max(until - monotonic(), 0) + 0.001, _POLL_SECONDS)))


class Handle(_Reference[R]):
    """An enqueued task."""

    def result(self, timeout: float | None = None) -> R:
        """Waits for the task's return value. Raises `TaskFailed`, or `TimeoutError` after `timeout` seconds."""
        until = None if timeout is None else monotonic() + timeout
        while True:
            execution = self._app.client.get_execution(self.tenant, self.id, wait_ms=_wait_ms(until), view="basic")
            if self._is_final(execution, until):
                return self._result(execution)

    def execution(self) -> Execution:
        """The execution as it is now, with its state, progress and attempts."""
        return self._app.client.get_execution(self.tenant, self.id)

    def cancel(self) -> CancelResult:
        """Cancels the task. If it is running, it is asked to stop at its next lease renewal."""
        return self._app.client.cancel_execution(self.tenant, self.id)


class AsyncHandle(_Reference[R]):
    """`Handle` for asyncio."""

    async def result(self, timeout: float | None = None) -> R:
        """Waits for the task's return value. Raises `TaskFailed`, or `TimeoutError` after `timeout` seconds."""
        until = None if timeout is None else monotonic() + timeout
        while True:
            client = self._app.async_client
            execution = await client.get_execution(self.tenant, self.id, wait_ms=_wait_ms(until), view="basic")
            if self._is_final(execution, until):
                return self._result(execution)

    async def execution(self) -> Execution:
        """The execution as it is now, with its state, progress and attempts."""
        return await self._app.async_client.get_execution(self.tenant, self.id)

    async def cancel(self) -> CancelResult:
        """Cancels the task. If it is running, it is asked to stop at its next lease renewal."""
        return await self._app.async_client.cancel_execution(self.tenant, self.id)
