"""Bulk handlers, which take many jobs in one call."""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import timedelta
from time import monotonic
from typing import Any, NamedTuple

from .job import Job, current_job

_SIZE_MAX = 1_000
_WAIT_SECONDS_MAX = 3_600


class BulkLimits(NamedTuple):
    max_size: int
    max_wait: float


def limits(max_size: int, max_wait: float | timedelta) -> BulkLimits:
    seconds = max_wait.total_seconds() if isinstance(max_wait, timedelta) else max_wait
    if not isinstance(max_size, int) or not 1 <= max_size <= _SIZE_MAX:
        raise ValueError(f"max_size must be a whole number from 1 to {_SIZE_MAX}, not {max_size!r}")
    if not isinstance(seconds, (int, float)) or not 0 <= seconds <= _WAIT_SECONDS_MAX:
        raise ValueError(f"max_wait must be a timedelta or a number of seconds up to {_WAIT_SECONDS_MAX}, not {max_wait!r}")
    return BulkLimits(max_size, seconds)


class Group(Job):
    """The jobs of one call, which runners and middleware treat as one job with the first member's lease.

    Its log and its progress go to every member. It is asked to stop when all members are.
    """

    def __init__(self, members: list[Job]) -> None:
        super().__init__(members[0].lease, monotonic(), None, 0.0)
        self.members = members
        #: The members that the handler does not get, because their payload is invalid.
        self.rejected: dict[Job, Exception] = {}
        for member in members:
            member._on_stop = self._stop_if_all_did
        self._stop_if_all_did()

    @property
    def accepted(self) -> list[Job]:
        return [member for member in self.members if member not in self.rejected]

    def outcomes(self, returned: Any) -> list[Any]:
        """The result or the exception of each member, given what the handler returned or raised."""
        accepted = self.accepted
        is_list = isinstance(returned, Sequence) and not isinstance(returned, (str, bytes))
        if not (returned is None or isinstance(returned, BaseException) or (is_list and len(returned) == len(accepted))):
            got = f"{len(returned)} outcomes" if is_list else f"a value of type {type(returned).__name__}"
            returned, is_list = TypeError(
                f"the bulk handler of {self.lease['kind']} returned {got} for {len(accepted)} jobs; "
                "return None, or a list with a result or an exception for each job"
            ), False  # fmt: skip
        found = {**dict(zip(accepted, returned if is_list else [returned] * len(accepted))), **self.rejected}
        return [_instantiated(found[member]) for member in self.members]

    def progress(self, value: Any) -> None:
        for member in self.members:
            member.progress(value)

    def _write(self, data: bytes) -> None:
        for member in self.members:
            member._write(data)

    def _stop_if_all_did(self) -> None:
        if all(member.stop_reason is not None for member in self.members):
            self._stop(self.members[-1].stop_reason or "")


class Collection:
    """Jobs that hold one slot while they wait for more of their kind."""

    def __init__(self, kind: str, limits: BulkLimits, now: float) -> None:
        self.kind, self._max_size = kind, limits.max_size
        self.jobs: list[Job] = []
        self.start_at = now + limits.max_wait
        #: When a claim for just this kind last ended. -inf: one is due, because more jobs may be ready.
        self.claimed_at = -math.inf
        self.is_claiming = False

    @property
    def room(self) -> int:
        return self._max_size - len(self.jobs)

    def add(self, job: Job, now: float) -> None:
        self.jobs.append(job)
        self.claimed_at = -math.inf
        # If the worker crashed during the wait, a last attempt would be lost without having started.
        if job.attempt >= job.lease["max_attempts"]:
            self.start_at = now
        elif job._time_up is not None:
            self.start_at = min(self.start_at, now + (job._time_up - now) / 10)


def _instantiated(outcome: Any) -> Any:
    """As with `raise`, an exception class stands for an instance."""
    try:
        return outcome() if isinstance(outcome, type) and issubclass(outcome, BaseException) else outcome
    except Exception as error:  # the class needs arguments
        return error


def members_of(job: Job) -> list[Job]:
    return job.members if isinstance(job, Group) else [job]


def current_jobs() -> list[Job]:
    """In a bulk task: the job of each item, in the order of the items. In any other task: its one job."""
    job = current_job()
    return job.accepted if isinstance(job, Group) else [job]
