"""The leases that a worker holds, from grant to report, and how many more it should claim.

A lease is unconfirmed, ready, collected for a bulk handler, running, finished with progress to send, or finished with a
report to send. All of them are renewed.
Methods do no I/O. The caller holds `lock`, except where a method says that it takes it.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Mapping
from time import monotonic
from typing import Callable

from . import _reports
from ._bulk import BulkLimits, Collection, Group, members_of
from ._protocol import json_text
from ._reports import Report
from ._runner import Finish
from ._turns import Turns
from .job import Job

#: Changed progress is sent this often.
PROGRESS_SECONDS = 0.5
# Prefetch covers this much work for each slot, which hides the round trip of a claim.
_PREFETCH_SECONDS = 0.05
_PREFETCH_PER_SLOT = 16
_PREFETCH_MAX = 256
# A prefetched job that has waited this long is released, so that an idle worker can take it.
_WAIT_SECONDS_MAX = 0.25
_SHORT_LIMIT_SECONDS = 10.0
#: How long after the end of its lease a report is still retried. The server accepts a repeat of one that arrived.
REPORT_SECONDS_AFTER_LEASE = 60.0
_OVERDUE_SECONDS_MAX = 5.0
_ITEMS_MAX = 1_000
_REPORT_BYTES_MAX = 1 << 20
# The server stores this much output together with a report. It takes up to a second to store more.
_SMALL_LOG_BYTES = 4 << 10
_LOG_BACKLOG_BYTES_MAX = 4 << 20

Finished = tuple[Job, Report]


class Leases:
    def __init__(
        self,
        slots: int,
        prefetch_max: int | None,
        start: Callable[[Job, int, Finish], None],
        bulk: Mapping[str, BulkLimits] | None = None,
    ) -> None:
        self.lock = threading.RLock()
        self.can_claim = threading.Condition(self.lock)
        self.can_report = threading.Condition(self.lock)
        self.can_report_large_logs = threading.Condition(self.lock)
        self.timers_changed = threading.Condition(self.lock)
        self.drain_changed = threading.Condition(self.lock)
        self.jobs: dict[tuple[str, int, int], Job] = {}
        #: The slots in use. All jobs of one call of a bulk handler count as one.
        self.running = 0
        #: Whether the latest claim got all the jobs that it asked for. Otherwise there is nothing to prefetch.
        self.has_backlog = True
        self.is_draining = False
        #: The claim loop is in a long poll or a pause, so reports need a request of their own.
        self.is_claim_parked = False
        #: When the timer loop wakes next.
        self.timer_at = math.inf
        #: Reports with a large log. They get requests of their own, so that no claim or other report waits for them.
        self.with_large_logs: deque[Finished] = deque()
        self.turns = Turns(self._on_loop_free)
        #: Whether to report on a lost lease too. The response tells hooks whether the job has ended.
        self.reports_lost = False
        self._started: set[Job] = set()
        # Handlers that have outlived their attempt. As many as there are slots run outside the slots.
        self._overdue: set[Job] = set()
        self._slots, self._start = slots, start
        self._prefetch_max = min(slots * _PREFETCH_PER_SLOT, _PREFETCH_MAX) if prefetch_max is None else prefetch_max
        self._prefetch = 0
        # A moving average of how long jobs take. None: unknown, and nothing is prefetched.
        self._duration: float | None = None
        self._reserved = 0
        self._bulk = {} if bulk is None else bulk
        self._unconfirmed: dict[Job, None] = {}  # in order of arrival
        self._ready: deque[Job] = deque()
        self._collections: dict[str, Collection] = {}
        # Reports that wait for their job's last progress, and until when.
        self._behind_progress: dict[Job, tuple[Report, float]] = {}
        self._finished: deque[Finished] = deque()

    def wanted(self) -> int:
        """How many leases to claim now. Waiting until half of the prefetched jobs are gone keeps claims large."""
        if len(self._ready) > self._prefetch // 2:
            return 0
        return min(max(self.free_slots() + (self._prefetch if self.has_backlog else 0), 0), _ITEMS_MAX)

    def free_slots(self) -> int:
        """Negative while jobs are prefetched."""
        return self._slots - self._reserved - self.running - len(self._ready) - len(self._unconfirmed)

    def reserve_slots(self, count: int) -> None:
        """Keeps jobs away from slots that cannot run any for now. A negative count returns them. Takes the lock."""
        with self.lock:
            self._reserved += count
            self.advance()

    def stall(self) -> str | None:
        """Why overdue handlers keep other jobs from running. Takes the lock."""
        with self.lock:
            if len(self._overdue) >= 2 * self._slots:
                return "every slot is held by an overdue handler"
            loop = next(filter(None, map(self.turns.loop_of, self._overdue)), None)
            is_blocked = loop and not loop.is_closed() and self.turns.probe(loop, monotonic())
            return "an overdue handler blocks the event loop" if is_blocked else None

    def collection_to_fill(self) -> Collection | None:
        """The collection that the next claim should be for. While a slot is free, ordinary claims also bring its jobs."""
        first = min(self._collections.values(), key=lambda one: one.claimed_at, default=None)
        return first if first and (first.claimed_at == -math.inf or not self.wanted()) else None

    def needs_report_request(self) -> bool:
        """Whether there are reports that no claim will carry soon."""
        return bool(self._finished) and (self.is_draining or self.is_claim_parked or not (self._ready or self.wanted()))

    def add(self, granted: list[Job], now: float) -> None:
        first_timer = now + PROGRESS_SECONDS if granted else math.inf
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
                self._unconfirmed[job] = None
                is_last = job.attempt >= job.lease["max_attempts"] or (job.attempt > 1 and "needs_confirmation" in job.lease)
                job._must_not_renew = is_last and job._confirms_start and job.lease["kind"] not in self._bulk
        self.advance()
        self._release_those_that_cannot_wait()
        if min(first_timer, now + _WAIT_SECONDS_MAX if self._ready else math.inf) < self.timer_at:
            self.timers_changed.notify()

    def confirm(self, job: Job, now: float) -> None:
        if job in self._unconfirmed:
            del self._unconfirmed[job]
            job._ready_at = now
            self._ready.append(job)

    def finish(self, job: Job, report: Report) -> None:
        """Takes the lock."""
        now = monotonic()
        with self.lock:
            if job in self._overdue:
                self._reserved -= len(self._overdue) > self._slots
                self._overdue.remove(job)
                return self.advance()
            self._started.discard(job)
            self.running -= 1
            if isinstance(job, Group):
                for member, its_report in zip(job.members, report.get("members") or [report] * len(job.members)):
                    self._end(member, its_report)
            else:
                self._learn(job, now)
                self._end(job, report)
            self.advance()

    def advance(self) -> None:
        """Starts the jobs that have a slot, and wakes the loops that have something to do."""
        if self.is_draining:
            collected = [job for one in self._collections.values() for job in one.jobs]
            self.running -= len(self._collections)
            self._collections.clear()
            self._release([*collected, *self._unconfirmed, *self._ready], "the worker is stopping")
            self.drain_changed.notify_all()
        if self._collections:
            self._collect()
        while self._ready and self.running + self._reserved < self._slots:
            if (kind := self._ready[0].lease["kind"]) in self._bulk:
                self.running += 1
                self._collections[kind] = Collection(kind, self._bulk[kind], monotonic())
                self._collect()
            elif self._may_start(job := self._ready.popleft()):
                self.running += 1
                self._run(job)
                if job in self.turns.jobs:
                    self.turns.started(job, monotonic())
                    self.timers_changed.notify()
        if self._unconfirmed:
            self._confirm_next()
        if self.is_draining or self._collections or self.wanted():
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
        for job in [job for job in self._started if job.stop_reason and max(map(_overdue_at, members_of(job))) <= now]:
            self._abandon(job)
        for blocked in self.turns.check(now):
            self.finish(blocked, _reports.release("another job blocked the event loop"))
        for job in [job for job in self._unconfirmed if job._is_lost or job._deadline <= now]:
            # The server may have got a renewal whose response was lost, and would then count the attempt.
            self._release([job], "the lease could not be confirmed")
        times = [job._deadline for job in self._unconfirmed]
        for job, (report, until) in list(self._behind_progress.items()):
            if job._has_unsent_progress() and not job._is_lost and now < until:
                times.append(until)
            else:
                del self._behind_progress[job]
                self._queue_report(job, report)
        # Looking for progress this often spares `Job.progress` the lock.
        next_check = now + PROGRESS_SECONDS
        times += [next_check] if self.jobs else []
        for job in self.jobs.values():
            is_ordinary = job._time_up is None and job._progress_count == job._sent_progress_count
            if is_ordinary and job._renew_at > next_check < job._deadline - job._grace:
                continue
            stop_at, reason = job._stop_at()
            if stop_at <= now:
                job._stop(reason)
            elif job.stop_reason is None:
                times.append(stop_at)
            if job._wants_renewal(now):
                times.append(job._next_renewal())
        if stopped := [job for job in self._unconfirmed if job._must_not_renew and job.stop_reason]:
            self._release(stopped, "the job could not start in time")
        self.advance()
        self._release_those_that_cannot_wait()
        times.append(self.turns.check_at)
        times += [job._next_renewal() for job in self.turns.jobs if job in self._unconfirmed]
        # A collection that is overdue starts when the claim for it ends.
        times += [one.start_at for one in self._collections.values() if one.start_at > now]
        if self._ready and self._ready[0]._ready_at + _WAIT_SECONDS_MAX <= now:
            self._end_prefetch()
        elif self._ready:
            times.append(self._ready[0]._ready_at + _WAIT_SECONDS_MAX)
        return min(times, default=math.inf)

    def _run(self, job: Job) -> None:
        self._started.add(job)
        self._start(job, self.running + self._reserved + min(len(self._overdue), self._slots), self.finish)

    def _abandon(self, job: Job) -> None:
        self._started.remove(job)
        self._overdue.add(job)
        self.running -= 1
        self._reserved += len(self._overdue) > self._slots
        for member in members_of(job):
            self._end(member, _reports.overdue(member))

    def _confirm_next(self, is_loop_free: bool = False) -> None:
        free_slots = self.free_slots() + sum(job._must_not_renew for job in self._unconfirmed)
        if self.turns.give(self._unconfirmed, free_slots, monotonic(), is_loop_free):
            self.timers_changed.notify()

    def _on_loop_free(self) -> None:
        """Takes the lock."""
        with self.lock:
            self._confirm_next(is_loop_free=True)

    def _may_start(self, job: Job) -> bool:
        """Releases the job if it may not."""
        job._started_at = monotonic()
        if job.stop_reason is None and job._started_at < job._deadline:
            return True
        self._queue_report(job, _reports.release(job.stop_reason or "the lease ended before the job began"))
        return False

    def _collect(self) -> None:
        """Moves ready jobs into their collections, and starts the collections that are full or due."""
        now = monotonic()
        for _ in range(len(self._ready)):
            job = self._ready.popleft()
            if (collection := self._collections.get(job.lease["kind"])) and collection.room:
                collection.add(job, now)
            else:
                self._ready.append(job)
        for kind, one in list(self._collections.items()):
            # Even without a wait, one claim fetches the jobs that are ready. A long poll would have brought them already.
            has_all = not one.is_claiming and (one.claimed_at > -math.inf or self.is_claim_parked)
            if one.room and not (one.start_at <= now and has_all):
                if now < one.start_at < self.timer_at:
                    self.timers_changed.notify()
                continue
            del self._collections[kind]
            if members := [job for job in one.jobs if self._may_start(job)]:
                self._run(Group(members))
            else:
                self.running -= 1

    def _end(self, job: Job, report: Report) -> None:
        job._accepts_output = job._accepts_progress = False
        if not job._has_unsent_progress():
            return self._queue_report(job, report)
        # The server takes progress only with a renewal, which must arrive while the lease still exists.
        self._behind_progress[job] = report, job._deadline
        job._progress_at = 0.0
        self.timers_changed.notify()

    def _prefetched(self) -> list[Job]:
        """The jobs that wait for a slot."""
        return [*self._ready, *self._unconfirmed][self.free_slots() :] if self.free_slots() < 0 else []

    def _release_those_that_cannot_wait(self) -> None:
        if not all(map(_can_wait, self._prefetched())):
            self._end_prefetch()

    def _end_prefetch(self) -> None:
        """Releases the prefetched jobs. Prefetch resumes when short jobs have brought the average down again."""
        self._duration, self._prefetch = max(self._duration or 0, _WAIT_SECONDS_MAX), 0
        self._release(self._prefetched(), "the job was prefetched, but no worker slot became free")
        self.advance()

    def _learn(self, job: Job, now: float) -> None:
        took = now - job._started_at
        if not _can_wait(job):
            took = max(took, _WAIT_SECONDS_MAX)
        self._duration = average = took if self._duration is None else self._duration + (took - self._duration) / 8
        jobs_per_slot = _PREFETCH_SECONDS / max(average, 1e-6)
        self._prefetch = min(int(jobs_per_slot * self._slots), self._prefetch_max) if jobs_per_slot >= 1 else 0

    def _release(self, waiting: list[Job], reason: str) -> None:
        for job in waiting:
            job._must_not_renew = job in self._unconfirmed
            self._unconfirmed.pop(job, None)
            self._queue_report(job, _reports.release(reason))
        released = set(waiting)
        self._ready = deque(job for job in self._ready if job not in released)

    def _queue_report(self, job: Job, report: Report) -> None:
        self.turns.jobs.pop(job, None)
        if job._is_lost and not self.reports_lost:
            return self.forget(job)
        if job._output and len(job._output) > _SMALL_LOG_BYTES:
            if sum(len(other._output or ()) for other, _ in self.with_large_logs) < _LOG_BACKLOG_BYTES_MAX:
                self.with_large_logs.append((job, report))
                return self.can_report_large_logs.notify()
            job._output.keep_last(_SMALL_LOG_BYTES)
        self._finished.append((job, report))


def _overdue_at(job: Job) -> float:
    # After an outage, the server may still accept the result of a lease that has ended here.
    ended_at = min(job._time_up or math.inf, job._lost_at, job._deadline + REPORT_SECONDS_AFTER_LEASE)
    return ended_at + min(job._grace, _OVERDUE_SECONDS_MAX)


def _can_wait(job: Job) -> bool:
    """Whether a job may be prefetched. Waiting counts against its time limit, and a crash of the worker costs it an attempt.

    So only a first attempt that is not also the last may wait. That keeps a job that crashes workers from using up the
    attempts of the jobs behind it.
    """
    has_time = job._time_up is None or job._time_up - job._ready_at >= _SHORT_LIMIT_SECONDS
    return has_time and job.attempt == 1 < job.lease["max_attempts"]
