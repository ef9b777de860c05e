"""Sending calls: to which node, for how long, and when again.

A call is repeated until it is answered or its time is over, which is safe: a POST carries an idempotency key, and every
other call may come twice. 429 and 503 are kept waiting as `Retry-After` says.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import random
import secrets
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Callable, Optional, Union
from urllib.parse import urlencode, urlsplit

from .calls import Calls, Problem

# A node closes a connection that nobody uses; one that is younger is still open.
_IDLE_MAX = 10.0
_BUSY = (429, 408, 502, 503, 504, 507)


class Error(Exception):
    """A call without the wanted answer."""


class Refused(Error):
    """The server says no; `problem` says why, and what to do."""

    def __init__(self, status: int, problem: Problem) -> None:
        super().__init__(f"{problem.get('code')}: {problem.get('detail') or problem.get('title')}")
        self.status = status
        self.problem = problem
        self.code = problem.get("code", "")


class Unavailable(Error):
    """No node answered, or all were too busy. A write may have happened; the same call may be made again."""

    def __init__(self, message: str, retry_after: float | None = None, elsewhere: bool = True) -> None:
        super().__init__(message)
        self.retry_after = retry_after
        self.elsewhere = elsewhere


class Backoff:
    """Growing pauses: what the server asks for, else 100 ms doubling up to 10 s, of which a random half is jitter."""

    def __init__(self) -> None:
        self.failures = 0

    def next(self, asked: float | None = None) -> float:
        grown: float = min(0.1 * 2 ** min(self.failures, 16), 10.0)
        self.failures += 1
        if asked is not None:
            return min(asked * (1 + 0.1 * random.random()), 10.0)
        return grown * (0.5 + 0.5 * random.random())


class Client(Calls):
    """A client of one cluster. Threads may share it.

    `server`: one URL or several, also separated by commas; any node takes any call (default: PUNCTUAL_SERVER, else
    http://127.0.0.1:7070). `token`: proves who calls (default: PUNCTUAL_TOKEN). `timeout`: seconds for a call with its
    repeats; a wait that the server is asked for comes on top. `ssl_context`: for https (default: one that trusts
    PUNCTUAL_CA_FILE, else whom the system trusts).
    """

    def __init__(
        self,
        server: Union[str, Sequence[str], None] = None,
        *,
        token: Optional[str] = None,
        timeout: float = 30.0,
        ssl_context: Optional[ssl.SSLContext] = None,
    ) -> None:
        named = server or os.environ.get("PUNCTUAL_SERVER") or "http://127.0.0.1:7070"
        listed = named.split(",") if isinstance(named, str) else named
        self.servers = [_base_url(url.strip()) for url in listed if url.strip()]
        if not self.servers:
            raise ValueError("no server given; write http://host:port")
        self.timeout = timeout
        self._token = token or os.environ.get("PUNCTUAL_TOKEN")
        is_secured = any(url.startswith("https") for url in self.servers)
        if is_secured and ssl_context is None:
            ssl_context = ssl.create_default_context(cafile=os.environ.get("PUNCTUAL_CA_FILE"))
        self._ssl = ssl_context
        self._at = 0
        self._idle: dict[str, list[tuple[float, http.client.HTTPConnection]]] = {u: [] for u in self.servers}

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
        once_within: Optional[float] = None,
    ) -> Any:
        """Makes a call and returns its answer. `once_within`: try it once, for at most so many seconds."""
        asked = {name: _text(value) for name, value in (query or {}).items() if value is not None}
        target = f"{path}?{urlencode(asked)}" if asked else path
        sent = {name: value for name, value in (headers or {}).items() if value is not None}
        if (revision := sent.get("If-Match", "*")) != "*":
            sent["If-Match"] = f'"{revision}"'
        if method == "POST" and not path.startswith("/v1/leases:"):
            sent.setdefault("Idempotency-Key", secrets.token_hex(16))
        content = None if body is None else json_text(body)
        wait_ms = body.get("wait_ms") if isinstance(body, dict) else asked.get("wait_ms")
        wait = float(wait_ms or 0) / 1000
        until = time.monotonic() + wait + (once_within or self.timeout)
        backoff, failed = Backoff(), 0
        while True:
            at = self._at
            limit = min(until - time.monotonic(), wait + 10.0)
            try:
                return self._try(self.servers[at], method, target, content, sent, max(limit, 0.01))
            except Unavailable as error:
                if error.elsewhere:
                    failed += 1
                    # Unless another thread has moved on already.
                    if self._at == at:
                        self._at = (at + 1) % len(self.servers)
                if once_within is not None:
                    raise
                # When all have failed, it is time for a pause.
                pause = 0.0
                if not error.elsewhere or failed >= len(self.servers):
                    failed, pause = 0, backoff.next(error.retry_after)
                if time.monotonic() + pause >= until:
                    raise
                time.sleep(pause)

    def _try(
        self, server: str, method: str, target: str, content: bytes | None, headers: dict[str, str], limit: float
    ) -> Any:
        headers = {"Accept": "application/json", "User-Agent": "punctual-python", **headers}
        if content is not None:
            headers["Content-Type"] = "application/json"
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        try:
            status, answered, text = self._exchange(server, method, target, content, headers, limit)
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"{server}: {error or type(error).__name__}") from error
        value: Any = None
        with contextlib.suppress(ValueError):
            value = json.loads(text) if text.strip() else None
        if status < 400:
            return value
        is_problem = isinstance(value, dict) and "code" in value
        problem: Problem = value if is_problem else _not_punctual(server, text)
        # The first sending of the same key is still at work: its answer will be there in a moment.
        if status in _BUSY or problem["code"] == "idempotency_in_progress":
            # A change of leader is over long before the one second that is the least a header can say.
            is_brief = problem["code"] in ("stopping", "no_leader", "outcome_unknown")
            after = None if is_brief else _seconds(answered.get("Retry-After"))
            # Too much load is the leader's: another way in does not help.
            raise Unavailable(f"{server}: {status} {problem.get('detail')}", after, elsewhere=status in _BUSY[1:])
        raise Refused(status, problem)

    def _exchange(
        self, server: str, method: str, target: str, content: bytes | None, headers: dict[str, str], limit: float
    ) -> tuple[int, http.client.HTTPMessage, bytes]:
        idle = self._idle[server]
        while True:
            connection, is_reused = self._connection(server, limit)
            try:
                connection.request(method, target, content, headers)
                response = connection.getresponse()
                text = response.read()
            except (ConnectionError, http.client.BadStatusLine):
                connection.close()
                # The node may have closed it in the same moment.
                if is_reused:
                    continue
                raise
            except BaseException:
                connection.close()
                raise
            if response.will_close:
                connection.close()
            else:
                idle.append((time.monotonic(), connection))
            return response.status, response.headers, text

    def _connection(self, server: str, limit: float) -> tuple[http.client.HTTPConnection, bool]:
        idle = self._idle[server]
        while idle:
            try:
                since, connection = idle.pop()
            except IndexError:  # another thread took it
                break
            if connection.sock is not None and time.monotonic() - since < _IDLE_MAX:
                connection.sock.settimeout(limit)
                return connection, True
            connection.close()
        url = urlsplit(server)
        assert url.hostname is not None
        if url.scheme == "https":
            return http.client.HTTPSConnection(url.hostname, url.port, timeout=limit, context=self._ssl), False
        return http.client.HTTPConnection(url.hostname, url.port, timeout=limit), False


def pages(list_call: Callable[..., Any], *args: Any, **filters: Any) -> Iterator[Any]:
    """Every item of a list, page by page: `pages(client.list_executions, "default", state="running")`."""
    cursor = None
    while True:
        page = list_call(*args, cursor=cursor, **filters)
        yield from page["items"]
        cursor = page["next_cursor"]
        if cursor is None:
            return


def json_text(value: Any) -> bytes:
    """As it is sent; raises for what is no JSON."""
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _base_url(text: str) -> str:
    url = text.rstrip("/") if "://" in text else f"http://{text.rstrip('/')}"
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.path or parts.query or "@" in url:
        raise ValueError(f"{text!r} is not the address of a server; write http://host:port or https://host:port")
    return url


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _seconds(text: str | None) -> float | None:
    try:
        return float(text) if text else None
    except ValueError:
        return None


def _not_punctual(server: str, text: bytes) -> Problem:
    shown = text.decode(errors="replace").strip()[:200]
    detail = f"{server} sent no problem document; is it a Punctual server? {shown}"
    return {"code": "not_punctual", "detail": detail}  # type: ignore[typeddict-item]
