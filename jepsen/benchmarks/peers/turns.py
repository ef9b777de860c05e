"""Measures two servers that run side by side, for baseline.py.

They get their load in short alternating turns, so a change in the machine's speed affects both alike.
"""

from __future__ import annotations

import contextlib
import itertools
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import http_load
from http_load import Address, Connection, keep_busy
from low_rates import WARM_UP_SECONDS, counted_disk
from processes import DISK, cpu_clock


class Load(NamedTuple):
    connections: int
    jobs_per_request: int
    jobs_per_turn: int
    claims: bool = False


LOADS = {
    "submit": Load(64, 1, 5_000),
    "tls": Load(64, 1, 5_000),
    "claim": Load(16, 1, 3_000, claims=True),
    "batches": Load(16, 100, 12_000, claims=True),
}


def connect(stack: contextlib.ExitStack, address: Address, count: int) -> list[Connection]:
    return [stack.enter_context(contextlib.closing(Connection(address))) for _ in range(count)]


def cpu_per_job(row: str, binaries: list[str], turns: int, scale: int) -> list[list[float]]:
    """For each server, its CPU time per job in each turn, in µs. `scale` divides the size of a turn."""
    connections, size, jobs, claims = LOADS[row]
    jobs //= scale
    with contextlib.ExitStack() as stack:
        addresses, pids, clients = [], [], []
        for binary in binaries:
            home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=DISK)))
            addresses.append(http_load.configure_with_init(home, binary) if row == "tls" else http_load.configure(home))
            pids.append(stack.enter_context(http_load.node(binary, home, addresses[-1])).pid)
            if claims:
                backlog = (turns + 2) * (jobs + connections * size)
                keep_busy(connect(stack, addresses[-1], 4), backlog, 500, claims=False)
        for address in addresses:
            clients.append(connect(stack, address, connections))
            keep_busy(clients[-1], jobs, size, claims=claims)
        # A turn also pays for the flushes and compactions that follow it, until the server's next turn.
        clocks: list[list[float]] = [[] for _ in binaries]
        done: list[list[int]] = [[] for _ in binaries]
        for turn in range(turns):
            for side in sorted(range(len(binaries)), reverse=turn % 2 == 1):
                clocks[side].append(cpu_clock(pids[side]))
                done[side].append(keep_busy(clients[side], jobs, size, claims=claims))
        used = [itertools.pairwise([*starts, cpu_clock(pid)]) for starts, pid in zip(clocks, pids, strict=True)]
    return [
        [1e6 * (end - start) / count for (start, end), count in zip(spans, counts, strict=True)]
        for spans, counts in zip(used, done, strict=True)
    ]


def disk_mib_per_hour(binaries: list[str], seconds: int) -> list[list[float]]:
    """For each server, the writes to its disk while a waiting worker gets one job a second."""
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(counted_disk()) for _ in binaries]
        addresses = [http_load.configure(disk.directory) for disk in disks]
        for binary, disk, address in zip(binaries, disks, addresses, strict=True):
            stack.enter_context(http_load.node(binary, disk.directory, address))
        clients = [connect(stack, address, 2) for address in addresses]
        for _, worker in clients:
            worker.send_claim(1)
        marks = []
        for duration in (WARM_UP_SECONDS, seconds):
            start = time.monotonic()
            for second in range(1, duration + 1):
                for producer, worker in clients:
                    producer.send_jobs(1)
                    producer.receive()
                    worker.receive_claim()
                    worker.send_claim(1)
                time.sleep(max(0, start + second - time.monotonic()))
            marks.append([disk.written_mib() for disk in disks])
    return [[(after - before) * 3_600 / seconds] for before, after in zip(*marks, strict=True)]
