"""Makes requests safe to repeat, as the server's route table prescribes. docs/reference/http-api.md has the protocol."""

from __future__ import annotations

import os
from enum import Enum
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import count
from typing import NamedTuple

from ._http import Response
from ._repeat_table import REPEATS


class Kind(Enum):
    """The ways in which a request may be repeated early."""

    #: A copy is harmless, even if both arrive.
    HEDGED = 1
    #: A claim or a long poll. It is cheap to repeat, but a copy would compete with the original.
    POLL = 2
    #: It may be slow or concern one node, so it is abandoned only if that node is silent.
    OTHER = 3
    #: It issues a secret, which a repeat cannot always fetch again. It is never abandoned.
    SECRET = 4


class Repeat(NamedTuple):
    #: Whether the request needs an idempotency key and a write epoch.
    has_key: bool
    kind: Kind


READ = Repeat(False, Kind.HEDGED)


@lru_cache(64)
def repeat_of(method: str, target: str) -> Repeat:
    path, _, query = target.partition("?")
    found = (repeat for pattern, repeat in _routes(method, path.count("/")) if fnmatchcase(path, pattern))
    # A route of a newer server gets the defaults of the route table.
    repeat = next(found, READ if method == "GET" else Repeat(True, Kind.OTHER))
    return Repeat(repeat.has_key, Kind.POLL) if repeat.kind is Kind.HEDGED and "wait_ms=" in query else repeat


@lru_cache(64)
def _routes(method: str, depth: int) -> list[tuple[str, Repeat]]:
    return [
        (path, Repeat(key, Kind[kind])) for verb, path, key, kind in REPEATS if verb == method and path.count("/") == depth
    ]


class WriteEpoch:
    """Once a write of a later epoch has arrived, the server rejects those of earlier ones.

    Threads share this without a lock. A lost update makes the server reject the epoch, which then gets a new id.
    """

    def __init__(self) -> None:
        self._restart()

    def _restart(self) -> None:
        self._client, self._numbers = os.urandom(16).hex(), count()
        self._advance()

    def _advance(self) -> None:
        self.header = f"X-Write-Epoch: {self._client}.{next(self._numbers)}\r\n".encode()

    def observe(self, sent: bytes, response: Response | None) -> None:
        """Ends the epoch `sent` if its write may still be on its way."""
        if sent is not self.header:
            return
        if response is None or response.status >= 500 or response.status == 408:
            self._advance()
        elif response.status == 409 and b'"stale_epoch"' in response.body:
            # A copy of this process, restored from the same snapshot, uses the id too.
            self._restart()


def is_rejection(response: Response) -> bool:
    """Whether a write, or an item of it, was rejected. The server stores no error, so a copy of it could still succeed."""
    return response.status >= 300 or b'"problem":{' in response.body
