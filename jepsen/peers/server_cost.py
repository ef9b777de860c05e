"""Compares the CPU time and lateness of Punctual's server with Redis (BullMQ), PostgreSQL (graphile-worker) and etcd.

Each run starts fresh servers on loopback that sync to disk before every response. Punctual's figures come from the workloads
of scripts/bench. Punctual and the peer take turns, and the table shows the median of the rounds' ratios.
"""

from __future__ import annotations

import argparse
import contextlib
import json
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
from typing import Any, NamedTuple

from processes import PATIENCE_SECONDS, cpu_seconds, free_ports, redis_command, started, wait_for_port

# The sizes of the workloads w1 and w3.
JOBS = 50_000
BURST = 20_000
RUN_SECONDS = 600
# Not /tmp, which is often in memory, where a sync costs nothing.
DISK = "/var/tmp"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PUNCTUAL_", "ETCD_", "PG"))}


class Row(NamedTuple):
    title: str
    #: The arguments of scripts/bench, and a part of the name of the first result that is meant.
    arguments: str
    result: str
    #: A workload of server_drivers.mjs, or "baseline" for another Punctual binary.
    peer: str
    required: float
    goal: float


ROWS = [
    Row("Submit, one per request (µs)", "--only w1", "64 in flight", "bullmq-submit", 1.0, 0.7),
    Row("Claim and complete, one per request (µs)", "--only w1", "one at a time", "bullmq-run", 0.7, 0.5),
    Row("Claim and complete, batched (µs)", "--only w1", "100 a call", "graphile-worker-run", 0.4, 0.25),
    Row("Submit to three nodes (µs)", "--only w1 --nodes 3", "64 in flight", "etcd-put", 0.55, 0.35),
    Row("20,000 due at once, p99 lateness (ms)", "--only w3", "W3", "graphile-worker-burst", 0.45, 0.25),
    Row("1,000 schedules firing every second (µs)", "--only w12", "W12 1000", "baseline", 0.6, 0.35),
    Row("Loading recurring schedules (µs)", "--only w5 --resting 200000", "W5", "baseline", 0.6, 0.35),
]


class Servers(NamedTuple):
    pids: list[int]
    ports: list[int]


@contextlib.contextmanager
def redis(installed: Path, directory: str) -> Iterator[Servers]:
    [port] = free_ports(1)
    with started(redis_command(installed, port), ENVIRONMENT, directory) as server:
        wait_for_port(port, server)
        yield Servers([server.pid], [port])


@contextlib.contextmanager
def postgresql(installed: Path, directory: str) -> Iterator[Servers]:
    [port] = free_ports(1)
    programs = (installed / "postgresql").resolve()
    user = "postgres" if os.geteuid() == 0 else None  # It does not run as root.
    if user:
        shutil.chown(directory, user)
    initdb = f"{programs}/initdb --auth trust --username postgres --encoding UTF8 --no-locale ."
    subprocess.run(initdb.split(), cwd=directory, env=ENVIRONMENT, user=user, stdout=subprocess.DEVNULL, check=True)
    command = f"{programs}/postgres -D . -p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories="
    with started(command.split(), ENVIRONMENT, directory, user) as server:
        try:
            wait_for_port(port, server)
            deadline = time.monotonic() + PATIENCE_SECONDS
            is_ready = f"{programs}/pg_isready -q -h 127.0.0.1 -p {port}".split()
            while subprocess.call(is_ready) != 0 and time.monotonic() < deadline:
                time.sleep(0.1)
            yield Servers([server.pid], [port])
        finally:
            # Its children have process groups of their own, and only it can free its shared memory.
            server.send_signal(signal.SIGQUIT)
            server.wait(PATIENCE_SECONDS)


@contextlib.contextmanager
def etcd(installed: Path, directory: str) -> Iterator[Servers]:
    ports = free_ports(6)
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    cluster = ",".join(f"m{member}={urls[3 + member]}" for member in range(3))
    with contextlib.ExitStack() as stack:
        members = []
        for member, (client, peer) in enumerate(zip(urls[:3], urls[3:])):
            flags = f"--name m{member} --initial-cluster {cluster} --listen-client-urls {client}"
            flags += f" --advertise-client-urls {client} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
            command = [str(installed / "etcd/usr/bin/etcd"), *flags.split()]
            members.append(stack.enter_context(started(command, ENVIRONMENT, directory)))
        for port, process in zip(ports, members):
            wait_for_port(port, process)
        yield Servers([process.pid for process in members], ports[:3])


