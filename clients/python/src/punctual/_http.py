"""HTTP/1.1 over keep-alive connections, for threads and for asyncio.

The standard library has no asyncio HTTP client, so both transports share the response parser below.
Every failure is an `OSError`.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Generator
from time import monotonic
from typing import NamedTuple
from urllib.parse import urlsplit

# Nodes and proxies close idle connections. A younger one is almost certainly still open.
_IDLE_SECONDS_MAX = 10.0
_IDLE_CONNECTIONS_MAX = 128
_CONNECT_SECONDS_MAX = 5.0
_HEAD_BYTES_MAX = 65_536
_BODY_BYTES_MAX = 256 << 20


class Response(NamedTuple):
    status: int
    #: Names are in lower case.
    headers: dict[str, str]
    body: bytes
    keep_alive: bool


class Address:
    """A server's base URL, split for connecting."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.is_tls = parts.scheme == "https"
        self.host = parts.hostname or ""
        self.port = parts.port or (443 if self.is_tls else 80)
        name = f"[{self.host}]" if ":" in self.host else self.host.encode("idna").decode()
        self.host_header = (f"Host: {name}:{parts.port}\r\n" if parts.port else f"Host: {name}\r\n").encode()


class Parser:
    """Parses one response from the bytes of a connection."""

    def __init__(self, has_body: bool = True) -> None:
        self._buffer = bytearray()
        self._is_closed = False
        self._steps = self._response(has_body)

    def feed(self, data: bytes) -> Response | None:
        """Returns the response once it is complete. Empty data means that the peer closed the connection."""
        self._buffer += data
        self._is_closed = not data
        try:
            next(self._steps)
        except StopIteration as end:
            response: Response = end.value
            return response
        except ValueError as error:
            raise OSError(f"the response is not valid HTTP: {error}") from error
        if self._is_closed:
            raise ConnectionResetError("the connection closed before the response was complete")
        return None

    def _response(self, has_body: bool) -> Generator[None, None, Response]:
        status = 100
        while status < 200:
            first, *lines = (yield from self._through(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            if not first.startswith("HTTP/1."):
                raise ValueError(f"it begins with {first[:40]!r}")
            status = int(first[9:12])
        headers = {}
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        keep_alive = first.startswith("HTTP/1.1") and "close" not in headers.get("connection", "").lower()
        if status in (204, 304) or not has_body:
            body = b""
        elif "chunked" in headers.get("transfer-encoding", "").lower():
            body = yield from self._chunks()
        elif "content-length" in headers:
            body = yield from self._exactly(int(headers["content-length"]))
        else:
            while not self._is_closed:
                _check_size(len(self._buffer))
                yield
            body, keep_alive = bytes(self._buffer), False
        return Response(status, headers, body, keep_alive and not self._buffer)

    def _chunks(self) -> Generator[None, None, bytes]:
        body = bytearray()
        while size := int((yield from self._through(b"\r\n")).partition(b";")[0], 16):
            body += yield from self._exactly(size)
            _check_size(len(body))
            yield from self._through(b"\r\n")
        while (yield from self._through(b"\r\n")):  # trailers
            pass
        return bytes(body)

    def _through(self, separator: bytes) -> Generator[None, None, bytes]:
        while (end := self._buffer.find(separator)) < 0:
            if len(self._buffer) > _HEAD_BYTES_MAX:
                raise ValueError(f"its headers exceed {_HEAD_BYTES_MAX} bytes")
            yield
        taken = bytes(self._buffer[:end])
        del self._buffer[: end + len(separator)]
        return taken

    def _exactly(self, size: int) -> Generator[None, None, bytes]:
        _check_size(size)
        while len(self._buffer) < size:
            yield
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken


def _check_size(size: int) -> None:
    if not 0 <= size <= _BODY_BYTES_MAX:
        raise ValueError(f"its body has {size} bytes, and the limit is {_BODY_BYTES_MAX}")


def _left(until: float) -> float:
    return max(until - monotonic(), 0.001)


class Pool:
    """Blocking connections to one server. Threads may share it."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self._idle: list[tuple[float, socket.socket]] = []
        self._address = Address(url)
        self._tls = tls if self._address.is_tls else None

    def exchange(self, line: bytes, rest: bytes, timeout: float) -> Response:
        """Sends the request line, the Host header and `rest`, and waits for the response."""
        request = line + self._address.host_header + rest
        until = monotonic() + timeout
        while True:
            reused = self._take_idle()
            connection = reused or self._connect(_left(until))
            try:
                timeout = timeout if reused else _left(until)
                if connection.gettimeout() != timeout:
                    connection.settimeout(timeout)
                connection.sendall(request)
                parser = Parser(not line.startswith(b"HEAD "))
                while (response := parser.feed(connection.recv(65_536))) is None:
                    connection.settimeout(_left(until))
            except BaseException as error:
                connection.close()
                # The node may have closed the idle connection at the same moment.
                if reused and isinstance(error, (ConnectionError, ssl.SSLEOFError)):
                    timeout = _left(until)
                    continue
                raise
            if response.keep_alive and len(self._idle) < _IDLE_CONNECTIONS_MAX:
                self._idle.append((monotonic(), connection))
            else:
                connection.close()
            return response

    def close(self) -> None:
        while connection := self._take_idle():
            connection.close()

    __del__ = close

    def _take_idle(self) -> socket.socket | None:
        while True:
            try:
                since, connection = self._idle.pop()
            except IndexError:
                return None
            if monotonic() - since < _IDLE_SECONDS_MAX:
                return connection
            connection.close()

    def _connect(self, timeout: float) -> socket.socket:
        address = self._address
        connection = socket.create_connection((address.host, address.port), min(timeout, _CONNECT_SECONDS_MAX))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self._tls.wrap_socket(connection, server_hostname=address.host) if self._tls else connection


class _Connection(asyncio.Protocol):
    """One asyncio connection, with at most one request in flight."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self._pending: tuple[Parser, asyncio.Future[Response]] | None = None

    async def exchange(self, request: bytes, timeout: float) -> Response:
        loop = asyncio.get_running_loop()
        response: asyncio.Future[Response] = loop.create_future()
        self._pending = Parser(not request.startswith(b"HEAD ")), response
        timer = loop.call_later(timeout, self._time_out)
        try:
            self.transport.write(request)
            return await response
        finally:
            timer.cancel()
            self._pending = None

    def data_received(self, data: bytes) -> None:
        if self._pending is None or self._pending[1].done():
            # Bytes that belong to no request would be taken for the next response.
            self.transport.abort()
            return
        parser, future = self._pending
        try:
            if response := parser.feed(data):
                future.set_result(response)
        except OSError as error:
            future.set_exception(error)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._pending and not self._pending[1].done():
            self.data_received(b"")

    def _time_out(self) -> None:
        if self._pending and not self._pending[1].done():
            self._pending[1].set_exception(TimeoutError("timed out"))


class AsyncPool:
    """Connections to one server, for one event loop."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self._address = Address(url)
        self._tls = tls if self._address.is_tls else None
        self._idle: list[tuple[float, _Connection]] = []

    async def exchange(self, line: bytes, rest: bytes, timeout: float) -> Response:
        """As `Pool.exchange`."""
        request = line + self._address.host_header + rest
        until = monotonic() + timeout
        while True:
            reused = self._take_idle()
            connection = reused or await self._connect(_left(until))
            try:
                response = await connection.exchange(request, _left(until))
            except BaseException as error:
                connection.transport.abort()
                if reused and isinstance(error, ConnectionError):
                    continue
                raise
            if response.keep_alive and len(self._idle) < _IDLE_CONNECTIONS_MAX:
                self._idle.append((monotonic(), connection))
            else:
                connection.transport.abort()
            return response

    def close(self) -> None:
        while connection := self._take_idle():
            connection.transport.abort()

    def _take_idle(self) -> _Connection | None:
        while self._idle:
            since, connection = self._idle.pop()
            if monotonic() - since < _IDLE_SECONDS_MAX and not connection.transport.is_closing():
                return connection
            connection.transport.abort()
        return None

    async def _connect(self, timeout: float) -> _Connection:
        address = self._address
        opening = asyncio.get_running_loop().create_connection(_Connection, address.host, address.port, ssl=self._tls)
        try:
            transport, connection = await asyncio.wait_for(opening, min(timeout, _CONNECT_SECONDS_MAX))
        except asyncio.TimeoutError as error:  # not an OSError before Python 3.11
            raise TimeoutError("timed out while connecting") from error
        connection.transport = transport
        return connection
