"""Passes SIGTERM and SIGINT to the workers of this process, and keeps those handlers out of forked children.

Only the main thread can install a handler. So creating a worker there takes SIGTERM over if the program has not, in case the
worker then runs in another thread. While no worker runs, the handler ends the process as the default action does.
A worker that another thread has created uses `_Relay` instead.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import signal
import threading
from collections.abc import Iterator
from typing import Any, Callable

from .job import _current

_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: How long a program without a handler of its own may go on after SIGTERM has drained its workers.
EXIT_SECONDS = 5.0

# The callback of each running worker, and whether that worker is the program's main loop.
_listeners: dict[Callable[[], None], bool] = {}
_was_terminated = False
_forking = threading.local()


def is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


def reserve() -> None:
    if is_main_thread() and _is_unhandled():
        signal.signal(signal.SIGTERM, _on_signal)


def _is_unhandled() -> bool:
    return signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


class _Relay:
    """Catches SIGTERM without the main thread's help.

    `faulthandler` is the only part of the standard library that installs a handler from any thread. That handler writes a
    traceback to a pipe, which a thread reads. `signal.getsignal` does not see it, and `signal.signal` replaces it.
    The handler writes nothing in a thread that has not yet run Python code, so a starting thread can swallow a signal.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.is_installed = False
        self._pipe: int | None = None

    def update(self) -> None:
        """Installs the handler while workers run and the program has none of its own, and removes it afterwards."""
        with self._lock:
            is_wanted = bool(_listeners) and _is_unhandled() and hasattr(faulthandler, "register")
            if is_wanted and not self.is_installed:
                if self._pipe is None:
                    source, self._pipe = os.pipe()
                    os.set_blocking(self._pipe, False)
                    threading.Thread(target=self._read, args=[source], daemon=True, name="punctual-signals").start()
                # If another handler has replaced an earlier registration, registering again would do nothing.
                faulthandler.unregister(signal.SIGTERM)
                faulthandler.register(signal.SIGTERM, self._pipe, all_threads=False)
            elif self.is_installed and not is_wanted and _is_unhandled():
                faulthandler.unregister(signal.SIGTERM)
            self.is_installed = is_wanted

    def _read(self, source: int) -> None:
        global _was_terminated
        with open(source, "rb") as lines:
            # Each signal writes one heading.
            for _ in (line for line in lines if line.startswith(b"Stack")):
                callbacks = list(_listeners)
                _was_terminated = bool(callbacks)
                for callback in callbacks:
                    callback()
                if not callbacks:
                    terminate()


_relay = _Relay()


@contextlib.contextmanager
def listening(callback: Callable[[], None], is_main_loop: bool) -> Iterator[None]:
    """A main loop replaces the program's handlers of both signals. Any other worker leaves them alone."""
    reserve()
    _listeners[callback] = is_main_loop
    before = {number: signal.signal(number, _on_signal) for number in _SIGNALS} if is_main_loop else {}
    try:
        _relay.update()
        yield
    finally:
        _listeners.pop(callback, None)
        for number, handler in before.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
        if is_main_thread() and not _listeners and signal.getsignal(signal.SIGTERM) is _on_signal:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        _relay.update()


def take_termination() -> bool:
    """Whether a SIGTERM that nothing else handles has now drained the last worker. The caller must end the process."""
    global _was_terminated
    is_due = _was_terminated and not _listeners
    _was_terminated = _was_terminated and not is_due
    return is_due


def terminate() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


def ignore() -> None:
    """Unlike SIG_IGN, this does not pass to subprocesses."""
    for number in _SIGNALS:
        signal.signal(number, _do_nothing)


def _do_nothing(*_: Any) -> None:
    pass


def _on_signal(number: int, _: Any) -> None:
    global _was_terminated
    # Otherwise the program's own handler has called the one that it replaced.
    is_installed = signal.getsignal(number) is _on_signal
    if is_installed and not _listeners:
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
    elif is_installed and not any(_listeners.values()):
        _was_terminated = True
    for callback in list(_listeners):
        callback()


def _before_fork() -> None:
    # A process that a job forks must not run the handlers of the program around the worker either.
    is_in_job = _current.get(None) is not None
    handlers = {number: signal.getsignal(number) for number in _SIGNALS}
    _forking.reset = [n for n, one in handlers.items() if one in (_on_signal, _do_nothing) or (is_in_job and callable(one))]
    if _relay.is_installed and _is_unhandled():
        _forking.reset.append(signal.SIGTERM)
    # Python discards a signal that reaches the child before the reset. A blocked one is delivered afterwards.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _forking.reset) if _forking.reset else None


def _after_fork_in_parent() -> None:
    if getattr(_forking, "mask", None) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_fork_in_child() -> None:
    global _was_terminated, _relay
    _listeners.clear()
    _was_terminated, _relay = False, _Relay()
    for number in getattr(_forking, "reset", ()):
        signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    _after_fork_in_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
