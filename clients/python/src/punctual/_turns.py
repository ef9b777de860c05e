"""Confirms last attempts one at a time, so that a job that blocks or crashes the worker does not spend those behind it."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Iterable
from typing import Callable

from .job import Job

# A handler that neither ends nor crashes in this time no longer delays the next one.
_HEAD_START_SECONDS = 0.005
_BLOCKED_SECONDS = 1.0


class Turns:
    """The caller holds the lock of `Leases`. The event loop calls `on_loop_free` to show that it is not blocked."""

    def __init__(self, on_loop_free: Callable[[], None]) -> None:
        #: The shared event loop, if the job would run on it.
        self.loop_of: Callable[[Job], asyncio.AbstractEventLoop | None] = lambda job: None
        self.job: Job | None = None
        self.check_at = math.inf
        self._on_loop_free = on_loop_free
        self._probed_at: float | None = None

    def give(self, unconfirmed: Iterable[Job], now: float, is_loop_free: bool) -> bool:
        """Lets the next job be confirmed. Returns whether there is one."""
        if is_loop_free:
            self._probed_at = None
        for job in () if self.job else unconfirmed:
            if not job._must_not_renew:
                continue
            loop = self.loop_of(job)
            if loop is None or is_loop_free:
                self.job, job._must_not_renew = job, False
                job._entry = threading.Lock() if loop else None
                return True
            if self._probed_at is None:
                self._probed_at = now
                loop.call_soon_threadsafe(self._on_loop_free)
            if now < self._probed_at + _BLOCKED_SECONDS:
                break
        return False

    def started(self, now: float) -> None:
        self.check_at = now + _HEAD_START_SECONDS

    def end(self) -> None:
        self.job, self.check_at = None, math.inf

    def check(self, now: float) -> Job | None:
        """Ends a turn that is over. Returns its job if a blocked loop kept it from starting, which it then never does."""
        job = self.job
        if job is None or now < self.check_at:
            return None
        if job._entry and not job._entry.locked() and now < job._started_at + _BLOCKED_SECONDS:
            self.started(now)
            return None
        self.end()
        return job if job._entry and job._entry.acquire(blocking=False) else None
