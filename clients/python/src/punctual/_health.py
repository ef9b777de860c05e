"""A worker's health check: `GET /healthz` for liveness and `GET /readyz` for readiness."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from typing import Any, Callable

from .errors import Error

Address = tuple[str, int]
#: Takes the path, and returns what is wrong, if anything.
Check = Callable[[str], "str | None"]

_CONNECTIONS_MAX = 32
_LINES_MAX = 100
_LINE_BYTES_MAX = 8_192
_REASONS = {200: "OK", 404: "Not Found", 405: "Method Not Allowed", 503: "Service Unavailable"}
# The workers of one process share a listener, because they all read the same variable.
_servers: dict[Address, _Server] = {}
_servers_lock = threading.Lock()


def address(given: str | None) -> Address | None:
    text = given or os.environ.get("PUNCTUAL_HEALTH_LISTEN")
    if not text:
        return None
    match = re.fullmatch(r"(?:\[(.+)\]|([^:/]*)):([0-9]{1,5})", text.strip())
    if not match or int(match[3]) > 65_535:
        source = "health_listen" if given else "PUNCTUAL_HEALTH_LISTEN"
        raise ValueError(f"{source} is {text!r}, which is not host:port; write for example 0.0.0.0:8080")
    return match[1] or match[2], int(match[3])


@contextlib.contextmanager
def serving(listen: Address | None, check: Check) -> Iterator[None]:
    if listen is None:
        yield
        return
    with _servers_lock:
        if listen not in _servers:
            _servers[listen] = _Server(listen, check)
        else:
            _servers[listen].checks.append(check)
    try:
        yield
    finally:
        with _servers_lock:
            if _servers[listen].checks == [check]:
                _servers.pop(listen).close()
            else:
                _servers[listen].checks.remove(check)


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    block_on_close = False

    def __init__(self, listen: Address, check: Check) -> None:
        self.address_family = socket.AF_INET6 if ":" in listen[0] else socket.AF_INET
        self.checks = [check]
        self.connections = threading.BoundedSemaphore(_CONNECTIONS_MAX)
        try:
            super().__init__(listen, _Handler)
        except OSError as error:
            problem = f"cannot serve the health check on {listen[0]}:{listen[1]}: {error.strerror}; choose another address"
            raise Error(problem) from error
        threading.Thread(target=self.serve_forever, daemon=True, name="punctual-health").start()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        return self.connections.acquire(blocking=False)

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class _Handler(socketserver.StreamRequestHandler):
    timeout = 5.0
    server: _Server

    def handle(self) -> None:
        try:
            with contextlib.suppress(OSError, ValueError):  # the peer went away, or does not speak HTTP
                method, target, _ = self.rfile.readline(_LINE_BYTES_MAX).decode("latin-1").split()
                for _line in range(_LINES_MAX):
                    if not self.rfile.readline(_LINE_BYTES_MAX).strip():
                        break
                status, text = self._response(method, target.partition("?")[0])
                head = f"HTTP/1.1 {status} {_REASONS[status]}\r\nContent-Type: text/plain\r\nConnection: close\r\n"
                body = "" if method == "HEAD" else f"{text}\n"
                self.wfile.write(f"{head}Content-Length: {len(text) + 1}\r\n\r\n{body}".encode())
        finally:
            self.server.connections.release()

    def _response(self, method: str, path: str) -> tuple[int, str]:
        if path not in ("/healthz", "/readyz"):
            return 404, "the paths are /healthz and /readyz"
        if method not in ("GET", "HEAD"):
            return 405, "use GET"
        problem = next(filter(None, (check(path) for check in list(self.server.checks))), None)
        return (503, problem) if problem else (200, "ok")
