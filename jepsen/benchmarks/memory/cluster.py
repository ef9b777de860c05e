"""Starts the nodes of the memory benchmark, measures them, and sends requests to them."""

import http.client
import http.server
import json
import multiprocessing
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from threading import Event
from typing import Any

TENANTS = ("a", "b", "c")
DISCONNECTED = 0


def text(length: int) -> str:
    """Random text, which the store cannot compress."""
    return os.urandom(length // 2).hex()


def labels(length: int = 254) -> dict[str, str]:
    return {f"l{n}": text(length) for n in range(32)}


def free_port() -> int:
    """A closed connection keeps the port from other callers for a minute (TIME_WAIT), but a server can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return int(probe.getsockname()[1])


class Target(http.server.BaseHTTPRequestHandler):
    """The target of HTTP jobs. It reads late, and pauses in the middle of a large response."""

    def do_POST(self) -> None:
        time.sleep(1)
        self.rfile.read(int(self.headers["Content-Length"]))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 999999\r\nX: " + b"x" * 60_000 + b"\r\n\r\n" + b"x" * 65_000)
        time.sleep(1)

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        """Keeps a request with too many headers waiting."""
        time.sleep(2)


def start_target() -> str:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Target) as server:
        server.socket.listen(1000)
        multiprocessing.get_context("fork").Process(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.server_port}/"


class Node:
    def __init__(self, folder: Path, token: str) -> None:
        self.port, self.peer_port = free_port(), free_port()
        self.folder = folder
        self.target = start_target()
        self.admin = Client(self, "default", token)

    def configure(self, limit: int, nodes: list["Node"]) -> None:
        self.folder.mkdir()
        for name in TENANTS:
            (self.folder / name).mkdir()
            (self.folder / name / "S").write_text(text(1000))
        secret = self.folder / "token"
        secret.touch(0o600)
        secret.write_text(self.admin.token)
        settings = [
            f'data_dir = "{self.folder}/data"',
            f'listen = "127.0.0.1:{self.port}"',
            f'admin_token_file = "{secret}"',
            f'memory_limit = "{limit}MiB"',
            f'http_calls.secrets = "{self.folder}"',
            'http_calls.allow = ["127.0.0.1"]',
            "http_calls.private_networks = true",
            "http_calls.slots = 1000",
            "http_calls.per_host = 1000",
            # A short log makes the node take snapshots during the rounds.
            'snapshot = { log_bytes = "64MiB", log_tail_bytes = "64MiB" }',
        ]
        if len(nodes) > 1:
            settings += [f"node_id = {nodes.index(self) + 1}", f'peer_secret_file = "{secret}"']
            settings += [f'peer_listen = "127.0.0.1:{self.peer_port}"']
            for number, peer in enumerate(nodes, 1):
                settings += ["[[peers]]", f"id = {number}", f'peer_addr = "127.0.0.1:{peer.peer_port}"']
                settings += [f'api_url = "http://127.0.0.1:{peer.port}"']
        (self.folder / "node.toml").write_text("\n".join(settings))

    def start(self) -> None:
        with (self.folder / "log").open("a") as log:
            command = [os.environ["PUNCTUAL_BIN"], "serve", "--config", str(self.folder / "node.toml")]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + 120
        while self.admin.request("GET", "/v1/feed")[0] != 200 or self.admin.request("GET", "/readyz")[0] != 200:
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise self.failure("did not start")
            time.sleep(0.1)

    def restart_with_backups(self) -> None:
        self.close()
        with (self.folder / "node.toml").open("a") as config:
            config.write(f'\n[backup]\nschedule = "* * * * * *"\ndirectory = "{self.folder}/backups"\nkeep = 1\n')
        self.start()
        self.wait_until_ready()

    def kibibytes_of_children(self) -> int:
        """A container's limit includes the process that verifies a backup."""
        total = 0
        for path in Path("/proc").glob("[0-9]*/status"):
            with suppress(OSError):
                status = path.read_text()
                # Until it has started /proc/self/exe, a child shows its parent's memory.
                if status.startswith("Name:\texe\n") and f"PPid:\t{self.process.pid}\n" in status:
                    total += sum(map(int, re.findall(r"RssAnon:\s*(\d+)", status)))
        return total

    def failure(self, what: str) -> RuntimeError:
        return RuntimeError(f"the node {what}:\n" + (self.folder / "log").read_text()[-2000:])

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def mebibytes(self) -> int:
        found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
        if not found:
            # A node with an empty disk executes itself again under a new id, and has no memory for a moment.
            if self.process.poll() is None:
                return 0
            raise self.failure("has exited")
        children = self.kibibytes_of_children() if (self.folder / "backups").exists() else 0
        return -(-(int(found[1]) + children) // 1024)

    def tenant(self, name: str) -> "Client":
        self.admin.send("PUT", f"/v1/tenants/{name}", {})
        roles = ["producer", "worker", "operator"]
        token = {"token": name, "roles": roles, "tenants": [name], "collections": [name], "payloads": True}
        return Client(self, name, self.admin.send("POST", "/v1/tokens", token)["secret"])


class Client:
    def __init__(self, node: Node, name: str, token: str) -> None:
        self.node, self.name, self.token = node, name, token
        self.home = f"/v1/tenants/{name}"
        self.acknowledged: set[str] = set()
        self.statuses: list[int] = []
        self.stop = Event()

    def begin(self, method: str, path: str, body: object = None) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=120)
        headers = {"Authorization": f"Bearer {self.token}", "Prefer": "return=representation"}
        # The node may respond before it has read the body.
        with suppress(OSError):
            connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
        return connection

    def request(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        with closing(self.begin(method, path, body)) as connection, suppress(OSError, http.client.HTTPException):
            if connection.sock:
                response = connection.getresponse()
                if response.status == 429 and not response.getheader("Retry-After"):
                    raise RuntimeError(f"{method} {path}: 429 without Retry-After")
                return response.status, response.read()
        return DISCONNECTED, b""

    def send(self, method: str, path: str, body: object = None) -> Any:
        """Returns the response, or an empty object if the node pushed back. Any other error ends the run."""
        status, content = self.request(method, path, body)
        self.statuses.append(status)
        if status in (DISCONNECTED, 429, 503):
            self.stop.wait(0.2)
            return {}
        if status >= 300:
            raise RuntimeError(f"{method} {path}: {status} {content[:600]!r}")
        return json.loads(content) if content.startswith(b"{") else {}

    def submit(self, queue: str, jobs: list[dict[str, Any]], query: str = "") -> None:
        items = [{"kind": "k", "queue": queue, **job} for job in jobs]
        for item in self.send("POST", f"{self.home}/executions:batch{query}", {"items": items}).get("items", []):
            if item["execution_id"]:
                self.acknowledged.add(item["execution_id"])
            elif item["result"]["status"] not in (429, 503):
                raise RuntimeError(f"a job was rejected: {item}")

    def claim(self, queue: str, wait_ms: int = 300) -> list[dict[str, Any]]:
        body = {"worker_id": "w", "max": 1000, "max_bytes": 8 << 20, "wait_ms": wait_ms, "lease_ms": 20_000}
        granted = self.send("POST", f"/v1/queues/{queue}/leases:claim", body).get("leases", [])
        return [{key: lease[key] for key in ("execution_id", "attempt", "fencing_token")} for lease in granted]

    def report(self, action: str, held: list[dict[str, Any]], **fields: object) -> None:
        if held:
            items = {"logs" if action == "log" else "leases": [{**lease, **fields} for lease in held]}
            self.send("POST", f"/v1/leases:{action}", {"worker_id": "w", **items})

    def hold(self, count: int, method: str, path: str, body: Callable[[], object] = lambda: None) -> None:
        """Sends requests, and reads no response until the round ends."""
        with ExitStack() as stack:
            for _ in range(count):
                if not self.stop.is_set():
                    stack.enter_context(closing(self.begin(method, path, body())))
            self.stop.wait()

    def lost(self) -> int:
        missing, cursor = set(self.acknowledged), ""
        while missing:
            page = self.send("GET", f"{self.home}/executions?page_size=1000{cursor}")
            missing -= {item["execution_id"] for item in page["items"]}
            if not page.get("next_cursor"):
                break
            cursor = "&cursor=" + page["next_cursor"]
        # A job that changes its state can move between pages.
        return sum(self.request("GET", f"{self.home}/executions/{name}")[0] != 200 for name in missing)
