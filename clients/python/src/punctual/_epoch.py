"""Keeps a write that its caller has given up on from undoing a later one. docs/reference/http-api.md has the protocol.

An exception from a signal handler can strike at any call, so an epoch ends with a single assignment, and nothing locks.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic

from .errors import Unavailable

_HOLD_SECONDS_MIN = 1.0
_HOLD_SECONDS_MAX = 5.0


class Epoch:
    """A numbered period of one client's writes, which is sent in the header `X-Write-Epoch`.

    Once the server has seen a later epoch, it rejects the writes of this one.
    """

    def __init__(self, client: str | None = None, number: int = 0) -> None:
        self._client, self._number = client or os.urandom(16).hex(), number
        self.header = f"X-Write-Epoch: {self._client}.{number}\r\n".encode()
        self.is_over = False
        # Holds the next epoch. Without a lock, several threads may each append one, but all use the first.
        self._next: list[Epoch] = []

    def successor(self) -> Epoch:
        if not self._next:
            self._next.append(Epoch(self._client, self._number + 1))
        return self._next[0]

    def change_id(self) -> None:
        self._next.append(Epoch())
        self.is_over = True


class Epochs:
    """The write epochs of one client.

    The client resends a write that was rejected for its old epoch. If other callers keep giving up, and so start new
    epochs, each resend could be rejected again. So writes of later epochs wait while a resend is in flight.
    """

    def __init__(self) -> None:
        self.restart()

    def __reduce__(self) -> tuple[type[Epochs], tuple[()]]:
        """Gives a copy or pickle a new client id. Two clients with the same id would end each other's epochs."""
        return Epochs, ()

    def restart(self) -> None:
        self._latest = Epoch()
        #: For each resent write in flight: its epoch, and the time at which writes of later epochs stop waiting for it.
        self.holds: dict[object, tuple[Epoch, float]] = {}

    def current(self) -> Epoch:
        epoch = self._latest
        while epoch.is_over:
            epoch = self._latest = epoch.successor()
        return epoch

    def must_wait(self, until: float) -> bool:
        """Whether a write must wait for a repeated write of an earlier epoch.

        Raises `Unavailable` if it must, and the deadline `until` has passed.
        """
        if not self.holds:
            return False
        now = monotonic()
        is_held = any(epoch.is_over and now < end for epoch, end in self.holds.copy().values())
        if is_held and now >= until:
            raise Unavailable("the request timed out while it waited for an earlier write", elsewhere=False)
        return is_held


def hold_after(seconds: float) -> float:
    """How long later writes wait for the repeat of a write whose rejected attempt took `seconds`."""
    return min(_HOLD_SECONDS_MIN + 2 * seconds, _HOLD_SECONDS_MAX)


class Caller:
    """A caller that waits for a write which another thread or task sends.

    If the caller gives up, either the write is not sent or its epoch ends. This needs no lock, because `give_up` and
    `join` each set their own field before they read the other's.
    """

    __slots__ = ("_epoch", "_outer", "is_gone")

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self.is_gone = False
        self._outer = remote_caller.get()

    def give_up(self) -> None:
        self.is_gone = True
        if self._epoch:
            self._epoch.is_over = True

    def join(self, epoch: Epoch) -> bool:
        """Records the epoch in which the write is sent. Returns False if the caller has given up, so it must not be sent."""
        if self.is_gone:
            return False
        self._epoch = epoch
        return not self.is_gone and (self._outer is None or self._outer.join(epoch))


remote_caller: ContextVar[Caller | None] = ContextVar("remote_caller", default=None)


@contextmanager
def awaiting_thread() -> Iterator[None]:
    """Wraps code that awaits a thread, and abandons the thread's writes if that code is cancelled.

    The thread keeps running after the cancellation, so its writes could otherwise undo later ones.
    """
    caller = Caller()
    token = remote_caller.set(caller)
    try:
        yield
    except BaseException as error:
        if not isinstance(error, Exception):
            caller.give_up()
        raise
    finally:
        remote_caller.reset(token)
