"""Confirms a last attempt only when it can start at once, so that a crash or a blocked event loop does not spend it."""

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
        #: Whether each job waits until the one before it has started.
        self.is_single = True
        #: The jobs whose turn it is, and whether each was started.
        self.jobs: dict[Job, bool] = {}
        self.check_at = math.inf
        self._on_loop_free = on_loop_free
        self._probed_at: float | None = None

    def give(self, unconfirmed: Iterable[Job], free_slots: int, now: float, is_loop_free: bool) -> bool:
        """Lets the next jobs be confirmed. Returns whether there are any."""
        if is_loop_free:
            self._probed_at = None
        before = len(self.jobs)
        for job in unconfirmed:
            if len(self.jobs) - before >= free_slots or (self.is_single and self.jobs):
                break
            if not job._must_not_renew:
                continue
            loop = self.loop_of(job)
            if loop is None or is_loop_free:
                self.jobs[job] = job._must_not_renew = False
                job._entry = threading.Lock() if loop else None
            elif not self.probe(loop, now):
                break
        return len(self.jobs) > before

    def probe(self, loop: asyncio.AbstractEventLoop, now: float) -> bool:
        """Asks the loop for a sign of life. Returns whether it is blocked."""
        if self._probed_at is None:
            self._probed_at = now
            loop.call_soon_threadsafe(self._on_loop_free)
        return now >= self._probed_at + _BLOCKED_SECONDS

    def started(self, job: Job, now: float) -> None:
        self.jobs[job], self.check_at = True, now + _HEAD_START_SECONDS

    def check(self, now: float) -> list[Job]:
        """Ends the turns that are over. Returns the jobs that a blocked loop kept from starting, and that now never do."""
        if now < self.check_at:
            return []
        blocked, self.check_at = [], math.inf
        for job in [job for job, is_started in self.jobs.items() if is_started]:
            if job._entry and not job._entry.locked() and now < job._started_at + _BLOCKED_SECONDS:
                self.started(job, now)
                continue
            del self.jobs[job]
            if job._entry and job._entry.acquire(blocking=False):
                blocked.append(job)
        return blocked
