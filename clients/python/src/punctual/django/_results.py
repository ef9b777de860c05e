"""Converts between Django's tasks and results and Punctual's payloads, leases and executions."""

from __future__ import annotations

import dataclasses
import math
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.conf import settings
from django.utils import timezone

from ..calls import Execution
from ..handle import ResultUnavailable
from ..job import _instant
from . import _api
from ._api import Status

_STATUSES = {"leased": Status.RUNNING, "succeeded": Status.SUCCESSFUL}
_NOT_ERRORS = (None, "succeeded", "released", "undelivered", "start_unconfirmed")
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_BaseResult: Any = _api.base.TaskResult


class TaskResult(_BaseResult):
    """Django's `TaskResult`, whose `return_value` raises `ResultUnavailable` if the value could not be stored."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        if isinstance(value := super().return_value, ResultUnavailable):
            raise value
        return value


def update(result: TaskResult, **fields: Any) -> TaskResult:
    """A result is frozen for everyone but its backend."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)
    return result


def check_json(value: Any, place: str) -> None:
    """Raises for the values that Django's `normalize_json` lets through but JSON would change."""
    if isinstance(value, dict):
        for key, one in value.items():
            if not isinstance(key, str):
                raise TypeError(f"{place} has the key {key!r}, but JSON has only string keys; convert it with str()")
            if not key.isascii():
                check_json(key, f"{place}: the key {key!r}")
            check_json(one, f"{place}[{key!r}]")
    elif isinstance(value, list):
        for index, one in enumerate(value):
            check_json(one, f"{place}[{index}]")
    elif isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"{place} is {value}, which JSON cannot hold; pass a string or None")
    elif isinstance(value, str) and not value.isascii() and _SURROGATE.search(value):
        raise ValueError(f"{place} has a lone surrogate, which is not a character; remove it, or encode the text as Base64")


def normalized(args: Any, kwargs: Mapping[str, Any], task: Any) -> dict[str, Any]:
    """The payload's `args` and `kwargs`, as Django defines them: tuples become lists, and bytes become text."""

    def one(value: Any, place: str) -> Any:
        try:
            plain = _api.normalize_json(value)
        except (TypeError, ValueError) as error:
            kind = TypeError if isinstance(error, TypeError) else ValueError
            fix = "pass JSON values, such as a primary key in place of a model"
            raise kind(f"{error} in {place} of {task.module_path}; {fix}") from None
        check_json(plain, f"cannot enqueue {task.module_path}: {place}")
        return plain

    return {
        "args": [one(value, f"argument {index + 1}") for index, value in enumerate(args)],
        "kwargs": {name: one(value, f"argument {name!r}") for name, value in kwargs.items()},
    }


def ready(task: Any, alias: str, result_id: str, payload: Any, queue: str) -> TaskResult:
    """The result of a task that has not started. Other programs may submit a payload that has only some of the fields."""
    payload = {} if payload is None else payload
    if not isinstance(payload, dict) or not payload.keys() <= {"args", "kwargs", "priority", "run_after", "enqueued_at"}:
        raise TypeError(f'the payload of {task.module_path} must look like {{"args": [], "kwargs": {{}}}}')
    if not isinstance(payload.get("args", []), list) or not isinstance(payload.get("kwargs", {}), dict):
        raise TypeError(f"in the payload of {task.module_path}, args must be a list and kwargs an object")
    changes = {
        "backend": alias, "queue_name": queue, "priority": payload.get("priority", task.priority),
        "run_after": local(payload.get("run_after")),
    }  # fmt: skip
    # Not `using`, whose validation would make a stored task unreadable once its queue has left the settings.
    copy = object.__new__(type(task))
    for field in dataclasses.fields(task):
        object.__setattr__(copy, field.name, changes.get(field.name, getattr(task, field.name)))
    return TaskResult(
        task=copy, id=result_id, status=Status.READY, enqueued_at=local(payload.get("enqueued_at")), started_at=None,
        finished_at=None, last_attempted_at=None, args=payload.get("args", []), kwargs=payload.get("kwargs", {}),
        backend=alias, errors=[], worker_ids=[],
    )  # fmt: skip


def of_execution(task: Any, alias: str, execution: Execution) -> TaskResult:
    result = ready(task, alias, execution["execution_id"], execution.get("payload"), execution["queue"])
    attempts, state = execution["attempts"], execution["state"]
    status = _STATUSES.get(state) or (Status.FAILED if execution["finished_at"] else Status.READY)
    # A released lease repeats its attempt's number, and the server keeps only some of many attempts.
    workers = {one["attempt"]: one["worker_id"] for one in attempts}
    failed = [one for one in attempts if one["outcome"] not in _NOT_ERRORS]
    errors = [task_error(one["error"], f"attempt {one['attempt']} ended as {one['outcome']}") for one in failed]
    if status == Status.FAILED and (state != "dead_lettered" or not errors):
        errors.append(task_error(None, f"the task ended as {state} ({execution['final_reason']})"))
    value = execution["result"]
    if isinstance(value, dict) and value.get("result_left_out") is True:
        reason = value.get("reason") or f"it has {value.get('bytes')} bytes, and the limit is {value.get('max')}"
        value = ResultUnavailable(f"{task.module_path} {result.id} succeeded, but its result was not stored: {reason}")
    # The caller's time is earlier for a row of the outbox. If it is later, the caller's clock is ahead.
    enqueued_at = min(filter(None, [result.enqueued_at, local(execution["created_at"])]), default=None)
    return update(
        result, status=status, enqueued_at=enqueued_at,
        started_at=local(execution["started_at"]), finished_at=local(execution["finished_at"]),
        last_attempted_at=local(attempts[-1]["leased_at"]) if attempts else None, errors=errors, _return_value=value,
        worker_ids=[workers.get(number + 1, "") for number in range(execution["attempts_started"])],
    )  # fmt: skip


def task_error(reported: Any, otherwise: str) -> Any:
    """An attempt that raised nothing, such as one whose worker died, appears as `punctual.TaskFailed`."""
    details = reported.get("details") if isinstance(reported, dict) else None
    if isinstance(details, dict) and "class" in details:
        return _api.base.TaskError(exception_class_path=details["class"], traceback=details.get("stack", ""))
    text = f"{otherwise}: {reported}" if reported else otherwise
    return _api.base.TaskError(exception_class_path="punctual.TaskFailed", traceback=f"punctual.TaskFailed: {text}\n")


def aware(moment: datetime) -> datetime:
    """Without USE_TZ, Django's times are naive and in TIME_ZONE."""
    return moment if timezone.is_aware(moment) else timezone.make_aware(moment, timezone.get_default_timezone())


def local(text: str | None) -> datetime | None:
    if text is None:
        return None
    return _instant(text) if settings.USE_TZ else timezone.make_naive(_instant(text), timezone.get_default_timezone())
