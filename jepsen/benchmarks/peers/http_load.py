"""Starts a node with a token, and sends it jobs over plain HTTP. Unlike the Rust load generator, it can pause and go on."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import secrets
import selectors
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from processes import ENVIRONMENT, PATIENCE_SECONDS, SAMPLE_SECONDS, Result, free_ports, started

SUBMIT = "/v1/tenants/default/executions"
CLAIM = "/v1/queues/bench/leases:claim"
MEMORY_LIMIT = 'memory_limit = "1GiB"\n'
SERVE = ["serve", "--config", "punctual.toml"]


class Address(NamedTuple):
    port: int
    token: str
    tls: ssl.SSLContext | None = None


def configure(home: Path, settings: str = "") -> Address:
    """Writes the files that `SERVE` reads in the directory `home`."""
    [port], token = free_ports(1), f"punctual_{secrets.token_hex(32)}"
    (home / "admin-token").touch(0o600)
    (home / "admin-token").write_text(token)
    required = f'data_dir = "data"\nlisten = "127.0.0.1:{port}"\nadmin_token_file = "admin-token"\n'
    (home / "punctual.toml").write_text(required + settings)
    return Address(port, token)


def configure_with_init(home: Path, binary: str) -> Address:
    """Like `configure`, with TLS from `punctual init`, and with a memory limit as in a container."""
    port, peer_port = free_ports(2)
    command = [binary, *f"init --address 127.0.0.1 --port {port} --peer-port {peer_port}".split()]
    with started(command, {**ENVIRONMENT, "PUNCTUAL_HOME": str(home)}, str(home)) as init:
        if init.wait() != 0:
            raise RuntimeError(f"{binary} init failed")
    config = home / "punctual.toml"
    config.write_text(MEMORY_LIMIT + config.read_text())
    return Address(port, (home / "admin-token").read_text().strip(), ssl.create_default_context(cafile=home / "ca.pem"))


class Connection:
    """A producer or a worker. It parses responses itself, because http.client is slower than the server."""

    def __init__(self, address: Address) -> None:
        plain = socket.create_connection(("127.0.0.1", address.port), 5 * PATIENCE_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = address.tls.wrap_socket(plain, server_hostname="127.0.0.1") if address.tls else plain
        self.reader = self.socket.makefile("rb")
        self.headers = f"host: 127.0.0.1\r\nauthorization: Bearer {address.token}\r\ncontent-type: application/json"
        self.worker_id = secrets.token_hex(8)
        self.reports: list[Result] = []
        #: For each job that is submitted, more JSON fields, each after a comma.
        self.more_fields: Iterator[str] = itertools.repeat("")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, method: str, path: str, body: str = "") -> None:
        self.socket.sendall(
            f"{method} {path} HTTP/1.1\r\n{self.headers}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
        )

    def receive(self) -> bytes:
        status, length = self.reader.readline(), 0
        while header := self.reader.readline().strip():
            if header.startswith(b"content-length:"):
                length = int(header[15:])
        body = self.reader.read(length)
        if not status.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(f"a request failed: {status!r} {body[:500]!r}")
        return body

    def get(self, path: str) -> bytes:
        self.send("GET", path)
        return self.receive()

    def send_jobs(self, count: int) -> None:
        """Submits jobs with 100-byte payloads. One job is a single submission, and more are a batch."""
        texts = (os.urandom(45).hex()[1:] for _ in range(count))
        more = self.more_fields
        jobs = ",".join(f'{{"kind":"noop","queue":"bench","payload":{{"text":"{text}"}}{next(more)}}}' for text in texts)
        self.send("POST", *((SUBMIT, jobs) if count == 1 else (f"{SUBMIT}:batch", f'{{"items":[{jobs}]}}')))

    def send_claim(self, count: int) -> None:
        """Completes the jobs of the previous claim, and claims more, as the libraries do."""
        options = {"max": count, "lease_ms": 600_000, "wait_ms": 30_000, "reports": self.reports}
        self.send("POST", CLAIM, json.dumps({"worker_id": self.worker_id, "request_id": secrets.token_hex(16), **options}))

    def receive_claim(self) -> int:
        """Returns the number of jobs that the claim completed."""
        response, completed = json.loads(self.receive()), len(self.reports)
        if [report["status"] for report in response.get("reports", [])] != ["ok"] * completed or not response["leases"]:
            raise RuntimeError(f"a claim got no job, or its reports were rejected: {response}")
        names = ("execution_id", "attempt", "fencing_token")
        self.reports = [{"action": "complete", **{name: lease[name] for name in names}} for lease in response["leases"]]
        return completed


def is_ready(address: Address) -> bool:
    with contextlib.suppress(OSError, RuntimeError), contextlib.closing(Connection(address)) as connection:
        # The token is stored shortly after the node is ready.
        return all(connection.get(path) for path in ("/readyz", "/v1/tenants"))
    return False


@contextlib.contextmanager
def node(binary: str, home: Path, address: Address) -> Iterator[subprocess.Popen[bytes]]:
    with started([binary, *SERVE], ENVIRONMENT, str(home)) as server:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not is_ready(address):
            if server.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError("the server did not start")
            time.sleep(SAMPLE_SECONDS)
        yield server


def keep_busy(connections: list[Connection], jobs: int, size: int, *, claims: bool) -> int:
    """Submits or completes about `jobs` jobs, `size` in each request. Returns their exact number."""
    send = Connection.send_claim if claims else Connection.send_jobs
    done = 0
    with selectors.DefaultSelector() as waiting:
        for connection in connections:
            waiting.register(connection.socket, selectors.EVENT_READ, connection)
            send(connection, size)
        while pending := waiting.get_map():
            if not (ready := waiting.select(PATIENCE_SECONDS)):
                raise RuntimeError("the server does not respond")
            for key, _ in ready:
                if claims:
                    done += key.data.receive_claim()
                else:
                    key.data.receive()
                    done += size
                if done + (len(pending) - 1) * size < jobs:
                    send(key.data, size)
                else:
                    waiting.unregister(key.fileobj)
    return done
