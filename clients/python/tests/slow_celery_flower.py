"""Unmodified Flower and `celery events` on Punctual, with real time limits. Run it with `celery-acceptance/run flower`."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request

from conftest import PATIENCE, free_port, until


def test_flower_shows_and_revokes_tasks_and_then_hangs(celery_site, spawn, tmp_path):
    def api(path, data=None):
        time.sleep(0.2)
        with contextlib.suppress(OSError), urllib.request.urlopen(f"{address}/api/{path}", data, PATIENCE) as response:
            return json.load(response)
        return {}

    def page(path):
        flags = "--headless", "--no-sandbox", "--disable-background-networking", "--virtual-time-budget=3000", "--dump-dom"
        offline = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
        command = [os.environ["CHROMIUM"], *flags, offline, f"--user-data-dir={tmp_path}", f"{address}/{path}"]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=PATIENCE).stdout

    def batches(state=None):
        return site.jobs(kind="celery.events", state=state)

    site, port = celery_site, free_port()
    address = f"http://127.0.0.1:{port}"
    site.configure(broker_transport=None)
    site.worker()
    site.run("echo")
    assert batches() == []
    words = "-m", "celery", "-b", site.url, "flower", "--address=127.0.0.1", f"--port={port}"
    flower = spawn(sys.executable, *words, FLOWER_UNAUTHENTICATED_API="true")
    until(lambda: "stats" in api("workers?refresh=1").get("w0@test", {}))
    # Flower turns the workers' events on by itself.
    until(lambda: site.run("echo") or time.sleep(1) or api("tasks"))
    failed, running = site.send("add", 1, "a"), site.blocked()
    assert api(f"task/revoke/{running.id}?terminate=true", b"")
    until(lambda: [api(f"task/info/{one.id}").get("state") for one in (failed, running)] == ["FAILURE", "REVOKED"])
    assert site.outcomes(running)[0].startswith("cancelled")
    assert any(failed.id in row and "FAILURE" in row for row in page("tasks").split("<tr"))
    assert "unsupported operand" in page(f"task/{failed.id}")
    assert any("w0@test" in row and "Online" in row for row in page("workers").split("<tr"))

    flower.send_signal(signal.SIGSTOP)
    site.client.put_tenant(site.tenant, {"open_executions_max": 5, "max_leased": 1})
    end = time.monotonic() + 60
    while time.monotonic() < end:
        assert site.outcomes(site.send("echo", retry=False)) == ["succeeded"]
        assert len(batches("ready,leased,backing_off")) <= 1
        assert site.client.call("GET", "/v1/overview")["hour"]["failed"] == 1
        time.sleep(2)
    assert batches() == []
    site.run("echo")
    time.sleep(10)
    assert batches() == []
    assert "celery.control" not in str([site.client.call("GET", "/v1/problems"), {job["queue"] for job in site.jobs()}])

    flower.send_signal(signal.SIGCONT)
    result = site.send("echo")
    until(lambda: api(f"task/info/{result.id}").get("state") == "SUCCESS")


def test_celery_events_with_the_setting_broker_transport(celery_site, tmp_path):
    site = celery_site
    site.settings["worker_send_task_events"] = True
    with open(path := tmp_path / "events", "w") as file:
        site.start("events", "--dump", stdout=file)
    site.worker("threads")
    until(lambda: "w1@test" in path.read_text())
    result = site.send("echo")
    until(lambda: f"task succeeded: echo({result.id})" in path.read_text())
