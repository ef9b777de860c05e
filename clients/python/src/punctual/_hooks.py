"""Calls the hooks `on_succeeded` and `on_failed`, in a thread of their own so that they delay no renewal or report."""

from __future__ import annotations

import contextlib
import inspect
import io
import logging
import math
import pickle
from collections.abc import Mapping
from contextvars import Context
from queue import SimpleQueue
from time import monotonic
from typing import Any, Callable, TypeVar

from . import _django_hooks, _green, _results
from ._reports import Report
from ._runner import Handlers
from .errors import Error
from .job import Job, Stopped, _current

log = logging.getLogger("punctual")
SucceededHook = TypeVar("SucceededHook", bound=Callable[[Job, Any], Any])
FailedHook = TypeVar("FailedHook", bound=Callable[[Job, BaseException, bool], Any])

# While this many jobs wait for their hooks, the worker claims no more.
_BACKLOG_MAX = 1_000
_STUCK_SECONDS = 60.0


class HookQueue:
    def __init__(self, handlers: Handlers) -> None:
        self._handlers = handlers
        self._waiting: SimpleQueue[tuple[Job, Report, Mapping[str, Any]] | None] = _green.new_queue()
        self._called_at = math.inf

    def add(self, job: Job, report: Report, response: Mapping[str, Any]) -> None:
        """`response` is the server's result for the report, or empty if there was none."""
        if self._handlers.succeeded or self._handlers.failed:
            self._waiting.put((job, report, response))
        else:
            job._outcome = None  # an exception's frames refer to the job

    def is_full(self) -> bool:
        return self._waiting.qsize() >= _BACKLOG_MAX

    def stall(self) -> str | None:
        return "a hook does not return" if self.is_full() and self._called_at + _STUCK_SECONDS < monotonic() else None

    def run(self, wait_for: Callable[[Any], Any]) -> None:
        while ended := self._waiting.get():
            self._called_at = monotonic()
            _django_hooks.refresh_connections()
            Context().run(call, self._handlers, *ended, wait_for)
            _django_hooks.refresh_connections()

    def close(self) -> None:
        self._waiting.put(None)


def call(handlers: Handlers, job: Job, report: Report, response: Mapping[str, Any], wait_for: Callable[[Any], Any]) -> None:
    """The caller provides a fresh `Context`."""
    is_accepted, reason = response.get("status") == "ok", response.get("final_reason") or response.get("reason")
    is_final = bool(response.get("final_reason")) or reason in ("total_timeout", "cancelled")
    hooks: list[Any]
    if report["action"] == "complete" and is_accepted:
        hooks, arguments = handlers.succeeded, [_outcome(job, report)]
    elif report["action"] != "release" or is_final:
        cause = job.stop_reason or f"the server did not record the outcome ({reason or 'no response'})"
        error = _outcome(job, report) if report["action"] == "fail" else None
        is_final = is_final or (not is_accepted and job.attempt >= job.lease["max_attempts"])
        hooks, arguments = handlers.failed, [error if isinstance(error, BaseException) else Stopped(cause), is_final]
    else:
        return
    _current.set(job)
    for hook in hooks:
        try:
            if inspect.isawaitable(result := hook(job, *arguments)):
                wait_for(result)
        except BaseException:
            log.exception("a hook failed for %s %s", job.lease["kind"], job.execution_id)


class _Pickled(bytes):
    """What a handler returned or raised in a child process."""


class _Pickler(pickle.Pickler):
    """By default, unpickling calls an exception's class with `args`, which fails for most custom constructors."""

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, BaseException):
            return NotImplemented
        base: Any = next(one for one in type(value).__mro__ if one.__module__ == "builtins")
        if type(value).__reduce__ is not base.__reduce__:
            return NotImplemented
        kind, args, *state = base.__reduce__(value)
        attributes = {name: one for name, one in dict(*state).items() if _can_pickle(one)}
        return _rebuilt_error, (kind, base, [one if _can_pickle(one) else str(one) for one in args], attributes)


def _can_pickle(value: Any) -> bool:
    with contextlib.suppress(Exception):
        return bool(pickle.dumps(value))
    return False


def _rebuilt_error(kind: Any, base: Any, args: list[Any], attributes: dict[str, Any]) -> Any:
    error = kind.__new__(kind, *args)
    base.__init__(error, *args)
    for name, one in attributes.items():
        BaseException.__setattr__(error, name, one)
    return error


def pickled(outcome: Any) -> bytes:
    with contextlib.suppress(Exception):
        _Pickler(stream := io.BytesIO()).dump(outcome)
        return _Pickled(stream.getvalue())
    return _Pickled()


def _outcome(job: Job, report: Report) -> Any:
    if not isinstance(job._outcome, _Pickled):
        return job._outcome
    error = report.get("error")
    try:
        outcome = pickle.loads(job._outcome)
    except Exception:
        outcome = (
            Error(f"{error['type']}: {error['message']}") if error else _results.decode_foreign({"result": None, **report})
        )
    if error and isinstance(outcome, BaseException):
        # A traceback cannot be pickled.
        BaseException.__setattr__(outcome, "__cause__", Error(error.get("details", {}).get("stack", "")))
    return outcome
