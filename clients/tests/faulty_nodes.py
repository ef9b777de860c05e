"""Proxies that play the nodes of a cluster in front of one real node, each with a fault that a test can switch on."""

from __future__ import annotations

import http.client
import itertools
import json
import socket
import ssl
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

SLOW_SECONDS = 2.0
VERY_SLOW_SECONDS = 11
SLOW_PROBE_SECONDS = 0.45


class Node(ThreadingHTTPServer):
    """The faults:

    - `frozen` accepts connections, and never responds.
    - `cut off` responds with 503, and never to the requests that it already holds.
    - `forgetful` is frozen on the connections that were open when the fault began.
    - `forgetful but for probes` still responds to every probe. It also loses the first report, on whichever connection.
    - `old route cut off` is cut off on the old connections, like a TCP balancer that has dropped a node.
    - `a third frozen` never responds to every third request of each kind, like a balancer with a frozen node.
    - `slow` delays each submission.
    - `very slow` delays each submission for longer than a client's first attempt.
    - `rejects a copy` holds the first submission, and rejects the second.
    - `overloaded` delays each probe.
    """

    request_queue_size = 128
    block_on_close = False

    def __init__(self, address: tuple[str, int], real: str, tls: ssl.SSLContext | None, is_balancer: bool) -> None:
        super().__init__(address, Handler)
        self.real, self.tls, self.is_balancer = real.removeprefix("http://"), tls, is_balancer
        self.fault = ""
        #: The last segment of each request's path.
        self.seen: list[str] = []
        self.probe_tokens: set[str | None] = set()
        self.epochs: list[str] = []
        self.first_contact = float("inf")
        self.turns: dict[str, Any] = {}
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.first_contact = min(self.first_contact, time.monotonic())
        with suppress(OSError):
            if self.fault == "frozen":
                self.hang()
            request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self.tls.wrap_socket(request, server_side=True) if self.tls else request as connection:
                Handler(connection, client_address, self)

    def hang(self) -> None:
        self.closed.wait()
        raise ConnectionAbortedError

    def close(self) -> None:
        self.closed.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Node

    def setup(self) -> None:
        self.is_old = not self.server.fault
        super().setup()

    def fault(self) -> str:
        if self.server.fault == "forgetful but for probes":
            is_first_report = self.path.endswith("leases:report") and "leases:report" not in self.server.seen
            return "frozen" if is_first_report or (self.is_old and self.path != "/readyz") else ""
        if of_old := {"forgetful": "frozen", "old route cut off": "cut off"}.get(self.server.fault):
            return of_old if self.is_old else ""
        return self.server.fault

    def do_POST(self) -> None:
        node, kind = self.server, self.path.partition("?")[0].rpartition("/")[2]
        body, fault = self.rfile.read(int(self.headers.get("content-length", 0))), self.fault()
        node.seen.append(kind)
        if kind == "readyz":
            node.probe_tokens.add(self.headers.get("authorization"))
        if fault == "frozen" or (
            fault == "a third frozen" and next(node.turns.setdefault(kind, itertools.count())) % 3 == 0
        ):
            node.hang()
        if fault == "cut off":
            problem = {"status": 503, "code": "no_quorum", "title": "No quorum", "detail": "cut off", "errors": []}
            return self.reply(503, json.dumps(problem).encode())
        if fault == "rejects a copy" and kind == "executions":
            node.epochs.append(self.headers["x-write-epoch"])
            if len(node.epochs) == 1:
                node.hang()
            if len(node.epochs) == 2:
                problem = {"status": 404, "code": "tenant_not_found", "title": "No tenant", "detail": "none", "errors": []}
                return self.reply(404, json.dumps(problem).encode())
        if fault == "slow" and kind == "executions":
            time.sleep(SLOW_SECONDS)
        if fault == "very slow" and kind == "executions":
            time.sleep(VERY_SLOW_SECONDS)
        if fault == "overloaded" and kind == "readyz":
            time.sleep(SLOW_PROBE_SECONDS)
        with closing(http.client.HTTPConnection(node.real)) as real:
            headers = {name: value for name, value in self.headers.items() if name.lower() not in ("host", "authorization")}
            real.request(self.command, self.path, body, headers)
            response = real.getresponse()
            content = response.read()
        if self.fault() in ("frozen", "cut off"):
            node.hang()
        return self.reply(response.status, content)

    do_GET = do_PUT = do_DELETE = do_POST

    def reply(self, status: int, content: bytes) -> None:
        self.send_response_only(status)
        self.send_header("content-length", str(len(content)))
        if self.server.is_balancer:
            self.send_header("x-leader", "1")
        self.end_headers()
        self.wfile.write(content)
