"""Counts the server's instructions and allocations per job with Valgrind, and compares them with the recorded baseline.

The counts do not depend on the machine's load. The node's clocks stand still, so no timer fires. Each request is sent only
when all of the node's threads sleep, so the same commands always share a log entry.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import platform
import re
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import http_load
from http_load import Connection
from processes import PATIENCE_SECONDS, Result, cpu_clock, exit_on_sigterm, started
from tables import table

BASELINE = Path(__file__).parents[1] / "baseline-instructions.json"
#: The share by which a count may differ from its baseline.
NOISE = {"instructions": 0.01, "allocations": 0.005, "log entries": 0, "syncs": 0}
PLANTED_BUG = "needless_log_work"
WRITE = "scripts/checks/instructions --write"
#: The exit status if the counts cannot be compared with the baseline.
SKIPPED = 77
SINGLES, BATCHES, BATCH = 100, 5, 100
#: The number of clock steps at the start. They add up to four seconds, in which the node becomes the leader and does
#: its startup work.
STARTUP_STEPS = 12
#: Rust allocates with mimalloc, and RocksDB with the C library.
ALLOCATOR = re.compile(r"mi_(malloc|zalloc|realloc)(_aligned)?|mi_w[mz]alloc_small|malloc|calloc|realloc")

#: By workload, each count per job.
Counts = dict[str, dict[str, float]]


def read_profile(text: str) -> dict[str, float]:
    """Adds up a Callgrind profile whose names are not compressed."""
    calls = re.findall(r"^cfn=(.*)\ncalls=(\d+)", text, re.MULTILINE)
    totals = {
        "instructions": sum(map(float, re.findall(r"^totals: (\d+)", text, re.MULTILINE))),
        "allocations": sum(float(count) for name, count in calls if ALLOCATOR.fullmatch(name)),
    }
    if not all(totals.values()):
        raise RuntimeError(f"the profile is incomplete, or the server has no symbols: {totals}")
    return totals


class Node:
    """A node that runs under Callgrind and stepped_clock.c."""

    def __init__(self, pid: int, control: socket.socket, home: Path, address: http_load.Address) -> None:
        self.pid, self.control, self.home = pid, control, home
        steps = 0
        while steps < STARTUP_STEPS or not http_load.is_ready(address):
            if (steps := steps + 1) > 10 * STARTUP_STEPS:
                raise RuntimeError("the server did not start")
            self.ask("t")
            self.settle()
        self.producer, self.worker = Connection(address), Connection(address)

    def ask(self, request: str) -> int:
        """Sends a request to stepped_clock.c, and returns the number of syncs so far."""
        self.settle()
        self.control.sendall(request.encode())
        if not (reply := self.control.recv(64)):
            raise RuntimeError("the server has ended")
        return int(reply)

    def settle(self) -> None:
        """Waits until all threads sleep. The CPU clock reveals a thread that woke another while the states were read."""
        deadline = time.monotonic() + 5 * PATIENCE_SECONDS
        while time.monotonic() < deadline:
            before = cpu_clock(self.pid)
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                states = (path.read_text().rpartition(")")[2][1] for path in Path(f"/proc/{self.pid}/task").glob("*/stat"))
                if all(state in "SZ" for state in states) and cpu_clock(self.pid) == before:
                    return
            time.sleep(0.005)
        raise RuntimeError("the server never rests while its clocks stand still; look for a loop that waits for the time")

    def await_response(self, connection: Connection) -> None:
        """Waits for a response.

        It moves the clocks only if the response needs a timer, whose work then adds to the count.
        """
        for _ in range(STARTUP_STEPS):
            self.settle()
            if select.select([connection.socket], [], [], 0)[0]:
                return
            self.ask("t")
        raise RuntimeError("the server does not respond")

    def submit(self, count: int) -> None:
        self.producer.send_jobs(count)
        self.await_response(self.producer)
        self.producer.receive()

    def claim(self, count: int) -> None:
        self.worker.send_claim(count)
        self.await_response(self.worker)
        self.worker.receive_claim()

    def last_index(self) -> int:
        self.settle()
        return int(re.findall(rb"^punctual_raft_last_log_index\S* (\d+)", self.producer.get("/metrics"), re.MULTILINE)[0])

    def lone_job(self) -> dict[str, float]:
        """Counts from one waiting claim to the next: a job is submitted, granted and completed."""
        marks = []
        for _ in range(3):
            self.worker.send_claim(1)
            marks.append((self.last_index(), self.ask("s")))
            self.submit(1)
            self.await_response(self.worker)
            self.worker.receive_claim()
        entries, syncs = (after - before for before, after in zip(*marks[-2:], strict=True))
        return {"log entries": entries, "syncs": syncs}

    def count(self, request: Callable[[int], None], size: int, requests: int) -> dict[str, float]:
        # This fires the timers that are nearly due. Then the first requests fill caches and buffers.
        self.ask("t")
        for number in range(-2, requests):
            if number == 0:
                self.ask("z")
            request(size)
        self.ask("d")
        newest = max(self.home.glob("callgrind.out.*"))
        return {name: round(total / (size * requests), 2) for name, total in read_profile(newest.read_text()).items()}


@contextlib.contextmanager
def counted_node(binary: str, home: Path, canary: str) -> Iterator[Node]:
    source, library = Path(__file__).with_name("stepped_clock.c"), home / "stepped_clock.so"
    subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-pthread", "-o", library, source], check=True)
    # Set the memory limit explicitly. Otherwise, a container's limit would change the node's work.
    address = http_load.configure(home, http_load.MEMORY_LIMIT)
    options = "--tool=callgrind --instr-atstart=no --compress-strings=no --vgdb=no --callgrind-out-file=callgrind.out"
    # On one CPU, the node has the same threads on every machine. As batch tasks, they rarely interrupt each other.
    one_cpu = f"taskset -c {max(os.sched_getaffinity(0))} chrt --batch 0"
    command = [*f"{one_cpu} valgrind {options}".split(), binary, *http_load.SERVE]
    environment = {"PATH": os.environ["PATH"], "LD_PRELOAD": f"./{library.name}", "PUNCTUAL_CANARY": canary}
    ours, theirs = socket.socketpair()
    with ours, theirs, started(command, environment, str(home), stdin=theirs.fileno()) as server:
        theirs.close()
        ours.settimeout(5 * PATIENCE_SECONDS)
        yield Node(server.pid, ours, home, address)


def measure(binary: str, keep: Path | None = None, canary: str = "") -> Counts:
    with tempfile.TemporaryDirectory() as home, counted_node(binary, Path(home), canary) as node:
        counts = {"lone job": node.lone_job()}
        node.ask("i")
        workloads = {
            "submit": (node.submit, 1, SINGLES),
            "claim and complete": (node.claim, 1, SINGLES),
            "submit in batches": (node.submit, BATCH, BATCHES),
            "claim and complete in batches": (node.claim, BATCH, BATCHES),
        }
        for name, workload in list(workloads.items())[: 1 if canary else None]:
            counts[name] = node.count(*workload)
        if keep:
            shutil.copytree(
                home, keep, ignore=lambda _, names: [it for it in names if ".out." not in it], dirs_exist_ok=True
            )
    return counts


def describe_setup(binary: str) -> Result:
    """Describes what affects the counts besides the source code.

    Valgrind presents all CPUs that have AVX2 as the same model.
    """
    comment = subprocess.check_output(["readelf", "--string-dump=.comment", binary], text=True)
    return {
        "cpu": platform.machine() + (" with AVX2" if " avx2" in Path("/proc/cpuinfo").read_text() else ""),
        "rustc": "".join(re.findall(r"rustc version (\S+)", comment)),
        "libc": os.confstr("CS_GNU_LIBC_VERSION"),
    }


def risen(before: Counts, after: Counts) -> list[tuple[str, str]]:
    """The workloads and counts that have risen by more than their noise."""
    pairs = [(workload, name) for workload in before.keys() & after.keys() for name in after[workload]]
    return sorted((work, name) for work, name in pairs if after[work][name] > before[work][name] * (1 + NOISE[name]))


def summary(baseline: Counts, counts: Counts) -> str:
    rows = []
    for workload, values in counts.items():
        for name, value in values.items():
            old = baseline.get(workload, {}).get(name)
            rows.append(
                [f"{workload}: {name}", f"{value:,}", *([f"{old:,}", f"{value / old - 1:+.1%}"] if old else ["", ""])]
            )
    return table(["Per job", "This build", "Baseline", "Change"], rows)


def verdict(recorded: Result, setup: Result, counts: Counts) -> tuple[int, str]:
    """The exit status and the message."""
    worse = risen(recorded["counts"], counts)
    names = "; ".join(": ".join(pair) for pair in worse)
    if worse and setup != recorded["setup"] and all(NOISE[name] for _, name in worse):
        return SKIPPED, f"Some counts are higher, but the baseline is for {recorded['setup']}, and this is {setup}."
    if worse:
        return 1, (
            f"error: these counts rose by more than their noise: {names}.\n"
            "To find the cause, run `scripts/checks/instructions --keep DIR` before and after your change, and compare the"
            " profiles with callgrind_annotate.\n"
            f"If the new work is needed, raise the baseline with `{WRITE}`. The commit message must say why."
        )
    if setup == recorded["setup"] and risen(counts, recorded["counts"]):
        return 0, f"Some counts fell. To keep that gain, lower the baseline with `{WRITE}`."
    return 0, "No count rose."


def check_planted_bug(binary: str, counts: Counts) -> None:
    planted = measure(binary, canary=PLANTED_BUG)
    expected = [("lone job", "syncs"), ("submit", "allocations"), ("submit", "instructions")]
    if risen(counts, planted) != expected:
        sys.exit(f"error: the planted bug {PLANTED_BUG} must raise {expected}, but gives:\n{summary(counts, planted)}")
    sys.stdout.write(f"The planted bug {PLANTED_BUG} is caught.\n")


def main() -> None:
    parser = argparse.ArgumentParser("scripts/checks/instructions", description=__doc__)
    parser.add_argument("--write", action="store_true", help="record the counts as the new baseline")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="save one profile for each workload, in the table's order")
    options = parser.parse_args()
    exit_on_sigterm()
    binary, recorded = os.environ["PUNCTUAL_BIN"], json.loads(BASELINE.read_text())
    setup, counts = describe_setup(binary), measure(binary, options.keep)
    sys.stdout.write(summary(recorded["counts"], counts) + "\n")
    if options.write:
        BASELINE.write_text(json.dumps({"setup": setup, "counts": counts}, indent=2) + "\n")
        return
    status, message = verdict(recorded, setup, counts)
    sys.stdout.write(message + "\n")
    sys.stdout.flush()
    if status == 0 and not options.keep:
        check_planted_bug(binary, counts)
    sys.exit(status)


if __name__ == "__main__":
    main()
