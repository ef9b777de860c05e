"""Restarts the worker when the project's code changes.

Django's own reloader exits in the middle of a job, at a change and at SIGTERM. Here a supervisor watches the files, and
lets the worker in its child process drain. The supervisor also outlives code that cannot be imported.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from django.utils import autoreload

from ..worker import Worker
from . import _discovery

log = logging.getLogger("punctual")

_SUPERVISOR = "PUNCTUAL_DJANGO_SUPERVISOR"
_POLL_SECONDS = 0.5
# On Windows, `terminate` kills at once. There the supervisor asks for a drain by creating the file that this variable names.
_DRAIN_FILE = "PUNCTUAL_DJANGO_DRAIN_FILE"
_HAS_SIGTERM = os.name == "posix"


def take_supervisor() -> int | None:
    """The supervisor's process id, if this is its child. Processes that a task starts do not inherit it."""
    return int(os.environ.pop(_SUPERVISOR, "0")) or None


def drain_when_dismissed(worker: Worker, supervisor: int) -> None:
    while not worker._over.wait(_POLL_SECONDS):
        if (os.getppid() != supervisor and os.name == "posix") or os.path.exists(os.environ.get(_DRAIN_FILE, "")):
            return worker.drain()


class Supervisor:
    def __init__(self) -> None:
        self._signals = 0
        self._files = _files()

    def run(self) -> int:
        """Returns the worker's exit code."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_signal)
        log.info("the worker restarts when the code changes (--no-reload turns this off)")
        code = self._run_child()
        # A failure at the first start is more likely one of configuration, which no edit would fix.
        while code is None:
            code = self._run_child()
            if code and not self._signals:
                log.error("the worker exited with code %d; it starts again when the code changes", code)
                code = code if self._wait_for_change() is None else None
        return code

    def _on_signal(self, *_: object) -> None:
        self._signals += 1

    def _run_child(self) -> int | None:
        """Returns the exit code, or None if the code has changed."""
        with tempfile.TemporaryDirectory(prefix="punctual-") as directory:
            return self._watch_child(Path(directory, "drain"))

    def _watch_child(self, drain_file: Path) -> int | None:
        # In a session or group of its own, the child gets Ctrl-C once, from here.
        environment = {**os.environ, _SUPERVISOR: str(os.getpid()), _DRAIN_FILE: str(drain_file)}
        flags = getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0)
        child = subprocess.Popen(
            autoreload.get_child_arguments(), env=environment, start_new_session=True, creationflags=flags
        )
        changed, sent = None, 0
        while child.poll() is None:
            if not changed and not self._signals and (changed := self._changed()):
                log.info("%s changed; the worker restarts when its running jobs have finished", changed)
            if sent < max(self._signals, changed is not None):
                if _HAS_SIGTERM or sent:
                    child.terminate()
                else:
                    drain_file.touch()
                sent += 1
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(_POLL_SECONDS)
        if changed and not self._signals:
            self._changed()
            return None
        # A signal that arrives while the child starts ends it before it has a job.
        return 0 if sent and child.returncode == -signal.SIGTERM else child.returncode

    def _wait_for_change(self) -> Path | None:
        while not self._signals:
            if changed := self._changed():
                return changed
            time.sleep(_POLL_SECONDS)
        return None

    def _changed(self) -> Path | None:
        before, self._files = self._files, _files()
        return next((path for path, _ in before.items() ^ self._files.items()), None)


def _files() -> dict[Path, int]:
    """The modification times of the project's own modules: those that are imported, and all in its packages."""
    paths = {path for path in autoreload.iter_all_python_module_files() if not _discovery.is_installed(path)}
    for package, directory in _discovery.packages().items():
        if not _discovery.is_installed(directory):
            paths.update(path for _, path in _discovery.modules(package, directory))
    times = {}
    for path in paths:
        with contextlib.suppress(OSError):
            times[path] = path.stat().st_mtime_ns
    return times
