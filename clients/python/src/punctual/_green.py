"""Supports gevent and eventlet, which may patch the standard library after this package was imported."""

from __future__ import annotations

import _thread
import queue
from queue import SimpleQueue
from typing import Any, cast


def is_patched() -> bool:
    """Whether new threads are greenlets. A greenlet that waits for a native lock or queue freezes all others."""
    return _thread.get_ident.__module__.startswith(("gevent", "eventlet"))


def new_queue() -> SimpleQueue[Any]:
    return cast("SimpleQueue[Any]", queue.Queue()) if is_patched() else SimpleQueue()
