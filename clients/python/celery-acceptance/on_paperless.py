"""Runs Paperless-ngx with Punctual's URL as its broker, and uses it through its HTTP API. Argument: its checkout.

It signs pickled messages, replaces its pool child after each task, and uses chords, beat and `ping`.
"""

from __future__ import annotations

import contextlib
import io
import secrets
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import brokers
import httpx
import processes
from PIL import Image, ImageDraw


def start(stack: contextlib.ExitStack, broker: brokers.Broker) -> httpx.Client:
    home, source = stack.enter_context(tempfile.TemporaryDirectory()), str(Path(sys.argv[1], "src").resolve())
    password = secrets.token_hex(16)
    environment = {
        **brokers.ENVIRONMENT,
        "CELERY_BROKER_URL": broker.url,
        "PAPERLESS_REDIS": stack.enter_context(brokers.running("redis")).url,
        "PAPERLESS_SECRET_KEY": secrets.token_hex(32),
        "PAPERLESS_ADMIN_PASSWORD": password,
        "PAPERLESS_EMAIL_TASK_CRON": "* * * * *",
    }
    for name in ("DATA_DIR", "MEDIA_ROOT", "CONSUMPTION_DIR", "SCRATCH_DIR"):
        Path(home, name).mkdir()
        environment[f"PAPERLESS_{name}"] = f"{home}/{name}"
    Path(home, "DATA_DIR/index").mkdir()
    for words in (
        "manage.py migrate -v0",
        "manage.py manage_superuser",
        "manage.py document_index reindex --if-needed",
        "-m punctual.celery check paperless",
    ):
        subprocess.run([sys.executable, *words.split()], cwd=source, env=environment, check=True)
    [port] = processes.free_ports(1)
    for words in (
        "-m celery -A paperless worker",
        "-m celery -A paperless beat",
        f"manage.py runserver --noreload 127.0.0.1:{port}",
    ):
        process = stack.enter_context(processes.started([sys.executable, *words.split()], environment, source))
    processes.wait_for_port(port, process)
    return httpx.Client(base_url=f"http://127.0.0.1:{port}/api/", auth=("admin", password), timeout=120, trust_env=False)


def scan(text: str) -> bytes:
    page, file = Image.new("L", (900, 300), "white"), io.BytesIO()
    ImageDraw.Draw(page).text((50, 100), text, font_size=60)
    page.save(file, "PDF", resolution=200)
    return file.getvalue()


def use(web: httpx.Client, broker: brokers.Broker) -> None:
    wait_for = partial(brokers.wait_for_jobs, broker)

    def get(path: str) -> Any:
        return web.get(path).raise_for_status().json()

    for content in (scan("Invoice for apples"), scan("Receipt for pears"), b"%PDF-1.4\nbroken"):
        web.post("documents/post_document/", files={"document": ("scan.pdf", content)}).raise_for_status()
    wait_for("documents.tasks.consume_file", "succeeded", 2)
    wait_for("documents.tasks.consume_file", "dead_lettered")
    # Splitting is a chord whose body deletes the original.
    found, other = get("documents/")["results"]
    processes.log(f"recognised {found['content']!r} and {other['content']!r}")
    split = {"documents": [found["id"]], "method": "split", "parameters": {"pages": "1", "delete_originals": True}}
    web.post("documents/bulk_edit/", json=split).raise_for_status()
    wait_for("documents.bulk_edit.delete", "succeeded")
    remaining = [document["id"] for document in get("documents/")["results"]]
    if len(remaining) != 2 or found["id"] in remaining:
        raise RuntimeError("the split did not replace the document")
    wait_for("paperless_mail.tasks.process_mail_accounts", "succeeded")
    brokers.until("the status page's ping", lambda: get("status/")["tasks"]["celery_status"] == "OK", 1)
    processes.log("the status page shows the worker")
    if get("documents/?query=apples")["count"] != 1:
        raise RuntimeError("the search does not find the document")


if __name__ == "__main__":
    processes.exit_on_sigterm()
    with brokers.running("punctual") as node, contextlib.ExitStack() as started:
        use(start(started, node), node)
