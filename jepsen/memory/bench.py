"""Checks that a node keeps its memory limit under the most expensive legal traffic.

Three tenants send each kind of traffic alone, then all kinds together. One node serves all rounds of a limit, so its
caches stay full. The run fails if peak anonymous memory exceeds the limit, an acknowledged job is lost, or a quiet tenant
is not served. PUNCTUAL_BIN names the server.
"""

import argparse
import http.client
import json
import multiprocessing
import os
import re
import resource
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from multiprocessing.connection import Connection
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


class Node:
    def __init__(self, folder: Path, limit: int) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port: int = probe.getsockname()[1]
        self.folder = folder
        self.admin = Client(self, "default", "punctual_" + secrets.token_hex(32))
        (folder / "token").touch(0o600)
        (folder / "token").write_text(self.admin.token)
        (folder / "node.toml").write_text(
            f'data_dir = "{folder}/data"\nlisten = "127.0.0.1:{self.port}"\n'
            f'admin_token_file = "{folder}/token"\nmemory_limit = "{limit}MiB"\n'
        )

    def start(self) -> None:
        with (self.folder / "log").open("a") as log:
            command = [os.environ["PUNCTUAL_BIN"], "serve", "--config", str(self.folder / "node.toml")]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        deadline = time.monotonic() + 120
        while self.admin.request("PUT", "/v1/feed", {"enabled": True})[0] != 200:
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise self.failure("did not start")
            time.sleep(0.1)

    def failure(self, what: str) -> RuntimeError:
        return RuntimeError(f"the node {what}:\n" + (self.folder / "log").read_text()[-2000:])

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def mebibytes(self) -> int:
        found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
        if not found:
            raise self.failure("has exited")
        return -(-int(found[1]) // 1024)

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

    def submit(self, queue: str, jobs: list[dict[str, Any]]) -> None:
        items = [{"kind": "k", "queue": queue, **job} for job in jobs]
        for item in self.send("POST", self.home + "/executions:batch", {"items": items}).get("items", []):
            if item["execution_id"]:
                self.acknowledged.add(item["execution_id"])
            elif item["result"]["status"] not in (429, 503):
                raise RuntimeError(f"a job was rejected: {item}")

    def claim(self, queue: str) -> list[dict[str, Any]]:
        body = {"worker_id": "w", "max": 1000, "max_bytes": 8 << 20, "wait_ms": 300, "lease_ms": 20_000}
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


def payloads(client: Client) -> None:
    client.submit("large", [{"payload": text(262_000)} for _ in range(31)])


def lists(client: Client) -> None:
    client.send("GET", client.home + "/executions?view=full&page_size=1000")
    client.send("GET", "/v1/events:poll?after=oldest&page_size=1000")
    client.send("GET", "/")


def unread(client: Client) -> None:
    client.hold(30, "GET", client.home + "/executions?view=full&page_size=1000")


def claims(client: Client) -> None:
    held = client.claim("large")
    client.report("log", held, offset=0, text=text(200_000))
    client.report("complete", held[:2], result=text(65_000))
    client.report("release", held[2:])


def dense_json(client: Client) -> None:
    job = {"labels": labels(2), "requires": labels(2), "payload": [[0]] * 1400, "delay": "24h"}
    client.submit("dense", [job] * 1000)


def ready_classes(client: Client) -> None:
    queue = "classes" + text(2)
    client.submit(queue, [{"requires": labels(), "prefers": {"labels": labels()}} for _ in range(450)])
    client.claim(queue)


def long_errors(client: Client) -> None:
    retry = {"max_attempts": 100_000, "initial_backoff": "0s"}
    jobs = [{"retry": retry, "unique": {"key": str(n), "on_conflict": "return_existing"}} for n in range(50)]
    client.submit("failing", jobs * 20)
    for _ in range(10):
        if not client.stop.is_set():
            client.report("fail", client.claim("failing"), error={"type": "E", "message": text(16_000)})


def timers(client: Client) -> None:
    client.submit("timers", [{"delay": "4m", "execution_id": "t" + text(126)} for _ in range(1000)])


def schedules(client: Client) -> None:
    spec = {"rule": {"cron": "0 3 1 1 *", "time_zone": "UTC"}, "labels": labels(2), "payload": text(7_000)}
    client.send("POST", client.home + "/schedules:batch", {"items": [{"schedule_id": f"x{n}", **spec} for n in range(1000)]})


def plans(client: Client) -> None:
    count, payload = {"a": (120, text(60_000)), "b": (20_000, text(250)), "c": (150, [{"a": 0}] * 5_000)}[client.name]
    spec = {"rule": {"cron": "0 3 1 1 *", "time_zone": "UTC"}, "payload": payload}
    manifests = [{"kind": "Schedule", "name": f"{client.name}/s{n}", "spec": spec} for n in range(count)]
    client.send("POST", "/v1/plans", {"collection": client.name, "manifests": manifests})


def definitions(client: Client) -> None:
    client.send("PUT", f"{client.home}/keys/{text(256)}", {"max_leased": 1})
    client.send("POST", client.home + "/executions?dry_run", {"kind": "k"})
    client.node.admin.send("PUT", f"/v1/queues/q{text(8)}", {"allowed_tenants": ["t" + text(126) for _ in range(1000)]})


def leases(client: Client) -> None:
    client.submit("leases", [{}] * 250)
    client.report("renew", client.claim("leases"), progress=text(16_000))


def waiting(client: Client) -> None:
    def claim() -> object:
        large = {"labels": labels(), "kinds": ["k" + text(126) for _ in range(256)]} if client.name == "a" else {}
        return {"worker_id": text(200), "wait_ms": 60_000, **large}

    client.hold(400, "POST", "/v1/queues/empty/leases:claim", claim)


def streams(client: Client) -> None:
    client.hold(25, "GET", "/v1/events?after=oldest")


Kind = Callable[[Client], None]
READS: tuple[Kind, ...] = (lists, unread, claims, streams, waiting)
WRITES: tuple[Kind, ...] = (dense_json, ready_classes, long_errors, timers, schedules, plans, definitions, leases)
KINDS = {kind.__name__: kind for kind in (payloads, *READS, *WRITES)}


def repeat(kind: Kind, client: Client) -> None:
    while not client.stop.is_set():
        kind(client)


def quiet_jobs(client: Client, patience: float) -> float:
    """Runs one small job after another, and returns the longest time from submission to completion."""
    slowest = 0.0
    while not client.stop.wait(0.1):
        began = time.monotonic()
        client.submit("quiet", [{}])
        while not (held := client.claim("quiet")) and time.monotonic() - began <= patience:
            time.sleep(0.05)
        client.report("complete", held)
        slowest = max(slowest, time.monotonic() - began)
    return slowest


def observe(quiet: Client, patience: float, pipe: Connection) -> None:
    """Samples memory and runs the quiet tenant, in a process of its own so that the senders cannot delay either."""
    peak = 0
    with ThreadPoolExecutor(1) as pool:
        slowest = pool.submit(quiet_jobs, quiet, patience)
        try:
            while not pipe.poll(0.005):
                peak = max(peak, quiet.node.mebibytes())
        finally:
            quiet.stop.set()
    pipe.send((peak, slowest.result(), sum(status != 200 for status in quiet.statuses), quiet.acknowledged))


def run_round(noisy: list[Client], quiet: Client, kinds: list[Kind], seconds: float, patience: float) -> dict[str, Any]:
    stop = Event()
    for client in noisy:
        client.stop, client.statuses = stop, []
    pipe, far_end = multiprocessing.Pipe()
    with far_end:
        multiprocessing.get_context("fork").Process(target=observe, args=(quiet, patience, far_end), daemon=True).start()
    with ThreadPoolExecutor(len(noisy) * len(kinds)) as pool:
        try:
            senders = [pool.submit(repeat, kind, client) for kind in kinds for client in noisy]
            time.sleep(seconds)
        finally:
            stop.set()
    pipe.send("stop")
    peak, slowest, errors, quiet.acknowledged = pipe.recv()
    for sender in senders:
        sender.result()
    metrics = quiet.node.admin.request("GET", "/metrics")[1].decode()
    parts = re.findall(r'memory_used_bytes\{part="(\w+)"\} (\d{7,})', metrics)
    return {
        "peak_mib": peak,
        "statuses": Counter(status for client in noisy for status in client.statuses),
        "quiet_slowest_s": round(slowest, 2),
        "quiet_errors": errors,
        "kept_mib": {part: round(int(used) / 2**20) for part, used in parts},
    }


def run_limit(limit: int, names: list[str], seconds: float, patience: float) -> bool:
    passed = True
    with tempfile.TemporaryDirectory(prefix="punctual-memory-") as folder, closing(Node(Path(folder), limit)) as node:
        node.start()
        noisy, quiet = [node.tenant(name) for name in TENANTS], node.tenant("quiet")
        for client in noisy:
            payloads(client)
        for name in names:
            kinds, length = (list(KINDS.values()), 5 * seconds) if name == "together" else ([KINDS[name]] * 4, seconds)
            result = run_round(noisy, quiet, kinds, length, patience)
            ok = result["peak_mib"] <= limit and result["quiet_slowest_s"] <= patience and not result["quiet_errors"]
            passed &= ok
            print(json.dumps({"limit_mib": limit, "kind": name, "ok": ok, **result}), flush=True)
        node.close()
        node.start()
        jobs = sum(len(client.acknowledged) for client in (*noisy, quiet))
        lost = sum(client.lost() for client in (*noisy, quiet))
        print(json.dumps({"limit_mib": limit, "ok": not lost, "acknowledged": jobs, "lost_after_kill": lost}), flush=True)
    return passed and not lost


def main() -> int:
    names = [*KINDS, "together"]
    parser = argparse.ArgumentParser(prog="scripts/bench --memory", description=__doc__)
    parser.add_argument("--limits", type=int, nargs="+", default=[256, 512], metavar="MIB")
    parser.add_argument("--kinds", nargs="+", choices=names, default=names)
    parser.add_argument("--seconds", type=float, default=4, help="length of a round; `together` takes five times as long")
    parser.add_argument("--patience", type=float, default=5, help="seconds that a job of the quiet tenant may take")
    options = parser.parse_args()
    if not os.environ.get("PUNCTUAL_BIN"):
        parser.error("set PUNCTUAL_BIN to the server; scripts/dist builds the one that releases ship")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    results = [run_limit(limit, options.kinds, options.seconds, options.patience) for limit in options.limits]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
