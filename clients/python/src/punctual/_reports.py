"""Turns what a handler returned or raised into a report that the server accepts. No value makes these functions raise."""

from __future__ import annotations

import asyncio
import logging
import traceback
from typing import Any

from ._bulk import Group
from ._protocol import json_text
from ._results import RESULT_MAX
from ._values import to_json
from .job import _WORKER_STOPPED, GiveBack, Job, NotRetryable, RetryIn, Stopped

log = logging.getLogger("punctual")
Report = dict[str, Any]

# Together below the server's limit of 16 KiB for an error.
_MESSAGE_BYTES_MAX = 4_000
_STACK_BYTES_MAX = 11_000


def success(job: Job, result: Any) -> Report:
    """The work is done, so a result that cannot be stored is left out. A retry would repeat the side effects."""
    if isinstance(job, Group):
        return _of_group(job, result)
    if not job._is_overdue:
        job._outcome = result
    if result is None:
        return {"action": "complete"}
    try:
        result = (job._encode_result or to_json)(result)
        size = len(json_text(result))
    except Exception as error:
        log.warning("%s %s succeeded, but its result is not stored: %s", job.lease["kind"], job.execution_id, error)
        return {"action": "complete", "result": {"result_left_out": True, "reason": _cut(_message(error), 1_000)}}
    if size > RESULT_MAX:
        log.warning("%s %s succeeded, but its result is too large to store", job.lease["kind"], job.execution_id)
        result = {"result_left_out": True, "bytes": size, "max": RESULT_MAX}
    return {"action": "complete", "result": result}


def failure(job: Job, error: BaseException) -> Report:
    if isinstance(job, Group):
        return _of_group(job, error)
    if isinstance(error, GiveBack):
        return release(_cut(_message(error), 1_000), _millis(error, 86_400))
    if job.stop_reason == _WORKER_STOPPED:
        return release("shutdown")
    if not job._is_overdue:
        is_cancelled = job.stop_reason and isinstance(error, asyncio.CancelledError)
        job._outcome = Stopped(job.stop_reason).with_traceback(error.__traceback__) if is_cancelled else error
    stack = _stack(error)
    log.warning("%s %s failed, attempt %d", job.lease["kind"], job.execution_id, job.attempt, exc_info=error)
    described: dict[str, Any] = {
        "type": _cut(type(error).__name__, 128),
        "message": _cut(_message(error) or job.stop_reason or "", _MESSAGE_BYTES_MAX),
        "details": {"stack": stack, "class": _cut(f"{type(error).__module__}.{type(error).__qualname__}", 256)},
    }
    retryable = is_retryable(job, error)
    entry = job._non_retryable_entry and job._non_retryable_entry(error)
    if entry and entry != described["type"] and not retryable and not isinstance(error, NotRetryable):
        described["details"]["non_retryable"] = _cut(entry, 128)
        message = "%s %s is not retried, because %s is a subclass of %s, which non_retryable lists"
        log.warning(message, job.lease["kind"], job.execution_id, described["type"], entry)
    retry_in_ms = _millis(error, 2_592_000) if isinstance(error, RetryIn) else None
    return {"action": "fail", "error": described, "retryable": retryable, "retry_in_ms": retry_in_ms}


def is_retryable(job: Job, error: BaseException) -> bool:
    return not isinstance(error, NotRetryable) and bool(job.stop_reason or not job._may_retry or job._may_retry(error))


def overdue(job: Job) -> Report:
    """Ends the attempt of a handler that still runs."""
    message = "%s %s is overdue: its handler still runs, although %s. Only a worker with --processes can kill it"
    log.warning(message, job.lease["kind"], job.execution_id, job.stop_reason)
    job._is_overdue, job._outcome = True, Stopped(job.stop_reason)
    return {"action": "fail", "error": {"type": "Stopped", "message": job.stop_reason}}


def _of_group(group: Group, returned: Any) -> Report:
    """Has the report of each member under "members". An exception that several members share is logged once."""
    failures: dict[tuple[int, str | None], tuple[Report, Any]] = {}
    reports, outcomes = [], group.outcomes(returned)
    for member, outcome in zip(group.members, outcomes):
        if not isinstance(outcome, BaseException):
            reports.append(success(member, outcome))
            continue
        key = (id(outcome), member.stop_reason)
        report, member._outcome = failures.get(key) or failures.setdefault(key, (failure(member, outcome), member._outcome))
        reports.append(report)
    return {"members": reports}


def release(reason: str, delay_ms: int | None = None) -> Report:
    return {"action": "release", "reason": reason, "delay_ms": delay_ms}


def without_user_data(report: Report) -> Report:
    """The same outcome for a server that rejected the report."""
    replacements = {
        "result": {"result_left_out": True, "reason": "the server rejected the result"},
        "error": {
            "type": "Error",
            "message": "the job failed, but the server rejected its error text; see the worker's log",
        },
        "reason": None,
    }
    return {name: replacements.get(name, value) for name, value in report.items()}


def _message(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return f"<{type(error).__name__} whose __str__ failed>"


def _stack(error: BaseException) -> str:
    try:
        parts = traceback.format_exception(type(error), error, error.__traceback__)
    except Exception:
        parts = traceback.format_tb(error.__traceback__)
    # Each part is cut first, so that a long message does not displace the frames.
    return _cut("".join(_cut(part, 1_000) for part in parts), _STACK_BYTES_MAX, keep_end=True)


def _cut(text: str, bytes_max: int, keep_end: bool = False) -> str:
    """Valid Unicode that takes at most `bytes_max` bytes inside a JSON string."""
    # File names that are not UTF-8 appear as lone surrogates.
    text = text.encode(errors="backslashreplace").decode()
    while (size := len(json_text(text)) - 2) > bytes_max:
        kept = min(len(text) * bytes_max // size, len(text) - 1)
        text = text[len(text) - kept :] if keep_end else text[:kept]
    return text


def _millis(error: GiveBack | RetryIn, seconds_max: int) -> int | None:
    try:
        return int(min(max(to_json(error.seconds), 0), seconds_max) * 1000)
    except (AttributeError, TypeError, ValueError):
        log.warning("ignoring the delay of %s, which is not a number of seconds", type(error).__name__)
        return None
