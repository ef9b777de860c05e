"""Makes a client send the jobs of each sequence in the order in which the program submitted them.

A sequence is a set of jobs that run one at a time, in order. The server orders them as they arrive, so the client keeps
at most one request in flight for each sequence. When a call fails, the next one proceeds, unless `strict_sequences`
makes the waiting calls fail too. A late copy of the failed call cannot break the order, because the server rejects it
(see `_epoch`).

This module decides which call may be sent next; `client` and `async_client` do the waiting.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from time import monotonic
from typing import Any, Callable, cast

from ._batching import _ITEMS_MAX, Item, take
from .calls import Problem
from .errors import Refused, Unavailable

#: Once this many calls to one sequence are waiting, they are sent together in one request. Below this number, the
#: sequence's calls are sent one at a time, although each may be batched with calls to other sequences.
RUN_MIN = 16
# The interval at which a waiting thread checks whether it may send, in case the thread before it was interrupted and
# did not wake it.
_LOOK_SECONDS = 1.0
_SUBMIT_PATH = re.compile(r"/v1/tenants/([^/?]+)/executions(?::batch)?(\?.*)?")

#: Identifies a group of calls that must be sent in order: (tenant, "sequence" or "unique", the sequence or unique key).
Name = tuple[str, str, str]


def names_of(path: str, body: Any) -> Collection[Name]:
    """The names of the sequences to which a POST submits jobs. Requests that share a name are sent in order.

    The unique key of a debounced job (`keep_latest`) is treated as a sequence name too. Order matters there because
    each submission replaces the one that reached the server before it.
    """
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


def gap() -> Refused:
    detail = "the job was not stored, because an earlier submission to its sequence failed; submit that job first"
    return Refused(409, cast(Problem, {"code": "sequence_gap", "status": 409, "detail": detail, "errors": []}))


def rejects_an_item(response: Any) -> bool:
    """Whether `response` is the result of a batch submission in which at least one job was rejected."""
    return any(one.get("result", {}).get("problem") for one in response.get("items", ()))


class Entrance(asyncio.Lock):
    """A lock that keeps a sequence's async submissions in order while they are prepared, before `AsyncClient` has them.

    `failures` counts the failed submissions. If it rises while a submission waits for the lock, an earlier submission
    has failed.
    """

    failures = 0


class Turn:
    """A call's position in the waiting line of each sequence to which it submits jobs.

    If `item` is set, the call may be sent in one batch request with the calls next to it in the line.
    """

    def __init__(self, names: Collection[Name], wake: Callable[[], None], path: str = "", item: Item | None = None) -> None:
        self.names, self.wake, self.path, self.item = names, wake, path, item
        self.is_over = False
        #: An earlier call has failed, so this one must fail too.
        self.follows_gap = False
        #: Whether this call's job has gone out in a batch request with other calls. If so, the server may have stored
        #: it.
        self.is_sent = False
        self.number = 0
        self.thread = threading.get_ident()


class Lines:
    """The waiting calls of each sequence, in order.

    A call takes its place in all its sequences in one atomic step, so two calls can never wait for each other.
    """

    def __init__(self, is_strict: bool) -> None:
        self._lines: dict[Name, deque[Turn]] = {}
        self._is_strict, self._joined = is_strict, 0

    def join(self, turn: Turn) -> None:
        turn.number = self._joined = self._joined + 1
        for name in turn.names:
            self._lines.setdefault(name, deque()).append(turn)

    def fail(self, turn: Turn) -> None:
        """With strict sequences, marks every call that waits behind the failed call `turn` as failed, and wakes it.

        The failure spreads: each of those calls also fails the calls that wait behind it in any other sequence.
        """
        failed = [turn] if self._is_strict and not (turn.follows_gap or turn.is_over) else []
        while failed:
            one = failed.pop()
            for name in one.names:
                for later in reversed(self._lines.get(name, ())) if name[1] == "sequence" else ():
                    if later.number <= one.number:
                        break
                    if later.is_over or later.follows_gap:
                        continue
                    later.follows_gap = True
                    if later.item:
                        later.item.give_up()  # a request of several calls must not repeat it
                    if len(later.names) > 1:
                        failed.append(later)
                    later.wake()

    def is_first(self, turn: Turn) -> bool:
        return all(self.first(name) is turn for name in turn.names)

    def leave(self, turn: Turn) -> set[Turn]:
        """Removes a finished call from its sequences. Returns the calls that move to the front as a result."""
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
        """Groups `first` and the calls behind it into one batch request, if at least `RUN_MIN` calls are waiting.

        Returns the batch request's own `Turn`, which is put at the front of the sequence, and the grouped calls.
        """
        if first.item is None:
            return None
        [name] = first.names
        if len(line := self._lines[name]) < RUN_MIN:
            return None
        turns: dict[Item, Turn] = {}
        for turn in line:
            if turn.is_over or turn.follows_gap:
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
    """A thread-safe wrapper of `Lines` that blocks each thread until its call may be sent."""

    def __init__(self, is_strict: bool) -> None:
        self._lines, self._lock = Lines(is_strict), threading.RLock()

    def fail(self, turn: Turn) -> None:
        with self._lock:
            self._lines.fail(turn)

    @contextmanager
    def turn(self, names: Collection[Name], until: float) -> Iterator[Turn]:
        """Waits until the earlier calls to the named sequences have ended.

        If this thread itself made the call at the front of a sequence, it does not wait for that sequence, because it
        would deadlock.
        """
        woken, lines = threading.Event(), self._lines
        turn = Turn((), woken.set)
        try:
            with self._lock:
                turn.names = [name for name in names if not self._is_own(name)]
                lines.join(turn)
            while not (turn.follows_gap or self._is_first(turn)):
                if monotonic() >= until:
                    raise timed_out()
                woken.wait(min(until - monotonic(), _LOOK_SECONDS))
                woken.clear()
            if turn.follows_gap:
                raise gap()
            yield turn
        except BaseException:
            self.fail(turn)
            raise
        finally:
            turn.is_over = True  # set first: a signal handler's exception can interrupt any of the calls below
            with self._lock:
                for first in filter(None, map(lines.first, turn.names)):
                    first.wake()

    def _is_own(self, name: Name) -> bool:
        first = self._lines.first(name)
        return first is not None and first.thread == threading.get_ident()

    def _is_first(self, turn: Turn) -> bool:
        with self._lock:
            return self._lines.is_first(turn)
