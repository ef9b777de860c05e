"""The worker: claims leases, runs handlers, renews, reports and drains.

Five threads talk to the server. One claims and carries reports along, one sends the reports that no claim carries, one sends
the reports with large logs, one renews leases and watches their timers, and one sends the logs of running jobs. They share
`_leases.Leases`. If one of them fails, `run` raises its exception.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
import os
import secrets
import signal
import socket
import threading
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Any, Callable, Optional, TypeVar, Union
from urllib.parse import quote

from . import _reports, logs
from ._leases import Finished, Leases
from ._reports import RESULT_MAX
from ._runner import Finish, Function, Handlers, LocalRunner, Runner
from .calls import ClaimResult, Lease, ReportItem, ReportResult, ReportResults
from .client import Backoff, Client, Refused, Unavailable, json_text
from .job import _WORKER_STOPPED, GiveBack, Job, NotRetryable, RetryIn, Stopped

# Released programs may import any of these from here.
__all__ = [
    "RESULT_MAX", "F", "Function", "GiveBack", "Job", "Lease", "NotRetryable", "ReportItem", "RetryIn", "Stopped",
    "Worker", "json_text", "log",
]  # fmt: skip

log = logging.getLogger("punctual")
F = TypeVar("F", bound=Function)
Hook = TypeVar("Hook", bound=Callable[[], Any])

# How long after the end of its lease a report is still retried. The server accepts a repeat of one that arrived.
_REPORT_SECONDS_AFTER_LEASE = 60.0
_CLAIM_KINDS_MAX = 256
_BAD_CONTENT = (400, 413, 422)
# Progress values of this many leases fit into one request.
_RENEWALS_MAX = 400


class Worker:
    """Runs handlers for the jobs of some queues.

    `slots`: how many jobs run at a time.
    `lease`: seconds that a lease lasts without renewal, and so how soon another worker takes over if this process dies.
    `labels`: matched against the `requires` of executions.
    `stop_grace`: seconds between the request to stop and the end of the lease. A handler that ignores `stop_requested`
    keeps running, and the server rejects its result.
    `prefetch`: the most jobs to claim beyond the slots while jobs are short (default: 16 per slot, at most 256).
    """

    def __init__(
        self,
        queues: Union[str, Sequence[str]],
        client: Optional[Client] = None,
        *,
        slots: int = 1,
        lease: float = 30.0,
        labels: Optional[Mapping[str, str]] = None,
        stop_grace: float = 5.0,
        worker_id: Optional[str] = None,
        prefetch: Optional[int] = None,
    ) -> None:
        if slots < 1:
            raise ValueError(f"slots must be 1 or more, not {slots}")
        if not 1 <= lease <= 86_400:
            raise ValueError(f"lease must be between 1 and 86400 seconds, not {lease}")
        if prefetch is not None and prefetch < 0:
            raise ValueError("prefetch must be 0 or more")
        self.client = client or Client()
        self.worker_id = worker_id or f"{socket.gethostname()[:60]}-{os.getpid()}-{secrets.token_hex(4)}"
        self._path = f"/v1/workers/{quote(self.worker_id, safe='')}"
        self._queues = [queues] if isinstance(queues, str) else list(queues)
        self._rotates_queues = False
        self._lease, self._grace = lease, stop_grace
        self._labels = dict(labels or {})
        self._handlers = Handlers()
        self._runner: Runner = LocalRunner(self._handlers, self._crash)
        self._leases = Leases(slots, prefetch, self._start_job)
        # Further loops, which run in threads of their own until `_over` is set.
        self._background: list[Callable[[], None]] = []
        self._over = threading.Event()
        self._reports_paused_until = 0.0
        self._failure: BaseException | None = None
        self._has_crashed = self._was_signalled = False

    def job(self, kind: Optional[str] = None) -> Callable[[F], F]:
        """Registers the handler for jobs of this kind, or without a kind, for all jobs that have no other handler.

        Its return value is stored as the result, and an exception fails the attempt. Async handlers share one event loop
        and are cancelled when they should stop.
        """

        def register(function: F) -> F:
            self._handlers.add(kind, function)
            return function

        return register

    def middleware(self, function: F) -> F:
        """Registers a generator that takes the `Job` and yields once, where the handler runs. The first is outermost."""
        self._handlers.add_middleware(function)
        return function

    def on_startup(self, function: Hook) -> Hook:
        """Registers a function or coroutine function to run before the first claim."""
        self._handlers.startup.append(function)
        return function

    def on_shutdown(self, function: Hook) -> Hook:
        """Registers a function or coroutine function to run after the last job."""
        self._handlers.shutdown.append(function)
        return function

    def run(self) -> None:
        """Works until `drain` is called or SIGTERM or SIGINT arrives, then finishes the running jobs and signs off.

        A second signal also stops the jobs. Raises `Refused` if the server rejects the claims.
        """
        if not self._handlers.functions:
            raise ValueError("the worker has no handler; register one with @worker.job() before calling run()")
        self._runner.open()
        before = {}
        try:
            if threading.current_thread() is threading.main_thread():
                before = {number: signal.signal(number, self._on_signal) for number in (signal.SIGTERM, signal.SIGINT)}
            log.info("worker %s started; its queues are %s", self.worker_id, ", ".join(self._queues))
            self._serve()
        finally:
            self._over.set()
            self.drain()
            for number, handler in before.items():
                signal.signal(number, handler)
            self._runner.close()
        if self._failure:
            raise self._failure
        log.info("worker %s stopped", self.worker_id)

    async def run_async(self) -> None:
        """`run` inside an asyncio application: async handlers use the running loop.

        Cancelling it drains the worker, and cancelling it again stops the jobs.
        """
        if isinstance(self._runner, LocalRunner):
            self._runner = LocalRunner(self._handlers, self._crash, asyncio.get_running_loop())
        thread = concurrent.futures.ThreadPoolExecutor(1, "punctual-worker")
        ended = asyncio.wrap_future(thread.submit(self.run))
        thread.shutdown(wait=False)
        try:
            await asyncio.shield(ended)
        except asyncio.CancelledError:
            self.drain()
            try:
                await asyncio.shield(ended)
            except asyncio.CancelledError:
                self.stop()
                await ended
            raise

    def drain(self) -> None:
        """Stops claiming. `run` returns when the running jobs are done."""
        leases = self._leases
        with leases.lock:
            leases.is_draining = True
            leases.advance()
            leases.can_report.notify()
            leases.can_report_large_logs.notify()
            leases.timers_changed.notify()

    def stop(self) -> None:
        """Drains, and asks the running jobs to stop. Those that do are released without spending an attempt."""
        with self._leases.lock:
            self.drain()
            for job in self._leases.jobs.values():
                job._stop(_WORKER_STOPPED)

    def _serve(self) -> None:
        leases = self._leases
        claims = self._start(self._claim)
        for loop in (self._report, self._report_large_logs, self._renew, self._send_logs, *self._background):
            self._start(loop)
        self._wait_until(lambda: leases.is_draining)
        # Ends a long poll, so that the server grants nothing more.
        self._notify_server("POST", f"{self._path}:drain")
        claims.join(2.0)
        self._wait_until(lambda: not leases.jobs or self._has_crashed)
        with leases.lock:
            # After a crash, leases may not be renewed or reported any more, so the wait is limited.
            leases.drain_changed.wait_for(lambda: not leases.jobs, self._grace)
            is_idle = leases.running == 0
        # Signing off releases every lease, which must not happen under a running job.
        if is_idle:
            self._notify_server("DELETE", self._path)

    def _send_logs(self) -> None:
        logs._stream(self.client, self.worker_id, self._leases, self._over)

    def _wait_until(self, condition: Callable[[], bool]) -> None:
        # Python runs signal handlers in the main thread, but a signal that reaches another thread does not wake it.
        with self._leases.lock:
            while not self._leases.drain_changed.wait_for(condition, 0.25):
                pass

    def _start_job(self, job: Job, running: int, finish: Finish) -> None:
        self._runner.start(job, running, finish)

    def _on_signal(self, *_: Any) -> None:
        # In a thread, because the interrupted one may hold the lock.
        is_second, self._was_signalled = self._was_signalled or self._leases.is_draining, True
        self._start(self.stop if is_second else self.drain)

    def _start(self, target: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                target()
            except BaseException as error:
                self._crash(error)

        thread = threading.Thread(target=guarded, daemon=True, name=f"punctual-{target.__name__.strip('_')}")
        thread.start()
        return thread

    def _give_up(self, error: BaseException) -> None:
        """Drains, and makes `run` raise the error."""
        self._failure = self._failure or error
        self.drain()

    def _crash(self, error: BaseException) -> None:
        log.critical("the worker stops because %s failed", threading.current_thread().name, exc_info=error)
        self._failure, self._has_crashed = self._failure or error, True
        self.stop()

    def _notify_server(self, method: str, path: str) -> None:
        # If no node can be reached, the leases expire instead.
        for _ in {*self.client.servers, self.client._nodes.current}:
            try:
                self.client.call(method, path, once_within=3.0)
                return
            except Refused:  # the server does not know this worker
                return
            except Unavailable as error:
                log.debug("%s %s: %s", method, path, error)

    def _claim(self) -> None:
        leases, backoff, request_id = self._leases, Backoff(), secrets.token_hex(16)
        kinds, queues = list(self._handlers.functions), self._queues
        fixed = {
            "worker_id": self.worker_id, "lease_ms": int(self._lease * 1000),
            "kinds": None if None in kinds or len(kinds) > _CLAIM_KINDS_MAX else kinds, "labels": self._labels,
        }  # fmt: skip
        while True:
            with leases.lock:
                leases.is_claim_parked = False
                leases.can_claim.wait_for(lambda: leases.is_draining or leases.wanted())
                if leases.is_draining:
                    return
                carried = leases.take_reports() if self._reports_paused_until <= monotonic() else []
                # A claim with reports does not wait for work, so their acknowledgement is never delayed.
                wait_ms = 0 if carried else int(min(20.0, self._lease / 3) * 1000)
                claim = {**fixed, "request_id": request_id, "queues": queues, "max": leases.wanted(), "wait_ms": wait_ms}
                leases.is_claim_parked = not carried
                leases.advance()
            try:
                pause = self._claim_once(claim, carried)
                backoff.failures, request_id = 0, secrets.token_hex(16)
                if self._rotates_queues:
                    queues = queues[1:] + queues[:1]
            except Refused as error:
                if not carried:
                    log.error("the worker stops because the server rejected its request for jobs: %s", error)
                    return self._give_up(error)
                # One of the reports may be the cause.
                pause = 0.0
                self._send_reports(carried, backoff)
            except Unavailable as error:
                # The request id stays: if the claim arrived, the server returns the same leases.
                pause = backoff.next(error.retry_after)
                log.warning("cannot claim jobs; trying again in %.1f s: %s", pause, error)
                self._retry_reports(carried, pause)
            if pause:
                with leases.lock:
                    leases.is_claim_parked = True
                    leases.advance()
                    leases.can_claim.wait_for(lambda: leases.is_draining, pause)

    def _claim_once(self, claim: dict[str, Any], carried: list[Finished]) -> float:
        """Returns the seconds to wait before the next claim."""
        if carried:
            claim["reports"] = [{**report, **job._reference()} for job, report in carried]
            claim.update(logs._items_of(job for job, _ in carried))
        sent = monotonic()
        response: ClaimResult = self.client.call("POST", "/v1/leases:claim", claim, once_within=5.0)
        granted = [Job(lease, sent, response["server_time"], self._grace) for lease in response["leases"]]
        if not response.get("accepts_logs"):
            for job in granted:
                job._accepts_output = False
        with self._leases.lock:
            self._leases.is_claim_parked = False
            self._acknowledge(carried, response.get("reports") or [], response["drain"])
            self._leases.add(granted, monotonic())
        # After a claim that did not wait, the next one is a long poll and needs no pause.
        return 0.0 if carried else response["poll_after_ms"] / 1000

    def _report(self) -> None:
        leases, backoff = self._leases, Backoff()
        while True:
            with leases.lock:
                leases.can_report.wait_for(lambda: self._over.is_set() or leases.needs_report_request())
                pause = self._reports_paused_until - monotonic()
                taken = leases.take_reports() if pause <= 0 else []
            if taken:
                self._send_reports(taken, backoff)
            elif self._over.wait(max(pause, 0)):
                return

    def _report_large_logs(self) -> None:
        leases, backoff = self._leases, Backoff()
        while not self._over.is_set():
            with leases.lock:
                leases.can_report_large_logs.wait_for(lambda: self._over.is_set() or leases.with_large_logs)
                taken = leases.take_reports(with_large_logs=True)
            if taken:
                self._send_reports(taken, backoff)

    def _send_reports(self, taken: list[Finished], backoff: Backoff) -> None:
        body = {"worker_id": self.worker_id, "leases": [{**report, **job._reference()} for job, report in taken]}
        body.update(logs._items_of(job for job, _ in taken))
        try:
            response: ReportResults = self.client.call("POST", "/v1/leases:report", body, once_within=10.0)
        except Unavailable as error:
            pause = backoff.next(error.retry_after)
            log.warning("cannot report finished jobs; trying again in %.1f s: %s", pause, error)
            self._retry_reports(taken, pause)
        except Refused as error:
            self._isolate_rejected(taken, error, backoff)
        else:
            backoff.failures = 0
            with self._leases.lock:
                self._acknowledge(taken, response["results"], response["drain"])
                self._leases.advance()

    def _isolate_rejected(self, taken: list[Finished], error: Refused, backoff: Backoff) -> None:
        """The server rejects a whole request for one bad report. Halving finds that report and delivers the others."""
        if error.code == "not_punctual" and not 400 <= error.status < 500:
            # A proxy's redirect or login page says nothing about the reports.
            log.warning("cannot report finished jobs; trying again: %s", error)
            return self._retry_reports(taken, backoff.next())
        if len(taken) > 1:
            self._send_reports(taken[: len(taken) // 2], backoff)
            self._send_reports(taken[len(taken) // 2 :], backoff)
            return
        job, report = taken[0]
        if error.status in _BAD_CONTENT and job._output:
            job._output.forget()
            return self._send_reports(taken, backoff)
        log.error("the server rejected the outcome of job %s: %s", job.execution_id, error)
        reduced = _reports.without_user_data(report)
        if error.status in _BAD_CONTENT and reduced != report:
            self._send_reports([(job, reduced)], backoff)
        elif error.status >= 500:
            self._retry_reports(taken, backoff.next())
        else:
            with self._leases.lock:
                self._leases.forget(job)
                self._leases.advance()

    def _retry_reports(self, taken: list[Finished], pause: float) -> None:
        now, kept = monotonic(), []
        with self._leases.lock:
            for job, report in taken:
                if now + pause < job._deadline + _REPORT_SECONDS_AFTER_LEASE:
                    kept.append((job, report))
                else:
                    log.error(
                        "the outcome of job %s could not be sent to the server, so the job may run again", job.execution_id
                    )
                    self._leases.forget(job)
            if kept:
                self._reports_paused_until = now + pause
            self._leases.return_reports(kept)

    def _acknowledge(self, taken: list[Finished], results: list[ReportResult], drain: bool) -> None:
        for result in results:
            if result["status"] != "ok":
                message = "the outcome of job %s was not recorded because its lease had already ended (%s)"
                log.warning(message, result["execution_id"], result.get("reason"))
        for job, _ in taken:
            self._leases.forget(job)
        if drain and not self._leases.is_draining:
            log.info("an operator drained this worker; it stops when its running jobs have finished")
            self.drain()

    def _renew(self) -> None:
        """Renews each lease after a third of its length, and tells jobs to stop when their time is over."""
        leases, backoff = self._leases, Backoff()
        while True:
            with leases.lock:
                if self._over.is_set():
                    return
                now = monotonic()
                leases.timer_at = leases.check_timers(now)
                if leases.timer_at > now:
                    leases.timers_changed.wait(min(leases.timer_at - now, 3_600))
                    continue
                # Leases that are due soon travel along.
                due = [j for j in leases.jobs.values() if j._wants_renewal(now) and j._renew_at <= now + j._length / 10]
            if due:
                self._renew_now(due[:_RENEWALS_MAX], backoff)

    def _renew_now(self, due: list[Job], backoff: Backoff) -> None:
        progress = [job._progress for job in due]
        items = [{**job._reference(), "progress": value} for job, value in zip(due, progress)]
        sent = monotonic()
        # A sixth of the lease leaves time for several tries.
        within = max(min(job._length for job in due) / 6, 0.15)
        try:
            body = {"worker_id": self.worker_id, "leases": items}
            response: ReportResults = self.client.call("POST", "/v1/leases:renew", body, once_within=within)
        except (Refused, Unavailable) as error:
            log.warning("cannot renew the leases of %d jobs; trying again: %s", len(due), error)
            pause = backoff.next(getattr(error, "retry_after", None))
            for job in due:
                job._renew_at = monotonic() + min(pause, job._length / 6)
            if isinstance(error, Refused) and error.status in _BAD_CONTENT and any(one is not None for one in progress):
                # One progress value may be the cause. Halving finds it, and only that value is dropped.
                if len(due) == 1:
                    due[0]._progress = None
                for half in filter(None, (due[: len(due) // 2], due[len(due) // 2 :])):
                    self._renew_now(half, backoff)
            return
        backoff.failures = 0
        with self._leases.lock:
            for job, value, result in zip(due, progress, response["results"]):
                if result["status"] == "ok":
                    job._renewed(sent, response["server_time"])
                    self._leases.confirm(job, monotonic())
                    if job._progress is value:
                        job._progress = None
                    if result.get("cancel_requested"):
                        job._stop("a cancel was requested")
                elif not job._is_reporting:
                    job._is_lost = True
                    job._stop(f"the lease was lost ({result.get('reason')})")
