"""Polls within a caller's timeout, also while the server is down."""

from __future__ import annotations

import asyncio
import math
import time
from typing import Any

from ._protocol import Backoff
from .async_client import AsyncClient
from .client import Client
from .errors import Unavailable

_WAIT_SECONDS_MAX = 20.0
_RESPONSE_SECONDS_MAX = 10.0
# Even `timeout=0` leaves this long for one response.
_RESPONSE_SECONDS_MIN = 1.0


class _TimedOut(Unavailable, TimeoutError):
    """The timeout ended while the server was unavailable. Callers may catch it as either."""


class Deadline:
    """Without a timeout, each request has the client's own."""

    def __init__(self, timeout: float | None) -> None:
        self._until = math.inf if timeout is None else time.monotonic() + timeout
        self._backoff = Backoff()

    def left(self) -> float:
        return max(self._until - time.monotonic(), 0)

    def get(self, client: Client, path: str, headers: dict[str, str] | None = None) -> Any:
        """Without `headers`, it is a long poll of an execution."""
        while True:
            query, within = self._next_try(headers is None)
            try:
                return client.call("GET", path, None, query, headers, within)
            except Unavailable as error:
                time.sleep(self._pause_after(error))

    async def get_async(self, client: AsyncClient, path: str, headers: dict[str, str] | None = None) -> Any:
        while True:
            query, within = self._next_try(headers is None)
            try:
                return await client.call("GET", path, None, query, headers, within)
            except Unavailable as error:
                await asyncio.sleep(self._pause_after(error))

    def _next_try(self, is_long_poll: bool) -> tuple[dict[str, Any], float | None]:
        left = self.left()
        wait = min(left + 0.001, _WAIT_SECONDS_MAX) if is_long_poll else 0.0
        query = {"wait_ms": int(1000 * wait), "view": "basic"} if is_long_poll else {}
        shortest = max(_RESPONSE_SECONDS_MIN - wait, _RESPONSE_SECONDS_MIN / 2)
        return query, None if left == math.inf else max(min(left - wait, _RESPONSE_SECONDS_MAX), shortest)

    def _pause_after(self, error: Unavailable) -> float:
        if self._until == math.inf:
            raise error
        if not self.left():
            raise _TimedOut(f"timed out while the server was unavailable: {error}") from error
        return min(self._backoff.next(error.retry_after), self.left())
