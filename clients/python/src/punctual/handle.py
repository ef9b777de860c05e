"""Handles of enqueued tasks: wait for the result, look at the state, or cancel."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _results
from ._deadline import Deadline
from ._type_notes import Scope
from .calls import CancelResult, Execution, _part
from .errors import Error

if TYPE_CHECKING:
    from .app import App

R = TypeVar("R")

_FINAL_STATES = ("succeeded", "cancelled", "dead_lettered", "expired")


class TaskFailed(Error):
    """The execution ended without success. `error` is what its last attempt reported, if anything."""

    def __init__(self, execution: Execution) -> None:
        self.execution = execution
        self.state = execution["state"]
        self.error: Any = next((one["error"] for one in reversed(execution["attempts"]) if one.get("error")), None)
        message = f"{execution['kind']} {execution['execution_id']} ended as {self.state}"
        if isinstance(self.error, dict):
            message += f": {self.error.get('type')}: {self.error.get('message')}"
        elif reason := execution.get("final_reason"):
            message += f": {reason}"
            if execution["attempts"] and (outcome := execution["attempts"][-1].get("outcome")):
                message += f"; its last attempt ended as {outcome}"
        super().__init__(message)


class ResultUnavailable(Error):
    """The result was too large or could not be stored unchanged, or it is that of a parent that did not succeed."""


class _Reference(Generic[R]):
    def __init__(self, app: App, tenant: str, execution_id: str, result_type: Any = Any, scope: Scope | None = None) -> None:
        #: The execution id.
        self.id = execution_id
        self.tenant = tenant
        self._app, self._result_type, self._scope = app, result_type, scope

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.tenant}/{self.id}>"

    def _path(self) -> str:
        return f"/v1/tenants/{_part(self.tenant)}/executions/{_part(self.id)}"

    def _is_final(self, execution: Execution, deadline: Deadline) -> bool:
        # `finished_at` also covers final states that a later server may add.
        if execution["state"] in _FINAL_STATES or execution.get("finished_at"):
            return True
        if not deadline.left():
            raise TimeoutError(f"{execution['kind']} {self.id} is still {execution['state']}")
        return False

    def _result(self, execution: Execution) -> R:
        if execution["state"] != "succeeded":
            raise TaskFailed(execution)
        result: R = _restored(f"{execution['kind']} {self.id}", execution, self._result_type, self._scope)
        return result


def _restored(job: str, holder: Mapping[str, Any], result_type: Any, scope: Scope | None = None) -> Any:
    if reason := _results.problem_of(holder):
        raise ResultUnavailable(f"{job} succeeded, but its result was not stored or cannot be restored: {reason}")
    return _results.decode(holder, result_type, scope or Scope([result_type], {}))


class Handle(_Reference[R]):
    """An enqueued task."""

    def result(self, timeout: float | None = None) -> R:
        """Waits for the task's return value. Raises `TaskFailed`, or `TimeoutError` after `timeout` seconds."""
        deadline = Deadline(timeout)
        while True:
            execution = deadline.get(self._app.client, self._path())
            if self._is_final(execution, deadline):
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
        deadline = Deadline(timeout)
        while True:
            execution = await deadline.get_async(self._app.async_client, self._path())
            if self._is_final(execution, deadline):
                return self._result(execution)

    async def execution(self) -> Execution:
        """The execution as it is now, with its state, progress and attempts."""
        return await self._app.async_client.get_execution(self.tenant, self.id)

    async def cancel(self) -> CancelResult:
        """Cancels the task. If it is running, it is asked to stop at its next lease renewal."""
        return await self._app.async_client.cancel_execution(self.tenant, self.id)
