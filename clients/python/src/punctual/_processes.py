"""Runs each job in one of several child processes, which can be killed.

The parent holds and renews the leases, so a job that keeps the GIL cannot lose its lease. A child imports the app and runs
one job at a time. When a job should stop, its child is asked first. It is killed and replaced when the grace period, the
attempt's time limit or the lease ends.

Messages to a child: ("run", lease), ("stop", reason), ("exit", None).
Messages from a child: ("ready", None), ("progress", value), ("log", (lease reference, bytes)), ("done", report).
"""

from __future__ import annotations

import contextlib
import ctypes
import logging
import multiprocessing
import os
import signal
import sys
import threading
from queue import SimpleQueue
from time import monotonic
from typing import Any, Callable

from . import _reports
from ._reports import Report
from ._runner import Finish, Handlers, LocalRunner, Threads
from .errors import Error
from .job import Job

log = logging.getLogger("punctual")

_POLL_SECONDS = 0.05
_EXIT_SECONDS_MAX = 30.0
_PR_SET_PDEATHSIG = 1


class ProcessKilled(Exception):
    """The job did not stop in time."""


class ProcessDied(Exception):
    """The job's process ended by itself, or the system killed it."""


class _Child:
    def __init__(self, load: Callable[[], Handlers]) -> None:
        # Not "fork": the parent has threads, whose locks a forked child would inherit in any state.
        context = multiprocessing.get_context("spawn")
        self.pipe, theirs = context.Pipe()
        self.process = context.Process(target=_serve, args=(load, theirs), name="punctual-child")
        self.process.start()
        theirs.close()
        self.is_ready = False

    def wait_until_ready(self, job: Job | None = None) -> bool:
        """Returns False if the job should stop first."""
        while not self.is_ready and (job is None or job.stop_reason is None):
            if self.pipe.poll(_POLL_SECONDS):
                try:
                    self.pipe.recv()
                except (EOFError, OSError):
                    raise Error("a child process failed while importing the app or running its startup hooks") from None
                self.is_ready = True
        return self.is_ready

    def kill(self) -> None:
        """Kills it together with the processes that its job started."""
        if sys.platform != "win32" and self.process.pid:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.process.kill()
        self.process.join()
        self.pipe.close()


class ProcessRunner:
    """The `Runner` with child processes. `load` runs in each child, and must be picklable."""

    def __init__(
        self, load: Callable[[], Handlers], count: int, grace: float, on_crash: Callable[[BaseException], None]
    ) -> None:
        self._load, self._count, self._grace, self._on_crash = load, count, grace, on_crash
        self._threads = Threads(self._work, on_crash)
        self._children: set[_Child] = set()
        self._idle: SimpleQueue[_Child] = SimpleQueue()

    def open(self) -> None:
        try:
            for child in [self._spawn() for _ in range(self._count)]:
                child.wait_until_ready()
                self._idle.put(child)
        except BaseException:
            for child in self._children:
                child.kill()
            raise

    def start(self, job: Job, running: int, finish: Finish) -> None:
        self._threads.start(job, running, finish)

    def close(self) -> None:
        children, until = list(self._children), monotonic() + _EXIT_SECONDS_MAX
        for child in children:
            with contextlib.suppress(OSError):
                child.pipe.send(("exit", None))
        for child in children:
            child.process.join(max(until - monotonic(), 0))
            if child.process.is_alive():
                child.kill()
        # Last, because Linux kills a child when the thread that started it ends.
        self._threads.close()

    def _spawn(self, replaced: _Child | None = None) -> _Child:
        if replaced:
            replaced.kill()
            self._children.discard(replaced)
        child = _Child(self._load)
        self._children.add(child)
        return child

    def _work(self, job: Job, finish: Finish) -> None:
        child = self._idle.get()
        if child.is_ready and not child.process.is_alive():
            child = self._spawn(child)
        try:
            report = (
                self._run(child, job)
                if child.wait_until_ready(job)
                else _reports.release("the job was stopped before it started")
            )
        except (ProcessKilled, ProcessDied) as error:
            child = self._spawn(child)
            report = _reports.failure(job, error)
        except Error as error:
            self._on_crash(error)
            report = _reports.release(str(error))
        self._idle.put(child)
        finish(job, report)

    def _run(self, child: _Child, job: Job) -> Report:
        kill_at = None
        try:
            child.pipe.send(("run", job.lease))
            while True:
                if child.pipe.poll(_POLL_SECONDS):
                    what, value = child.pipe.recv()
                    if what == "done":
                        report: Report = value
                        return report
                    if what == "progress":
                        job._progress = value
                    elif value[0] == job._reference():  # a thread of an earlier job may still write
                        job._write(value[1])
                elif not child.process.is_alive():  # a process that the job forked may keep the pipe open
                    raise EOFError
                if job.stop_reason is None:
                    continue
                if kill_at is None:
                    child.pipe.send(("stop", job.stop_reason))
                    kill_at = monotonic() + self._grace
                if min(kill_at, job._deadline, job._time_up or kill_at) <= monotonic():
                    raise ProcessKilled(f"the job's process was killed because it did not stop: {job.stop_reason}")
        except (EOFError, OSError):
            child.process.join(1.0)
            code = child.process.exitcode
            cause = f"signal {-code}" if code and code < 0 else f"exit code {code}"
            raise ProcessDied(f"the job's process ended with {cause}") from None


class _ChildJob(Job):
    """Passes progress and output on to the parent."""

    send: Callable[[str, Any], None]

    def progress(self, value: Any) -> None:
        super().progress(value)
        self.send("progress", self._progress)

    def _write(self, data: bytes) -> None:
        if self._accepts_output:
            with contextlib.suppress(OSError):  # the parent is gone, and this process ends in a moment
                self.send("log", (self._reference(), data))


def _serve(load: Callable[[], Handlers], pipe: Any) -> None:
    """A child's main function."""
    _detach()
    runner = LocalRunner(load(), lambda error: os._exit(1))
    runner.open()
    jobs: SimpleQueue[_ChildJob | None] = SimpleQueue()
    sending = threading.Lock()

    def send(what: str, value: Any) -> None:
        with sending:
            pipe.send((what, value))

    def receive() -> None:
        job = None
        with contextlib.suppress(EOFError, OSError):
            while True:
                what, value = pipe.recv()
                if what == "run":
                    job = _ChildJob(value, monotonic(), None, 0.0)
                    job.send = send
                    jobs.put(job)
                elif what == "exit":
                    jobs.put(None)
                elif job:
                    job._stop(value)
        os._exit(1)  # the parent is gone, and with it the lease

    threading.Thread(target=receive, daemon=True).start()
    send("ready", None)
    while job := jobs.get():
        report = runner.run(job)
        job._accepts_output = False
        send("done", report)
    runner.close()


def _detach() -> None:
    """Leaves shutdown to the parent, and ties this process's life to the parent's."""
    # Not SIG_IGN, which the job's own subprocesses would inherit.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    if sys.platform != "win32":
        os.setsid()
    if sys.platform == "linux":
        # This works even while a job keeps the GIL.
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
