"""Prevents a write whose caller has given up from arriving late and undoing a later write.

Each write carries a number, its epoch, which the client increases whenever a caller gives up. The server then rejects
writes of earlier epochs. docs/reference/http-api.md has the protocol.

A signal handler can raise an exception during any call. So this module takes no locks, and ends an epoch with a single
assignment.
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
    """A number that a client sends with each write, in the header `X-Write-Epoch`.

    The client moves to the next epoch when it gives up on a write. Once the server has seen a later epoch, it rejects
    the writes of this one, so an abandoned write cannot take effect late.
    """

    def __init__(self, client: str | None = None, number: int = 0) -> None:
        self._client, self._number = client or os.urandom(16).hex(), number
        self.header = f"X-Write-Epoch: {self._client}.{number}\r\n".encode()
        self.is_over = False
        # The first element is the next epoch. This is a list so that it needs no lock: racing threads may each append
        # an epoch, but they all use the first.
        self._next: list[Epoch] = []

    def successor(self) -> Epoch:
        if not self._next:
            self._next.append(Epoch(self._client, self._number + 1))
        return self._next[0]

    def change_id(self) -> None:
        self._next.append(Epoch())
        self.is_over = True


class Epochs:
    """Tracks a client's current write epoch, and the writes that the client is resending.

    If the server rejects a write because its epoch is old, the client resends it in the current epoch, and holds back
    writes of later epochs meanwhile. Otherwise they could overtake every resend, and the server would reject it each
    time.
    """

    def __init__(self) -> None:
        self.restart()

    def __reduce__(self) -> tuple[type[Epochs], tuple[()]]:
        """Gives a copy or pickle a new client id.

        If two clients shared an id, the server would reject the writes of the one with the lower epoch number.
        """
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
        """Whether a new write must wait, because a resent write of an earlier epoch is still in flight.

        Raises `Unavailable` instead of returning True if the deadline `until` has passed.
        """
        if not self.holds:
            return False
        now = monotonic()
        is_held = any(epoch.is_over and now < end for epoch, end in self.holds.copy().values())
        if is_held and now >= until:
            raise Unavailable("the request timed out while it waited for an earlier write", elsewhere=False)
        return is_held


def hold_after(seconds: float) -> float:
    """How long newer writes may wait while a rejected write is resent. `seconds` is how long the rejected try took."""
    return min(_HOLD_SECONDS_MIN + 2 * seconds, _HOLD_SECONDS_MAX)


class Caller:
    """Represents code that waits for a write which another thread or task sends on its behalf.

    If the caller gives up before the write is sent, the write is dropped. If it gives up later, the client moves to a
    new epoch, so that the abandoned write cannot undo a newer one.

    No lock is needed: `give_up` sets `is_gone` and then reads `_epoch`, while `join` sets `_epoch` and then reads
    `is_gone`. In a race, at least one of them sees the other's change.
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
        """Records the epoch in which the write is sent.

        Returns False if the caller has given up. The write must then not be sent.
        """
        if self.is_gone:
            return False
        self._epoch = epoch
        return not self.is_gone and (self._outer is None or self._outer.join(epoch))


remote_caller: ContextVar[Caller | None] = ContextVar("remote_caller", default=None)


@contextmanager
def awaiting_thread() -> Iterator[None]:
    """Wraps async code that waits for a thread. If that code is cancelled, the thread's API writes are abandoned.

    Cancellation does not stop the thread, so its writes could otherwise reach the server late and undo newer ones.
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
