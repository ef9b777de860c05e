"""Checks the address that a leader advertises, before the client sends it a token or a job.

Behind a proxy or a tunnel, that address may lead nowhere or to another cluster.
"""

from __future__ import annotations

import contextlib
import re
import ssl
import threading
from typing import Callable

from ._addresses import Addresses
from ._http import Pool, Wait

_PROBE_SECONDS = 2.0
_origin = re.compile(r"(https?)://([\w.-]+|\[[0-9a-fA-F:]+\])(?::[0-9]{1,5})?", re.ASCII).fullmatch
_is_local = re.compile(r"localhost|127\.[0-9.]+|0\.0\.0\.0|\[::1?\]").fullmatch


def may_probe(leader: str, via: str) -> bool:
    """Requests must not leave TLS, and a remote node's loopback address is not this machine's."""
    named, known = _origin(leader), _origin(via)
    if not named or not known:
        return False
    return named[1] == known[1] and bool(_is_local(named[2])) == bool(_is_local(known[2]))


def probe(leader: str, leader_id: str, tls: ssl.SSLContext | None, on_match: Callable[[], None]) -> None:
    """In the background and without a token, asks whether the node at `leader` has this X-Leader-Id."""

    def run() -> None:
        with contextlib.suppress(OSError, ValueError), contextlib.closing(Pool(Addresses(leader), tls)) as pool:
            response = pool.exchange(b"GET /readyz HTTP/1.1\r\n", b"\r\n", Wait(_PROBE_SECONDS))
            if response.headers.get("x-leader-id") == leader_id:
                on_match()

    with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter shuts down
        threading.Thread(target=run, daemon=True, name="punctual-leader-probe").start()
