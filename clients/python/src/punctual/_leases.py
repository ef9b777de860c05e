"""The leases that a worker holds, from grant to report, and how many more it should claim.

A lease is unconfirmed, ready, running, or finished with a report to send. All of them are renewed.
Methods do no I/O. The caller holds `lock`, except where a method says that it takes it.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from time import monotonic
from typing import Callable

from . import _reports
from ._protocol import json_text
from ._reports import Report
from ._runner import Finish
from .job import Job

# Prefetch covers this much work for each slot, which hides the round trip of a claim.
_PREFETCH_SECONDS = 0.05
_PREFETCH_PER_SLOT = 16
_PREFETCH_MAX = 256
# A prefetched job that has waited this long is released, so that an idle worker can take it.
_WAIT_SECONDS_MAX = 0.25
_SHORT_LIMIT_SECONDS = 10.0
_ITEMS_MAX = 1_000
_REPORT_BYTES_MAX = 1 << 20
# The server stores this much output together with a report. It takes up to a second to store more.
_SMALL_LOG_BYTES = 4 << 10
_LOG_BACKLOG_BYTES_MAX = 4 << 20

Finished = tuple[Job, Report]


class Leases:
    def __init__(self, slots: int, prefetch_max: int | None, start: Callable[[Job, int, Finish], None]) -> None:
        self.lock = threading.RLock()
        self.can_claim = threading.Condition(self.lock)
        self.can_report = threading.Condition(self.lock)
        self.can_report_large_logs = threading.Condition(self.lock)
        self.timers_changed = threading.Condition(self.lock)
        self.drain_changed = threading.Condition(self.lock)
        self.jobs: dict[tuple[str, int, int], Job] = {}
        self.running = 0
        self.is_draining = False
        #: The claim loop is in a long poll or a pause, so reports need a request of their own.
        self.is_claim_parked = False
        #: When the timer loop wakes next.
        self.timer_at = math.inf
        #: Reports with a large log. They get requests of their own, so that no claim or other report waits for them.
        self.with_large_logs: deque[Finished] = deque()
        self._slots, self._start = slots, start
        self._prefetch_max = min(slots * _PREFETCH_PER_SLOT, _PREFETCH_MAX) if prefetch_max is None else prefetch_max
        self._prefetch = 0
        # A moving average of how long jobs take. None: unknown, and nothing is prefetched.
        self._duration: float | None = None
        self._unconfirmed: set[Job] = set()
        self._ready: deque[Job] = deque()
        self._finished: deque[Finished] = deque()

    def wanted(self) -> int:
        """How many leases to claim now. Waiting until half of the prefetched jobs are gone keeps claims large."""
        if len(self._ready) > self._prefetch // 2:
            return 0
        held = self.running + len(self._ready) + len(self._unconfirmed)
        return min(max(self._slots + self._prefetch - held, 0), _ITEMS_MAX)

    def needs_report_request(self) -> bool:
        """Whether there are reports that no claim will carry soon."""
        return bool(self._finished) and (self.is_draining or self.is_claim_parked or not (self._ready or self.wanted()))

    def add(self, granted: list[Job], now: float) -> None:
        first_timer = math.inf
        for job in granted:
            key = (job.execution_id, job.attempt, job.fencing_token)
            if key in self.jobs:
                continue
            self.jobs[key] = job
            first_timer = min(first_timer, job._renew_at)
            if job._time_up is not None:
                first_timer = min(first_timer, job._time_up - job._limit_notice)
            if job._is_confirmed:
                self._ready.append(job)
            else:
                self._unconfirmed.add(job)
        self.advance()
        if not all(map(_can_wait, self._ready)):
            self._end_prefetch()
        if min(first_timer, now + _WAIT_SECONDS_MAX if self._ready else math.inf) < self.timer_at:
            self.timers_changed.notify()

    def confirm(self, job: Job, now: float) -> None:
        if job in self._unconfirmed:
            self._unconfirmed.remove(job)
            job._ready_at = now
            self._ready.append(job)

    def finish(self, job: Job, report: Report) -> None:
        """Takes the lock."""
        now = monotonic()
        job._accepts_output = False
        with self.lock:
            self.running -= 1
            self._learn(job, now)
            self._queue_report(job, report)
            self.advance()

    def advance(self) -> None:
        """Starts the jobs that have a slot, and wakes the loops that have something to do."""
        if self.is_draining:
            self._release_waiting("the worker is stopping")
            self.drain_changed.notify_all()
        while self._ready and self.running < self._slots:
            job = self._ready.popleft()
            job._started_at = monotonic()
            if job.stop_reason is not None or job._deadline <= job._started_at:
                self._queue_report(job, _reports.release(job.stop_reason or "the lease ended before the job began"))
                continue
            self.running += 1
            self._start(job, self.running, self.finish)
        if self.is_draining or self.wanted():
            self.can_claim.notify()
        if self.needs_report_request():
            self.can_report.notify()

    def take_reports(self, with_large_logs: bool = False) -> list[Finished]:
        """The reports for one request. The caller passes each job to `forget`, or the list to `return_reports`."""
        taken: list[Finished] = []
        size, waiting = 0, self.with_large_logs if with_large_logs else self._finished
        while waiting and len(taken) < _ITEMS_MAX and size < _REPORT_BYTES_MAX:
            job, report = finished = waiting.popleft()
            job._is_reporting = True
            taken.append(finished)
            if len(report) > 1:
                size += len(json_text(report))
            if job._output:
                size += job._output.request_bytes()
        return taken

    def return_reports(self, taken: list[Finished]) -> None:
        for job, _ in taken:
            job._is_reporting = False
        self._finished.extendleft(reversed(taken))
        self.timers_changed.notify()
        self.advance()

    def forget(self, job: Job) -> None:
        self.jobs.pop((job.execution_id, job.attempt, job.fencing_token), None)

    def check_timers(self, now: float) -> float:
        """Stops the jobs whose time is over and releases stalled prefetch. Returns when to check or renew next."""
        for job in [job for job in self._unconfirmed if job._is_lost or job._deadline <= now]:
            self._unconfirmed.remove(job)
            self.forget(job)
        times = [job._deadline for job in self._unconfirmed]
        for job in self.jobs.values():
            stop_at, reason = job._stop_at()
            if stop_at <= now:
                job._stop(reason)
            elif job.stop_reason is None:
                times.append(stop_at)
            if job._wants_renewal(now):
                times.append(job._renew_at)
        self.advance()
        if self._ready and self._ready[0]._ready_at + _WAIT_SECONDS_MAX <= now:
            self._end_prefetch()
        elif self._ready:
            times.append(self._ready[0]._ready_at + _WAIT_SECONDS_MAX)
        return min(times, default=math.inf)

    def _end_prefetch(self) -> None:
        """Releases the prefetched jobs. Prefetch resumes when short jobs have brought the average down again."""
        self._duration, self._prefetch = max(self._duration or 0, _WAIT_SECONDS_MAX), 0
        self._release_waiting("the job was prefetched, but no worker slot became free")
        self.advance()

    def _learn(self, job: Job, now: float) -> None:
        took = now - job._started_at
        if not _can_wait(job):
            took = max(took, _WAIT_SECONDS_MAX)
        self._duration = average = took if self._duration is None else self._duration + (took - self._duration) / 8
        jobs_per_slot = _PREFETCH_SECONDS / max(average, 1e-6)
        self._prefetch = min(int(jobs_per_slot * self._slots), self._prefetch_max) if jobs_per_slot >= 1 else 0

    def _release_waiting(self, reason: str) -> None:
        for job in (*self._unconfirmed, *self._ready):
            self._queue_report(job, _reports.release(reason))
        self._unconfirmed.clear()
        self._ready.clear()

    def _queue_report(self, job: Job, report: Report) -> None:
        if job._is_lost:
            return self.forget(job)
        if job._output and len(job._output) > _SMALL_LOG_BYTES:
            if sum(len(other._output or ()) for other, _ in self.with_large_logs) < _LOG_BACKLOG_BYTES_MAX:
                self.with_large_logs.append((job, report))
                return self.can_report_large_logs.notify()
            job._output.keep_last(_SMALL_LOG_BYTES)
        self._finished.append((job, report))


def _can_wait(job: Job) -> bool:
    """Whether a job may be prefetched. Waiting counts against its time limit, and a crash of the worker costs it an attempt.

    So only a first attempt that is not also the last may wait. That keeps a job that crashes workers from using up the
    attempts of the jobs behind it.
    """
    has_time = job._time_up is None or job._time_up - job._ready_at >= _SHORT_LIMIT_SECONDS
    return has_time and job.attempt == 1 < job.lease["max_attempts"]
