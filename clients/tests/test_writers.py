"""One table of scenarios for everything that declares schedules. It tests docs/concepts/declared-schedules.md.

Usage: test_writers.py WRITER[=DRIVER]...   PUNCTUAL_BIN is the server, and the writers `cron` and `import`.

A driver declares the `jobs` in PUNCTUAL_COMMAND, which maps names to cron expressions, for the app `shop`. A library's
driver also passes on `notify`, `prune` and `timeout` (in seconds), and exits. If `delete` is a revision, it first deletes
that revision of `shop.b`. Beat's prints "loaded", and runs until SIGTERM.
"""

from __future__ import annotations

import http.client
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from test_rules import PATIENCE, environment, free_address, until

BIN = os.environ["PUNCTUAL_BIN"]
ADMIN = "punctual_" + "0123456789abcdef" * 4
SCHEDULES = "/v1/tenants/default/schedules"
LIBRARIES = {"python", "typescript", "go"}
RUNNING = {"beat", "cron"}
ALL = LIBRARIES | RUNNING | {"import"}


def at(hour: int) -> str:
    return f"0 {hour} 29 2 *"


class Site:
    """A node and one writer, whose requests pass through a proxy that records its writes to schedules."""

    def __init__(self, writer: str, driver: str, stack: ExitStack) -> None:
        self.writer, self.driver, self.address = writer, driver, free_address()
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="punctual-writers-")))
        self.jobs = {"a": at(1), "b": at(1), "c": at(1)}
        self.writes: list[str] = []
        (self.folder / "token").touch(0o600)
        (self.folder / "token").write_text(ADMIN)
        self.start_node()
        stack.callback(self.stop_node)
        self.proxy = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), self.proxy_handler()))
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        stack.callback(self.proxy.shutdown)
        # Only `punctual cron` needs to read payloads.
        rights = "--payloads --for-queue crontab-shop" if writer == "cron" else ""
        self.token = json.loads(self.cli(f"token create w --role producer --role worker {rights} -o json").stdout)["secret"]

    def proxy_handler(self) -> type[BaseHTTPRequestHandler]:
        site = self

        class Proxy(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                if self.command != "GET" and self.path.startswith(SCHEDULES) and "dry_run" not in self.path:
                    site.writes.append(f"{self.command} {self.path}")
                with suppress(OSError):
                    sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                    response, body = site.request(self.command, self.path, sent, dict(self.headers.items()))
                    self.send_response_only(response.status)
                    for name in {"content-type", "content-length", "etag", "x-outcome", "x-warning", "retry-after"} & set(
                        response.headers
                    ):
                        self.send_header(name, response.headers[name])
                    self.send_header("connection", "close")
                    self.end_headers()
                    self.wfile.write(body)

            do_PUT = do_PATCH = do_POST = do_DELETE = do_GET

        return Proxy

    def request(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> tuple[Any, bytes]:
        connection = http.client.HTTPConnection(self.address, timeout=PATIENCE)
        try:
            admin = {"Authorization": f"Bearer {ADMIN}", "Content-Type": "application/json"}
            connection.request(method, path, body or None, headers or admin)
            response = connection.getresponse()
            return response, response.read()
        finally:
            connection.close()

    def start_node(self, **settings: str) -> None:
        def is_ready() -> bool:
            assert self.node.poll() is None, "the node did not start"
            with suppress(OSError):
                # Reads succeed a moment before the leader accepts writes.
                has_token = self.request("GET", SCHEDULES)[0].status == 200
                return has_token and bool(json.loads(self.request("GET", "/v1/cluster")[1])["in_office"])
            return False

        serve = [BIN, "serve", "--listen", self.address]
        variables = environment(PUNCTUAL_DATA_DIR="data", PUNCTUAL_ADMIN_TOKEN_FILE="token", **settings)
        quiet = subprocess.DEVNULL
        self.node: subprocess.Popen[bytes] = subprocess.Popen(
            serve, cwd=self.folder, env=variables, stdout=quiet, stderr=quiet
        )
        until(is_ready)

    def stop_node(self) -> None:
        self.node.kill()
        self.node.wait()

    def cli(self, line: str, token: str = ADMIN) -> subprocess.CompletedProcess[str]:
        variables = environment(PUNCTUAL_SERVER=f"http://{self.address}", PUNCTUAL_TOKEN=token)
        done = subprocess.run([BIN, *shlex.split(line)], env=variables, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 0, done
        return done

    def warning(self, line: str) -> str:
        """Runs an operator's command, and returns the warning that names the owner."""
        return "".join(one for one in self.cli(line).stderr.splitlines() if 'shop" declares' in one)

    def stored(self, name: str) -> Any:
        response, body = self.request("GET", f"{SCHEDULES}/shop.{name}")
        return json.loads(body) if response.status == 200 else None

    def log(self) -> str:
        return (self.folder / "log").read_text()

    @contextmanager
    def deployed(self, prune: bool = False, exit_code: int = 0, **more: object) -> Iterator[None]:
        lines = (f"# punctual: name=shop.{name}\n{cron} /bin/echo {name}\n" for name, cron in self.jobs.items())
        (self.folder / "tab").write_text("".join(lines))
        command = {
            "cron": [BIN, "cron", "tab", "--name", "shop"],
            "import": [BIN, "import", "crontab", "tab", "--origin", "shop", "--apply", *["--prune"] * prune],
        }.get(self.writer, shlex.split(self.driver))
        options = {"jobs": self.jobs, "prune": prune, "notify": None, "delete": None, "timeout": 30, **more}
        variables = environment(
            PUNCTUAL_COMMAND=json.dumps(options),
            PUNCTUAL_SERVER=f"http://127.0.0.1:{self.proxy.server_port}",
            PUNCTUAL_TOKEN=self.token,
            TZ="UTC",
        )
        self.writes.clear()
        with (self.folder / "log").open("w") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=variables, stdout=log, stderr=log)
        try:
            if self.writer in RUNNING:
                until(lambda: "loaded" in self.log() or "a newer version" in self.log() or process.poll() is not None)
            else:
                process.wait(PATIENCE)
            assert process.poll() == (None if self.writer in RUNNING else exit_code)
            yield
            process.terminate()
            process.wait(PATIENCE)
        finally:
            process.kill()
            process.wait()

    def deploy(self, **options: Any) -> str:
        """Returns the lines that the writer logged about overwritten fields."""
        with self.deployed(**options):
            return "".join(line for line in self.log().splitlines() if "overwrote" in line)


def an_equal_declaration_writes_nothing(site: Site) -> None:
    assert site.deploy() == "" and site.writes
    assert site.deploy() == "" and site.writes == [], site.writes


# An operator's edit, the field that it changes, and the writers whose next deploy overwrites it.
EDITS = [
    ("--notify-channel ops --notify-post http://127.0.0.1:1/hook", "notify", LIBRARIES),
    ("--priority 9", "priority", LIBRARIES | {"beat"}),
    ("--attempt-timeout 7m", "timeouts", LIBRARIES | {"beat"}),
    (f"--cron '{at(9)}'", "rule", ALL),
    ("""--payload '{"shell": "other"}'""", "payload", ALL),
]


def exactly_the_overwritten_edits_are_warned_about_and_logged(site: Site) -> None:
    warnings = {field: site.warning(f"schedule set shop.a {flags}") for flags, field, _ in EDITS}
    assert site.warning("schedule pause shop.a") == ""
    edited = site.stored("a")
    site.jobs["a"] = at(2)
    logged, deployed = site.deploy(), site.stored("a")
    for _, field, writers in EDITS:
        seen = [field in warnings[field], bool(warnings[field]), field in logged, deployed[field] != edited[field]]
        assert seen == [site.writer in writers] * 4, (field, seen)
    assert deployed["status"]["state"] == "paused" and "declares" not in site.log()


def a_restart_overwrites_an_edit(site: Site) -> None:
    site.cli(f"schedule set shop.b --cron '{at(9)}'")
    assert "rule.cron" in site.deploy() and site.stored("b")["rule"]["cron"] == at(1)


def every_way_to_change_or_delete_warns(site: Site) -> None:
    batch = json.dumps({"items": [{**site.stored("b"), "kind": "other"}]}).encode()
    assert b"will overwrite kind" in site.request("POST", f"{SCHEDULES}:batch?dry_run=true", batch)[1]
    assert "recognises it" in site.warning("schedule put shop.b --every 1h --dry-run")
    bulk = f"--queue {site.stored('b')['queue']} --dry-run"
    assert "overwrite queue" in site.warning(f"""operation start update-schedules --set '{{"queue": "q"}}' {bulk}""")
    assert "create it again" in site.warning(f"operation start delete-schedules {bulk}")
    assert site.warning(f"operation start pause-schedules {bulk}") == ""
    assert 'shop" declares' in site.request("DELETE", f"{SCHEDULES}/shop.b?dry_run=true")[0].headers["x-warning"]
    assert b"create it again" in site.request("GET", "/do/deleteSchedule?tenant=default&schedule=shop.b")[1]
    assert "create it again" in site.warning("schedule delete shop.b")
    site.deploy()
    assert site.stored("b")


def a_library_logs_the_warning_about_a_deletion(site: Site) -> None:
    site.deploy(delete=site.stored("b")["revision"])
    assert "create it again" in site.log()


def a_rollback_waits_or_wins_at_once(site: Site) -> None:
    site.jobs["a"] = at(1)
    site.deploy()
    assert site.stored("a")["rule"]["cron"] == at(1 if site.writer in {"beat", "import"} else 2)


def a_declared_notification_is_stored(site: Site) -> None:
    notify = {"channels": ["ops"], "on": ["not_succeeded_within:2h"]}
    site.deploy(notify=notify)
    assert site.stored("a")["notify"].items() >= notify.items()


def hidden_settings_stop_an_import_that_would_lose_them(site: Site) -> None:
    site.cli("""schedule set shop.b --payload '{"directory": "/srv", "shell": "/bin/echo b"}'""")
    site.deploy(exit_code=2)
    assert "--payloads" in site.log() and site.stored("b")["payload"]["directory"] == "/srv"
    site.cli("schedule delete shop.b")


def a_timer_keeps_its_hidden_variables(site: Site) -> None:
    timers = Path(__file__).resolve().parents[2] / "tests/fixtures/import/systemctl-cat.txt"
    line = f"import systemd '{timers}' --origin shop --time-zone UTC --apply -o json"
    imported = json.loads(site.cli(line, site.token).stdout)["jobs"][0]["schedule"]
    assert site.warning(f"schedule set {imported['schedule_id']} --env KEPT=yes") == ""
    assert "payload" in site.warning(f"schedule set {imported['schedule_id']} --command other")
    assert "overwrote payload" in site.cli(line, site.token).stderr
    payload = json.loads(site.request("GET", f"{SCHEDULES}/{imported['schedule_id']}")[1])["payload"]
    assert (payload["shell"], payload["env"]["KEPT"]) == (imported["payload"]["shell"], "yes")


def a_removed_job_stays_until_it_is_pruned(site: Site) -> None:
    site.jobs = {"a": at(3), "b": at(4)}
    site.deploy()
    assert site.stored("c")


def the_disk_runs_low(site: Site) -> None:
    if shutil.disk_usage(site.folder).free >= 1 << 40:
        raise unittest.SkipTest("the disk has more free space than the largest disk_reserve")
    site.stop_node()
    site.start_node(PUNCTUAL_DISK_RESERVE="1024GiB")
    assert site.request("POST", f"{SCHEDULES}/shop.b:trigger")[0].status == 507


def a_sync_on_a_low_disk_succeeds_and_prunes(site: Site) -> None:
    the_disk_runs_low(site)
    site.deploy(prune=True)
    assert site.stored("b") and not site.stored("c") and "declares" not in site.log()


def a_low_disk_keeps_only_what_an_unsaved_job_may_replace(site: Site) -> None:
    the_disk_runs_low(site)
    site.jobs = {"new": at(3)}
    site.deploy(prune=True, timeout=5, exit_code=5 if site.writer == "import" else 1)
    assert site.stored("a") and not site.stored("b") and not site.stored("new")
    assert site.writes[1].startswith("DELETE")
    assert all(text in site.log() for text in ("disk_reserve", "not saved: shop.new", "kept: shop.a", "deleted: shop.b"))
    site.stop_node()
    site.start_node()
    site.deploy(prune=True)
    assert site.stored("new") and not site.stored("a")


def on_a_low_disk_only_a_new_job_waits(site: Site) -> None:
    site.cli("schedule set shop.b --start-timeout 1h")
    site.cli("schedule trigger shop.b")
    the_disk_runs_low(site)
    site.jobs = {"new": at(5), "a": at(3), "b": at(1)}
    with site.deployed():
        until(lambda: site.stored("b")["status"]["totals"]["succeeded"] and not site.stored("c"))
        assert site.stored("a")["rule"]["cron"] == at(3) and not site.stored("new") and "disk_reserve" in site.log()
        assert "declares" not in site.log()
        site.stop_node()
        site.start_node()
        until(lambda: site.stored("new"))


# Each scenario continues with the schedules that the previous one left.
SCENARIOS: list[tuple[Callable[[Site], None], set[str]]] = [
    (an_equal_declaration_writes_nothing, ALL),
    (exactly_the_overwritten_edits_are_warned_about_and_logged, ALL),
    (a_restart_overwrites_an_edit, ALL - {"beat"}),
    (every_way_to_change_or_delete_warns, ALL),
    (a_library_logs_the_warning_about_a_deletion, LIBRARIES),
    (a_rollback_waits_or_wins_at_once, ALL),
    (a_declared_notification_is_stored, LIBRARIES),
    (hidden_settings_stop_an_import_that_would_lose_them, {"import"}),
    (a_timer_keeps_its_hidden_variables, {"import"}),
    (a_removed_job_stays_until_it_is_pruned, ALL - RUNNING),
    (a_sync_on_a_low_disk_succeeds_and_prunes, ALL - RUNNING),
    (a_low_disk_keeps_only_what_an_unsaved_job_may_replace, ALL - RUNNING),
    (on_a_low_disk_only_a_new_job_waits, RUNNING),
]


def check(argument: str) -> None:
    writer, _, driver = argument.partition("=")
    assert writer in ALL, f"the writers are {sorted(ALL)}"
    with ExitStack() as stack:
        site = Site(writer, driver, stack)
        for scenario in [one for one, writers in SCENARIOS if writer in writers]:
            try:
                scenario(site)
            except unittest.SkipTest as why:
                sys.stderr.write(f"skipped {writer}: {scenario.__name__}: {why}\n")
                with open(os.environ.get("PUNCTUAL_SKIPPED", os.devnull), "a") as skipped:
                    skipped.write(f"{scenario.__name__}, because {why}\n")
            except Exception as error:
                sys.stderr.write(f"FAILED {writer}: {scenario.__name__}: {error!r}\n{site.log()}")
                raise
    sys.stderr.write(f"ok {writer}\n")


if __name__ == "__main__":
    with ThreadPoolExecutor(len(sys.argv) - 1) as threads:
        list(threads.map(check, sys.argv[1:]))
