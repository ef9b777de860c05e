"""Compares Punctual's CPU time per job with BullMQ on Redis and graphile-worker on PostgreSQL.

Each run starts a fresh server on loopback that syncs to disk before every response. It works in passes of 50,000 jobs until
the time is up. Punctual and the peer take turns, and the table shows medians.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from processes import (
    DISK,
    ENVIRONMENT,
    PATIENCE_SECONDS,
    Result,
    bench,
    cpu_seconds,
    exit_on_sigterm,
    free_ports,
    log,
    redis_command,
    started,
    wait_for_port,
)
from tables import ratio, table

JOBS = 50_000


class Row(NamedTuple):
    title: str
    #: A workload of scripts/bench.
    ours: str
    #: A workload of server_drivers.mjs.
    theirs: str
    peer: str


ROWS = [
    Row("Submit singly", "submit", "bullmq-submit", "BullMQ"),
    Row("Claim and complete singly", "claim", "bullmq-run", "BullMQ"),
    Row("Claim and complete in batches", "batches", "graphile-worker-run", "graphile-worker"),
]
WORKLOADS = [workload for row in ROWS for workload in (row.ours, row.theirs)]


class Server(NamedTuple):
    pid: int
    port: int


@contextlib.contextmanager
def redis(installed: Path, directory: str) -> Iterator[Server]:
    [port] = free_ports(1)
    with started(redis_command(installed, port), ENVIRONMENT, directory) as server:
        wait_for_port(port, server)
        yield Server(server.pid, port)


@contextlib.contextmanager
def postgresql(installed: Path, directory: str) -> Iterator[Server]:
    [port] = free_ports(1)
    programs = (installed / "postgresql").resolve()
    user = "postgres" if os.geteuid() == 0 else None  # It does not run as root.
    if user:
        shutil.chown(directory, user)
    initdb = f"{programs}/initdb --auth trust --username postgres --encoding UTF8 --no-locale ."
    subprocess.run(initdb.split(), cwd=directory, env=ENVIRONMENT, user=user, stdout=subprocess.DEVNULL, check=True)
    command = f"{programs}/postgres -D . -p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories="
    with started(command.split(), ENVIRONMENT, directory, user=user) as server:
        try:
            wait_for_port(port, server)
            deadline = time.monotonic() + PATIENCE_SECONDS
            is_ready = f"{programs}/pg_isready -q -h 127.0.0.1 -p {port}".split()
            while subprocess.call(is_ready) != 0 and time.monotonic() < deadline:
                time.sleep(0.1)
            yield Server(server.pid, port)
        finally:
            # Its children have process groups of their own, and only it can free its shared memory.
            server.send_signal(signal.SIGQUIT)
            server.wait(PATIENCE_SECONDS)


def measure(workload: str, installed: Path, seconds: int) -> Result:
    """The CPU time per job of the server and of its client. With zero `seconds`, it makes one small pass."""
    if any(workload == row.ours for row in ROWS):
        return bench(f"--only {workload} --seconds {seconds or '0 --quick'}", os.environ["PUNCTUAL_BIN"])[0]
    start, jobs = redis if workload.startswith("bullmq") else postgresql, JOBS if seconds else JOBS // 10
    with tempfile.TemporaryDirectory(dir=DISK) as directory, start(installed, directory) as server:
        words = ["node", installed / "server_drivers.mjs", workload, jobs, seconds, server.port]
        with started([str(word) for word in words], ENVIRONMENT, directory, stdout=subprocess.PIPE) as driver:
            marks = [(cpu_seconds([server.pid]) * 1e6, *map(float, line.split())) for line in driver.stdout or ()]
            if driver.wait() != 0:
                raise RuntimeError(f"the driver of {workload} failed")
    server_us, client_us, wall_ms = (sum(column[1::2]) - sum(column[::2]) for column in zip(*marks, strict=True))
    items = jobs * len(marks) // 2
    costs = {"server_cpu_us_per_item": server_us / items, "client_cpu_us_per_item": client_us / items}
    return {"items": items, "wall_ms": wall_ms, **costs}


def summary(rounds: dict[str, list[Result]]) -> str:
    def costs(workload: str, *parts: str) -> list[float]:
        return [sum(result[f"{part}_us_per_item"] for part in parts) for result in rounds[workload]]

    def cell(workload: str, *parts: str) -> str:
        return f"{statistics.median(costs(workload, *parts)):.0f}"

    lines = []
    for title, ours, theirs, peer in ROWS:
        left, right = ([cell(side, "server_cpu"), cell(side, "server_cpu", "client_cpu")] for side in (ours, theirs))
        servers = ratio(costs(ours, "server_cpu"), costs(theirs, "server_cpu"))
        lines.append([title, cell(ours, "raft_thread"), *left, peer, *right, servers])
    header = ["Work (µs)", "Raft thread", "Server", "Total", "Peer", "Peer's server", "Peer's total", "Server ratio (range)"]
    return table(header, lines)


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --peers --server", description=__doc__)
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--seconds", type=int, choices=range(101), default=10, metavar="N", help="default: 10")
    options = parser.parse_args()
    exit_on_sigterm()
    rounds: dict[str, list[Result]] = {workload: [] for workload in WORKLOADS}
    for number in range(options.rounds):
        for workload in reversed(WORKLOADS) if number % 2 else WORKLOADS:
            rounds[workload].append(measure(workload, options.installed, options.seconds))
            log(f"round {number + 1}, {workload}: {rounds[workload][-1]}")
    sys.stdout.write(summary(rounds) + "\n")


if __name__ == "__main__":
    main()
