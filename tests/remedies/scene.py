"""The node of one row, with its workers, a web server for HTTP jobs, and a ledger of the work that they did."""

import contextlib
import json
import os
import secrets
import shlex
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple

from node import running

Json = dict[str, Any]

# Real seconds. Only a row that fails waits this long.
PATIENCE = 120
# A wait moves the manual clock by at most this many seconds, so a slow machine does not reach a later scheduled time.
TICKS_MAX = 40
QUEUE = "billing"
LEASE_MS = 20 * 3_600_000


class Work(NamedTuple):
    """A job as its worker sees it. Two executions that are equal here do the same work."""

    tenant: str
    schedule: str
    payload: str
    time: datetime | None = None
    host: str = ""
    parents: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"<{' '.join(str(part) for part in self if part)}>"


def instant(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def work_of(lease: Json) -> Work:
    parents = tuple(parent.get("result") for parent in lease.get("parents") or [])
    schedule, host = lease.get("schedule_id") or "", lease.get("host") or ""
    return Work(lease["tenant"], schedule, lease["payload"], instant(lease.get("nominal_at")), host, parents)


class Scene(contextlib.ExitStack):
    def __init__(self, binary: str, settings: dict[str, str], tenant: str, has_token: bool) -> None:
        super().__init__()
        self.binary, self.settings, self.tenant = binary, settings, tenant
        # A node with a token uses the system's clock instead of the manual one.
        self.token = f"punctual_{secrets.token_hex(32)}" if has_token else None
        # The jobs that succeeded, and those that must have succeeded in the end.
        self.ledger: list[Work] = []
        self.expected: list[Work] = []
        # The jobs that the row's cause hits. Workers pass their leases to `mishap` instead of completing them.
        self.victims: set[Work] = set()
        self.mishap: Callable[[Json], None] = self.fail
        self.stuck: list[Json] = []
        self.workers, self.hosts = ["w1"], []
        self.promises_heartbeats = False
        self.is_web_server_broken = False
        # The fields that the cause adds to the subject's jobs and schedules.
        self.job_fields: Json = {}
        self.schedule_fields: Json = {}
        # Edits that the operator makes after reading the advice, and before following it.
        self.edits_due: list[Callable[[Scene], None]] = []
        # What else must be true in the end, by its description.
        self.outcomes: dict[str, Callable[[], object]] = {}

    def start(self, **settings: str) -> None:
        """Starts the node, or restarts it with other settings."""
        if not hasattr(self, "folder"):
            self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="punctual-remedies-")))
            self.process = self.enter_context(contextlib.ExitStack())
        self.process.close()
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        if self.token:
            (self.folder / "token").touch(0o600)
            (self.folder / "token").write_text(self.token)
            settings |= {"PUNCTUAL_ADMIN_TOKEN_FILE": f"{self.folder}/token", "PUNCTUAL_DATA_DIR": f"{self.folder}/data"}
        variables = self.environment | self.settings | settings
        self.node = self.process.enter_context(running(self.binary, self.folder / "data", variables, self.token))
        self.environment |= {"PUNCTUAL_SERVER": self.node.url} | ({"PUNCTUAL_TOKEN": self.token} if self.token else {})
        if not hasattr(self, "day"):
            self.day = (self.tick(0) + timedelta(days=1)).replace(hour=0, minute=0, second=0, microsecond=0)

    def call(self, method: str, path: str, body: Json | None = None) -> Any:
        """A relative path belongs to the row's tenant."""
        path = path if path.startswith("/") else f"/v1/tenants/{self.tenant}/{path}"
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                return self.node.request(method, path, body, headers)
            except AssertionError as error:
                # A busy node asks its clients to try again.
                if not str(error).startswith(f"{method} {path}: 503 ") or time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def items(self, path: str) -> list[Json]:
        return self.call("GET", path)["items"]

    def problems(self) -> list[Json]:
        """The problems, including acknowledged ones, and the deadlines of tokens, which have advice too."""
        listed = self.call("GET", "/v1/problems?acknowledged=true")
        tokens = [it for it in listed.get("deadlines", []) if it["kind"] == "token"]
        return listed["items"] + [it | {"id": it["name"], "cause": "token"} for it in tokens]

    def run(self, words: str, tenant: str | None) -> subprocess.CompletedProcess[str]:
        variables = self.environment | ({"PUNCTUAL_TENANT": tenant} if tenant else {})
        command = [self.binary, "--timeout", f"{PATIENCE}s", *shlex.split(words)]
        return subprocess.run(command, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def cli(self, words: str) -> str:
        done = self.run(words, self.tenant)
        assert done.returncode == 0, f"punctual {words}: {done.stderr}"
        return done.stdout

    def at(self, hour: int, minute: int = 0) -> datetime:
        return self.day + timedelta(hours=hour, minutes=minute)

    def tick(self, seconds: float = 1) -> datetime:
        """Moves the clock, and returns the new time once the node has caught up."""
        if self.token:
            return datetime.now(UTC)
        sent = time.monotonic()
        moved = self.call("POST", "/v1/dev/clock:advance", {"by": f"{max(1, round(seconds * 1000))}ms"})
        # After ten seconds, the node responds even if it has not caught up.
        return datetime.fromisoformat(moved["now"]) if time.monotonic() - sent < 10 else self.tick(0)

    def go(self, hour: int, minute: int = 0) -> None:
        self.tick((self.at(hour, minute) - self.tick(0)).total_seconds() + 1)

    def until(self, what: str, condition: Callable[[], Any], seconds: float = 1) -> Any:
        deadline, ticks = time.monotonic() + PATIENCE, 0
        while not (result := condition()):
            assert time.monotonic() < deadline, f"waited in vain for {what}"
            ticks += 1
            self.tick(seconds if ticks <= TICKS_MAX else 0)
            time.sleep(min(ticks / 200, 0.2))
        return result

    def claim(self) -> list[Json]:
        """Each worker asks for jobs once."""
        leases = []
        for worker in self.workers + self.hosts:
            request_id = "heartbeat:" * self.promises_heartbeats + secrets.token_hex(8)
            claim = {"worker_id": worker, "request_id": request_id, "max": 100, "wait_ms": 0, "lease_ms": LEASE_MS}
            claim |= {"labels": {"host": worker}} if worker in self.hosts else {}
            leases += [
                it | {"worker": worker} for it in self.call("POST", f"/v1/queues/{QUEUE}/leases:claim", claim)["leases"]
            ]
        return leases

    def report(self, verb: str, lease: Json, **fields: Any) -> None:
        item = {key: lease[key] for key in ("execution_id", "attempt", "fencing_token")} | fields
        self.call("POST", f"/v1/leases:{verb}", {"worker_id": lease["worker"], "leases": [item]})

    def fail(self, lease: Json, message: str = "") -> None:
        """By default the error names the schedule, as real errors name a user."""
        message = message or f"cannot take the payment of {lease.get('schedule_id') or 'a user'} because the gateway is down"
        self.report("fail", lease, error={"type": "PaymentError", "message": message})

    def finish(self, leases: list[Json]) -> None:
        for lease in leases:
            work = work_of(lease)
            if work in self.victims:
                self.mishap(lease)
            else:
                self.ledger.append(work)
                self.report("complete", lease, result=f"result of {work.schedule}")

    def stop_cancelled_jobs(self) -> None:
        for lease in list(self.stuck):
            if self.call("GET", f"executions/{lease['execution_id']}").get("cancel"):
                self.stuck.remove(lease)
                self.fail(lease, "the job was stopped")

    def has_operation(self) -> bool:
        return any(it["state"] == "running" for it in self.items("/v1/operations"))

    def take(self) -> list[Json]:
        """Claims the next jobs. Gives running operations time to create some, unless they wait for something else."""
        for _ in range(TICKS_MAX):
            self.stop_cancelled_jobs()
            was_busy = self.has_operation()
            self.tick()
            if "http" in self.job_fields:
                self.until("the end of the HTTP jobs", lambda: not self.items("executions?state=ready,leased"), seconds=0)
            if (leases := self.claim()) or not was_busy:
                return leases
        return []

    def work(self) -> None:
        """The workers work until no more jobs come."""
        while leases := self.take():
            self.finish(leases)

    def make_due_edits(self) -> None:
        while self.edits_due:
            self.edits_due.pop()(self)

    def web_server(self) -> str:
        """Returns the URL of a server that does HTTP jobs under /job, and accepts notifications elsewhere."""
        scene = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if self.path == "/job":
                    schedule, scheduled_at = self.headers["Punctual-Schedule-Id"], self.headers["Punctual-Nominal-At"]
                    scene.ledger.append(Work(scene.tenant, schedule, json.loads(body)["payload"], instant(scheduled_at)))
                self.send_response(503 if scene.is_web_server_broken else 204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        server = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        self.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"
