"""Starts a Redis and a Punctual node on free ports. Both sync each write to disk."""

from __future__ import annotations

import contextlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TypeVar

import processes

import punctual

T = TypeVar("T")
# Celery prefers its environment variables to the settings that name these brokers.
ENVIRONMENT = {
    name: value for name, value in processes.ENVIRONMENT.items() if not name.startswith(("CELERY_", "MAYAN_", "PAPERLESS_"))
}


class Broker(NamedTuple):
    url: str
    port: int
    pid: int


@contextlib.contextmanager
def running(name: str) -> Iterator[Broker]:
    """`name` is "redis" or "punctual"."""
    [port] = processes.free_ports(1)
    command = processes.redis_command(Path(os.environ["CELERY_TOOLS"]), port)
    if name == "punctual":
        command = [os.environ["PUNCTUAL_BIN"], "serve", "--dev", "--listen", f"127.0.0.1:{port}", "--data-dir", "data"]
    with tempfile.TemporaryDirectory(dir=processes.DISK) as data, processes.started(command, ENVIRONMENT, data) as server:
        processes.wait_for_port(port, server)
        if name == "punctual":
            punctual.Client(f"127.0.0.1:{port}").list_tenants()
        yield Broker(f"{name}://127.0.0.1:{port}", port, server.pid)


def until(what: str, condition: Callable[[], T], pause: float = 0.05) -> T:
    end = time.monotonic() + 300
    while not (value := condition()):
        if time.monotonic() > end:
            raise RuntimeError(f"timed out while waiting for {what}")
        time.sleep(pause)
    return value


def wait_for_jobs(broker: Broker, kind: str, state: str, count: int = 1) -> None:
    client, what = punctual.Client(f"127.0.0.1:{broker.port}"), f"{count} {state} of {kind}"
    until(what, lambda: len(client.list_executions("default", kind=kind, state=state)["items"]) >= count, 1)
    processes.log(what)
