"""Keeps the submissions of one client in the order in which they started, for each sequence.

The server orders jobs as they arrive, so a sequence has at most one request in flight. A call that fails gives up its
turn, and the write epoch keeps a late copy of it from arriving after the next call.
This module decides whose turn it is; `client` and `async_client` do the waiting.
"""

from __future__ import annotations

import re
import threading
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from time import monotonic
from typing import Any, Callable

from ._batching import _ITEMS_MAX, Item, take
from .errors import Unavailable

#: From this length on, a line is sent in requests of its own. Shorter lines share requests, with one call each.
RUN_MIN = 16
# How often a waiting thread looks for a turn that an interrupted thread did not pass on.
_LOOK_SECONDS = 1.0
_SUBMIT_PATH = re.compile(r"/v1/tenants/([^/?]+)/executions(?::batch)?(\?.*)?")

#: A tenant, a field of the submission, and that field's key.
Name = tuple[str, str, str]


def names_of(path: str, body: Any) -> Collection[Name]:
    """The lines that a POST waits in. Debounced jobs have one too, because the last call must be the one that is kept."""
    is_debounced = "keep_latest=true" in path
    if not (isinstance(body, dict) and ("sequence" in body or "items" in body or is_debounced)):
        return ()
    route, items = _SUBMIT_PATH.fullmatch(path), body.get("items", [body])
    if not route or not isinstance(items, (list, tuple)):
        return ()
    field = "unique" if is_debounced else "sequence"
    given = [item.get(field) for item in items if isinstance(item, dict)]
    return {(route[1], field, one["key"]) for one in given if isinstance(one, dict) and isinstance(one.get("key"), str)}


def timed_out() -> Unavailable:
    return Unavailable("the submission timed out while it waited for earlier ones with the same key", elsewhere=False)


class Turn:
    """One call's place in its lines. With an `item`, the call may be sent together with its neighbours."""

    def __init__(self, names: Collection[Name], wake: Callable[[], None], path: str = "", item: Item | None = None) -> None:
        self.names, self.wake, self.path, self.item = names, wake, path, item
        self.is_over = False
        self.thread = threading.get_ident()


class Lines:
    """A call joins all its lines at once, so calls never wait for each other in a circle."""

    def __init__(self) -> None:
        self._lines: dict[Name, deque[Turn]] = {}

    def join(self, turn: Turn) -> None:
        for name in turn.names:
            self._lines.setdefault(name, deque()).append(turn)

    def is_first(self, turn: Turn) -> bool:
        return all(self.first(name) is turn for name in turn.names)

    def leave(self, turn: Turn) -> set[Turn]:
        """Returns the calls that have moved to the front of a line."""
        led = [name for name in turn.names if (line := self._lines.get(name)) and line[0] is turn]
        turn.is_over = True
        return {first for name in led if (first := self.first(name))}

    def first(self, name: Name) -> Turn | None:
        line = self._lines.get(name)
        while line and line[0].is_over:
            line.popleft()
        if not line:
            self._lines.pop(name, None)
        return line[0] if line else None

    def start_run(self, first: Turn) -> tuple[Turn, list[Turn]] | None:
        """If many calls wait from `first` on: a turn in front of them, and the calls that its request carries."""
        if first.item is None:
            return None
        [name] = first.names
        if len(line := self._lines[name]) < RUN_MIN:
            return None
        turns: dict[Item, Turn] = {}
        for turn in line:
            if turn.is_over:
                continue
            if turn.item is None or turn.path != first.path or len(turns) == _ITEMS_MAX:
                break
            turns[turn.item] = turn
        run = [turns[item] for item in take(deque(turns))]
        if len(run) < 2:
            return None
        line.appendleft(Turn(first.names, lambda: None, first.path))
        return line[0], run


class BlockingLines:
    """`Lines` for threads."""

    def __init__(self) -> None:
        self._lines, self._lock = Lines(), threading.RLock()

    @contextmanager
    def turn(self, names: Collection[Name], until: float) -> Iterator[None]:
        """Waits for the earlier calls. A thread that is sending a list does not wait for itself."""
        woken, lines = threading.Event(), self._lines
        turn = Turn((), woken.set)
        try:
            with self._lock:
                turn.names = [name for name in names if not self._is_own(name)]
                lines.join(turn)
            while not self._is_first(turn):
                if monotonic() >= until:
                    raise timed_out()
                woken.wait(min(until - monotonic(), _LOOK_SECONDS))
                woken.clear()
            yield
        finally:
            turn.is_over = True  # first, because an exception from a signal handler can strike at any call
            with self._lock:
                for first in filter(None, map(lines.first, turn.names)):
                    first.wake()

    def _is_own(self, name: Name) -> bool:
        first = self._lines.first(name)
        return first is not None and first.thread == threading.get_ident()

    def _is_first(self, turn: Turn) -> bool:
        with self._lock:
            return self._lines.is_first(turn)
