"""Gets API tokens by exchanging the JWT in PUNCTUAL_JWT_FILE, and renews them before they expire."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import threading
from time import monotonic
from typing import NamedTuple, cast

from . import _green, _settings
from ._protocol import Request, Settings, json_text
from .calls import Problem
from .errors import Error, Refused, Unavailable
from .job import _seconds_between

log = logging.getLogger("punctual")

_RETRY_SECONDS = 10.0


class _Token(NamedTuple):
    header: bytes
    renew_at: float
    expires_at: float


class JwtLogin:
    """The current token of one client. Threads may share it."""

    def __init__(self, client: Settings, path: str) -> None:
        self._client, self._path = client, path
        self._token: _Token | None = None
        # The idempotency key stays until an exchange succeeds, so that a lost response costs no second session.
        self._key = secrets.token_hex(16)
        # By whether threads are greenlets, which can change after the client was created.
        self._exchanging: dict[bool, threading.Lock] = {}

    def _valid_header(self) -> bytes | None:
        """The Authorization header, if the token is valid. Renewal runs in the background, so leases never wait for it."""
        token, now = self._token, monotonic()
        if token is None or token.expires_at <= now:
            return None
        if token.renew_at <= now:
            self._token = token._replace(renew_at=now + _RETRY_SECONDS)
            with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter shuts down
                threading.Thread(target=self._renew, daemon=True, name="punctual-token-renewal").start()
        return token.header

    def header(self, timeout: float) -> bytes:
        """The Authorization header. Without a valid token, concurrent callers wait for one exchange."""
        if header := self._valid_header():
            return header
        lock = self._exchanging.setdefault(_green.is_patched(), threading.Lock())
        if not lock.acquire(timeout=timeout):
            raise Unavailable("timed out while exchanging PUNCTUAL_JWT_FILE for a token", elsewhere=False)
        try:
            return self._valid_header() or self._exchange(timeout)
        finally:
            lock.release()

    async def header_async(self, timeout: float) -> bytes:
        if header := self._valid_header():
            return header
        return await asyncio.to_thread(self.header, timeout)

    def replace(self, rejected: bytes) -> bool:
        """After a 401 for this header: makes the next request get a new token, so it always returns True."""
        if self._token and self._token.header == rejected:
            self._token = None
        return True

    def _renew(self) -> None:
        try:
            self._exchange(_RETRY_SECONDS)
        except Error as error:
            log.warning("cannot renew the API token; retrying while the current one is valid: %s", error)

    def _exchange(self, timeout: float) -> bytes:
        try:
            # Read each time, because Kubernetes and CI systems replace the file.
            jwt = _settings.read_token("PUNCTUAL_JWT_FILE", self._path)
        except ValueError as error:
            problem = {"code": "unauthenticated", "detail": str(error), "status": 401, "errors": []}
            raise Refused(401, cast(Problem, problem)) from error
        request = Request(self._client, "POST", "/v1/sso:exchange", json_text({"jwt": jwt}), {"Idempotency-Key": self._key})
        server, sent = self._client._nodes.responsive(), monotonic()
        try:
            response = self._client._failover.exchange(server, request.repeat, request.line, request.rest, timeout)
        except OSError as error:
            raise request.unreachable(server, error) from error
        new = request.result(server, response)
        self._key = secrets.token_hex(16)
        # Both times are the server's, so this machine's clock does not matter.
        lifetime = _seconds_between(new["token"]["created_at"], new["token"]["expires_at"]) or _RETRY_SECONDS
        header = f"Authorization: Bearer {new['secret']}\r\n".encode()
        self._token = _Token(header, sent + lifetime / 2, sent + lifetime)
        return header
