"""Makes requests safe to repeat, as the server's route table prescribes. docs/reference/http-api.md has the protocol."""

from __future__ import annotations

from enum import Enum
from fnmatch import fnmatchcase
from functools import lru_cache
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


def is_stale(response: Response) -> bool:
    """Whether the server rejected a write as outdated.

    That happens once it has seen a higher `X-Write-Epoch` number from this client. It will then also reject any delayed
    copy of that write.
    """
    return response.status == 409 and b'"stale_epoch"' in response.body


def is_rejection(response: Response) -> bool:
    """Whether a write, or an item of it, was rejected. The server stores no error, so a copy of it could still succeed."""
    return response.status >= 300 or b'"problem":{' in response.body
