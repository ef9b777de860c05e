"""Compares the rate of jobs in sequences with that of plain jobs, and with the rate beside a held sequence.

Three nodes run side by side and get their load in short alternating turns, so a change in the machine's speed affects
all alike. In a turn, 16 connections submit two jobs for each sequence, and then claim and complete as many, 100 in each
request. Three more jobs for each sequence always wait, so nearly every completion starts a waiting job.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import http_load
from http_load import CLAIM, SUBMIT, Connection, keep_busy
from processes import DISK, PATIENCE_SECONDS, cpu_clock, exit_on_sigterm, log
from tables import ratio_with_interval, table
from turns import connect

CONNECTIONS, BATCH, LOAD_BATCH = 16, 100, 500
#: Jobs for each sequence: those that always wait, and those of one turn.
BACKLOG, TURN = 3, 2
TURNS_MIN = 3
#: A server counts as resting below this share of a core.
RESTING = 0.1


def members_of(keys: list[str]) -> Iterator[str]:
    return itertools.cycle([f',"sequence":{{"key":"{key}"}}' for key in keys])


class Side:
    """A node with its clients and measurements."""

    def __init__(self, stack: contextlib.ExitStack, fields: Iterator[str]) -> None:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=DISK)))
        self.address = http_load.configure(home)
        self.pid = stack.enter_context(http_load.node(os.environ["PUNCTUAL_BIN"], home, self.address)).pid
        self.fields = fields
        self.clients: list[Connection] = []
        #: How many more jobs were completed than submitted, not counting the backlog.
        self.owed = 0
        #: For each turn: seconds per job, and the server's CPU seconds per job.
        self.seconds: list[float] = []
        self.cpu: list[float] = []

    def connect(self, stack: contextlib.ExitStack, count: int, fields: Iterator[str]) -> list[Connection]:
        connections = connect(stack, self.address, count)
        for connection in connections:
            connection.more_fields = fields
        return connections

    def hold(self, members: int) -> None:
        """Fails the first job of a sequence in the measured queue, and submits `members` jobs behind it."""
        with contextlib.ExitStack() as stack:
            loaders = self.connect(stack, 4, members_of(["held"]))
            first = loaders[0]
            first.send_jobs(1)
            first.receive()
            first.send_claim(1)
            first.receive_claim()
            failure = {**first.reports[0], "action": "fail", "error": {"type": "Held"}, "retryable": False}
            first.send("POST", CLAIM, json.dumps({"worker_id": first.worker_id, "wait_ms": 0, "reports": [failure]}))
            first.receive()
            keep_busy(loaders, members, LOAD_BATCH, claims=False)

    def require(self, key: str, states: set[str], open_jobs: int) -> None:
        """Checks the first job of a sequence, that the second waits, and that at least `open_jobs` jobs are open."""
        client = self.clients[0]
        found = [job["state"] for job in json.loads(client.get(f"{SUBMIT}?sequence={key}&page_size=2"))["items"]]
        count = json.loads(client.get("/v1/tenants/default/usage"))["open_executions"]
        if found[1:] != ["waiting"] or found[0] not in states or count < open_jobs:
            raise RuntimeError(f"the sequence {key} begins with {found}, and {count} jobs are open")

    def rest(self) -> None:
        """Waits for the compactions that follow a load. They belong to the load, not to the measured jobs."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            before = cpu_clock(self.pid)
            time.sleep(1)
            if cpu_clock(self.pid) - before < RESTING:
                return

    def turn(self, jobs: int) -> tuple[float, float]:
        """Runs the suspended node for one turn. Returns the seconds and the server's CPU seconds for each job."""
        os.kill(self.pid, signal.SIGCONT)
        start, used = time.monotonic(), cpu_clock(self.pid)
        submitted = keep_busy(self.clients, jobs + self.owed, BATCH, claims=False)
        completed = keep_busy(self.clients, jobs, BATCH, claims=True)
        os.kill(self.pid, signal.SIGSTOP)
        self.owed += completed - submitted
        return (time.monotonic() - start) / completed, (cpu_clock(self.pid) - used) / completed


def take_turns(sides: list[Side], jobs: int, seconds: float) -> None:
    """Suspends the nodes outside their turns, so that each pays for its own flushes and compactions."""
    for side in sides:
        os.kill(side.pid, signal.SIGSTOP)
    for side in sides:
        side.turn(jobs)
    end = time.monotonic() + seconds
    while len(sides[0].seconds) < TURNS_MIN or time.monotonic() < end:
        for side in sides:
            took, used = side.turn(jobs)
            side.seconds.append(took)
            side.cpu.append(used)
        log(", ".join(f"{1 / side.seconds[-1]:,.0f}" for side in sides) + " jobs a second")
    for side in sides:
        os.kill(side.pid, signal.SIGCONT)


def row(name: str, side: Side, other: Side, required: float) -> tuple[list[str], bool]:
    """Returns a row of the table, and whether `side` reaches the required share of the rate of `other`."""
    rates = [f"{len(one.seconds) / sum(one.seconds):,.0f}" for one in (side, other)]
    ratios = [ratio_with_interval(other.seconds, side.seconds), ratio_with_interval(other.cpu, side.cpu)]
    return [name, *rates, *ratios, f"{required}"], sum(other.seconds) / sum(side.seconds) >= required


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --sequences", description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000, help="number of busy sequences (default: 10000)")
    parser.add_argument("--held", type=int, default=1_000_000, help="jobs in the held sequence (default: 1000000)")
    parser.add_argument("--seconds", type=int, default=100, help="how long to take turns (default: 100)")
    options = parser.parse_args()
    if options.keys < 2 * CONNECTIONS * BATCH or options.held < 1:
        parser.error(f"--keys must be at least {2 * CONNECTIONS * BATCH} to keep the workers busy, and --held at least 1")
    exit_on_sigterm()
    keys = [f"account:{number}" for number in range(options.keys)]
    with contextlib.ExitStack() as stack:
        sides = [Side(stack, fields) for fields in (itertools.repeat(""), members_of(keys), members_of(keys))]
        plain, ordered, held = sides
        log(f"loading {options.held:,} jobs into a held sequence")
        held.hold(options.held)
        log("waiting for compactions")
        held.rest()
        for side in sides:
            side.clients = side.connect(stack, CONNECTIONS, side.fields)
            keep_busy(side.clients, BACKLOG * options.keys, BATCH, claims=False)
        ordered.require(keys[0], {"ready"}, BACKLOG * options.keys)
        take_turns(sides, TURN * options.keys, options.seconds)
        held.require("held", {"dead_lettered"}, options.held + options.keys)
    rows = [
        row(f"{options.keys:,} sequences, against plain jobs", ordered, plain, 0.6),
        row(f"Beside a held sequence of {options.held:,} jobs, against none", held, ordered, 0.9),
    ]
    header = ["Jobs per second", "Measured", "Compared with", "Ratio", "Ratio per server CPU second", "Target"]
    sys.stdout.write(table(header, [cells for cells, _ in rows]) + "\n")
    if not all(is_met for _, is_met in rows):
        raise SystemExit("error: a ratio misses its target")


if __name__ == "__main__":
    main()
