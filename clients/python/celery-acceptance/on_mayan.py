"""Runs Mayan EDMS with Punctual's URL as its broker, and uses it through its HTTP API.

It keeps its schedules in django-celery-beat's database, and its worker serves dozens of queues.
"""

from __future__ import annotations

import contextlib
import io
import secrets
import subprocess
import sys
import tempfile
from typing import Any

import brokers
import httpx
import processes
from PIL import Image


def start(stack: contextlib.ExitStack, broker: brokers.Broker) -> httpx.Client:
    home, password = stack.enter_context(tempfile.TemporaryDirectory()), f"p{secrets.token_hex(16)}"
    environment = {
        **brokers.ENVIRONMENT,
        "DJANGO_SETTINGS_MODULE": "mayan.settings.production",
        "MAYAN_MEDIA_ROOT": f"{home}/media",
        "MAYAN_AUTOADMIN_PASSWORD": password,
        "MAYAN_CELERY_BROKER_URL": broker.url,
    }
    for words in ("django common_initial_setup --no-dependencies", "punctual.celery check mayan --only broker"):
        subprocess.run([sys.executable, "-m", *words.split()], cwd=home, env=environment, check=True)
    [port] = processes.free_ports(1)
    for words in ("celery -A mayan worker -c1", "celery -A mayan beat", f"django runserver --noreload 127.0.0.1:{port}"):
        process = stack.enter_context(processes.started([sys.executable, "-m", *words.split()], environment, home))
    processes.wait_for_port(port, process)
    return httpx.Client(base_url=f"http://127.0.0.1:{port}/api/v4/", auth=("admin", password), timeout=120, trust_env=False)


def use(web: httpx.Client, broker: brokers.Broker) -> None:
    def get(path: str) -> Any:
        return web.get(path).raise_for_status().json()["results"]

    Image.new("L", (90, 30), "white").save(file := io.BytesIO(), "PNG")
    fields = {"document_type_id": get("document_types/")[0]["id"]}
    document = web.post("documents/upload/", data=fields, files={"file": ("scan.png", file.getvalue())}).raise_for_status()
    path = f"documents/{document.json()['id']}/files/"
    brokers.until("the file's checksum", lambda: any(one["checksum"] for one in get(path)), 5)
    processes.log("the worker has processed the upload")
    brokers.wait_for_jobs(broker, "mayan.apps.checkouts.tasks.task_check_expired_check_outs", "succeeded")


if __name__ == "__main__":
    processes.exit_on_sigterm()
    with brokers.running("punctual") as node, contextlib.ExitStack() as started:
        use(start(started, node), node)