def measure_peer(workload: str, installed: Path) -> float:
    """The p99 lateness of a burst in milliseconds, or else the servers' CPU time per job in microseconds."""
    start = {"bullmq": redis, "graphile-worker": postgresql, "etcd": etcd}[workload.rpartition("-")[0]]
    count = BURST if workload.endswith("burst") else JOBS
    with tempfile.TemporaryDirectory(dir=DISK) as directory, start(installed, directory) as servers:
        command = ["timeout", "--foreground", RUN_SECONDS, "node", installed / "server_drivers.mjs", workload, count]
        words = [str(word) for word in command + list(servers.ports)]
        with subprocess.Popen(words, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as driver:
            try:
                lines = [(line, cpu_seconds(servers.pids)) for line in driver.stdout or ()]
                driver.wait()
            finally:
                driver.terminate()
        if driver.returncode != 0:
            raise RuntimeError(f"the driver of {workload} failed")
    (_, before), (result, after) = lines
    return float(json.loads(result).get("p99_ms", (after - before) * 1e6 / count))


def measure_punctual(rows: list[Row], binary: str) -> dict[Row, float]:
    """Runs the workload that these rows share."""
    command = [os.environ["BENCH_BIN"], *rows[0].arguments.split()]
    with tempfile.TemporaryDirectory(dir=DISK) as directory:
        environment = {**ENVIRONMENT, "PUNCTUAL_BIN": binary, "TMPDIR": directory}
        with started(command, environment, ".", stdout=subprocess.PIPE) as bench:
            figures: dict[Row, float] = {}
            for line in bench.stdout or ():
                result: dict[str, Any] = json.loads(line)
                for row in rows:
                    if row.result in result["workload"]:
                        is_burst = row.peer.endswith("burst")
                        value = result["lateness_ms"]["p99"] if is_burst else result["server_cpu_us_per_item"]
                        figures.setdefault(row, value)
                # The rest of the workload can take minutes, and no row needs it.
                if len(figures) == len(rows):
                    return figures
            raise RuntimeError(f"bench {rows[0].arguments} failed")


def measure_pairs(rows: list[Row], options: argparse.Namespace, peer_first: bool) -> dict[Row, tuple[float, float]]:
    def peers() -> dict[Row, float]:
        if rows[0].peer == "baseline":
            return measure_punctual(rows, str(options.baseline))
        return {row: measure_peer(row.peer, options.installed) for row in rows}

    theirs = peers() if peer_first else {}
    ours = measure_punctual(rows, os.environ["PUNCTUAL_BIN"])
    theirs = theirs or peers()
    return {row: (ours[row], theirs[row]) for row in rows}


def table(pairs: dict[Row, list[tuple[float, float]]]) -> str:
    lines = ["| Per job; lower is better | Punctual | Peer | Ratio, median (range) | Required | Goal |", "| --- " * 6 + "|"]
    for row, rounds in pairs.items():
        ours, theirs = (statistics.median(side) for side in zip(*rounds))
        ratios = [one / other for one, other in rounds]
        ratio = statistics.median(ratios)
        cells = [row.title, f"{ours:,.0f}", f"{row.peer.rsplit('-', 1)[0]} {theirs:,.0f}"]
        cells += [f"{ratio:.2f} ({min(ratios):.2f}-{max(ratios):.2f})"]
        cells += [f"{row.required} {'met' if ratio <= row.required else 'NOT MET'}", str(row.goal)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --peers --server", description=__doc__)
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--baseline", type=Path, metavar="BINARY", help="also compare schedules with this earlier release")
    options = parser.parse_args()
    if options.baseline and not shutil.which(options.baseline):
        parser.error(f"--baseline: {options.baseline} is not a program; give the absolute path of a punctual binary")
    # As an exception, SIGTERM ends the servers and drivers too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    pairs: dict[Row, list[tuple[float, float]]] = {row: [] for row in ROWS if options.baseline or row.peer != "baseline"}
    for number in range(options.rounds):
        for arguments in dict.fromkeys(row.arguments for row in pairs):
            rows = [row for row in pairs if row.arguments == arguments]
            for row, (ours, theirs) in measure_pairs(rows, options, peer_first=number % 2 == 0).items():
                sys.stderr.write(f"round {number + 1}, {row.title}: {ours:,.0f} against {theirs:,.0f}\n")
                pairs[row].append((ours, theirs))
    sys.stdout.write(table(pairs))


if __name__ == "__main__":
    main()
