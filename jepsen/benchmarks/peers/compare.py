"""Compares the throughput of Punctual's client libraries with BullMQ, Celery and arq.

Each run starts a fresh server on loopback that syncs to disk before every response. A driver submits 100-byte jobs one at a
time, with 64 in flight. Then a worker with 16 slots runs them with an empty handler, while this program watches the server's
count of unfinished jobs. The systems take turns in each round, and the table shows medians.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Callable, NamedTuple

from processes import (
    ENVIRONMENT,
    PATIENCE_SECONDS,
    SAMPLE_SECONDS,
    cpu_seconds,
    exit_on_sigterm,
    free_ports,
    redis_command,
    started,
    wait_for_port,
)


class System(NamedTuple):
    name: str
    is_node: bool
    #: For a peer, the Redis commands whose results add up to its unfinished jobs.
    backlog: tuple[str, ...] = ()


SYSTEMS = [
    System("punctual-client", True),
    System("bullmq", True, ("LLEN bull:bench:wait", "LLEN bull:bench:active")),
    System("punctual-app", True),
    System("celery", False, ("LLEN celery", "HLEN unacked")),
    System("punctual-sync", False),
    System("arq", False, ("ZCARD arq:queue",)),
    System("punctual-async", False),
]


class Row(NamedTuple):
    title: str
    system: str
    phase: str
    peers: tuple[str, ...]
    required: float
    goal: float


ROWS = [
    Row("TypeScript submitExecution", "punctual-client", "submit", ("bullmq",), 1.5, 3),
    Row("TypeScript enqueue", "punctual-app", "submit", ("bullmq",), 1.5, 3),
    Row("TypeScript Worker", "punctual-client", "run", ("bullmq",), 3, 3),
    Row("TypeScript App.run", "punctual-app", "run", ("bullmq",), 3, 3),
    *(
        Row(f"Python {style}, {phase}", f"punctual-{style}", phase, ("celery", "arq"), 3, 5)
        for style in ("sync", "async")
        for phase in ("submit", "run")
    ),
]


def backlog_reader(system: System, port: int) -> Callable[[], int]:
    import redis  # Only the peers' environment has it, and the tests import this module.

    connection = redis.Redis("127.0.0.1", port)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def from_redis() -> int:
        with connection.pipeline() as transaction:
            for command in system.backlog:
                transaction.execute_command(*command.split())
            return sum(transaction.execute())

    def from_punctual() -> int:
        with opener.open(f"http://127.0.0.1:{port}/v1/queues/bench/stats", timeout=PATIENCE_SECONDS) as response:
            backlog = json.load(response)["backlog"]
        return sum(backlog[state] for state in ("waiting", "ready", "leased", "backing_off"))

    return from_redis if system.backlog else from_punctual


def watch(backlog: Callable[[], int], total: int, worker: subprocess.Popen[bytes], seconds: float) -> tuple[int, float]:
    """The jobs finished and the seconds taken, from the last sample in which none had finished, to leave out the startup."""
    start = launched = time.monotonic()
    while worker.poll() is None and start < launched + PATIENCE_SECONDS:
        time.sleep(SAMPLE_SECONDS)
        left, now = backlog(), time.monotonic()
        if left >= total:
            start = now
        elif left == 0 or now >= start + seconds:
            return total - left, now - start
    raise RuntimeError("the worker ended, or finished no job")


class Server(NamedTuple):
    pid: int
    port: int
    #: The command and the environment of the system's driver.
    driver: list[str]
    environment: dict[str, str]


@contextlib.contextmanager
def serving(system: System, installed: Path, directory: str) -> Iterator[Server]:
    [port] = free_ports(1)
    if system.backlog:
        command = redis_command(installed, port)
    else:
        command = [os.environ["PUNCTUAL_BIN"], "serve", "--dev", "--listen", f"127.0.0.1:{port}", "--data-dir", "data"]
    interpreter = installed / "celery/bin/python" if system.name == "celery" else sys.executable
    node, python = ["node", str(installed / "drivers.mjs")], [str(interpreter), str(Path(__file__).with_name("drivers.py"))]
    for_driver = {**ENVIRONMENT, "PUNCTUAL_SERVER": f"http://127.0.0.1:{port}", "REDIS_PORT": str(port)}
    with started(command, ENVIRONMENT, directory) as server:
        wait_for_port(port, server)
        yield Server(server.pid, port, [*(node if system.is_node else python), system.name], for_driver)


class Pass(NamedTuple):
    submit_rate: float
    submit_cpu_per_job: float
    finished: int
    run_seconds: float
    run_cpu: float


def measure(system: System, installed: Path, seconds: float) -> dict[str, float]:
    """The jobs per second, and the server's CPU time per job."""
    passes = [one_pass(system, installed, seconds, seconds)]
    # Add passes until the worker has run for `seconds` in all, because a fast worker can run out of jobs early.
    while (took := sum(one.run_seconds for one in passes)) < seconds:
        passes.append(one_pass(system, installed, seconds / 2, seconds - took))
    jobs = sum(one.finished for one in passes)
    return {
        "submit": passes[0].submit_rate,
        "run": jobs / took,
        "submit_cpu_us": 1e6 * passes[0].submit_cpu_per_job,
        "run_cpu_us": 1e6 * sum(one.run_cpu for one in passes) / jobs,
    }


def one_pass(system: System, installed: Path, seconds: float, run_seconds: float) -> Pass:
    """Submits for `seconds`, then works for up to `run_seconds`."""
    # Not in /tmp, which is often in memory, where a sync costs nothing.
    with tempfile.TemporaryDirectory(dir=installed) as directory, serving(system, installed, directory) as server:
        at_start, submit = cpu_seconds([server.pid]), [*server.driver, "submit", str(seconds)]
        submit_rate = float(subprocess.check_output(submit, env=server.environment, timeout=2 * seconds + PATIENCE_SECONDS))
        backlog = backlog_reader(system, server.port)
        total, submitted = backlog(), cpu_seconds([server.pid])
        with started([*server.driver, "work"], server.environment, directory) as worker:
            finished, took = watch(backlog, total, worker, run_seconds)
            return Pass(submit_rate, (submitted - at_start) / total, finished, took, cpu_seconds([server.pid]) - submitted)


def table(rates: dict[tuple[str, str], list[float]]) -> str:
    def cell(system: str, phase: str) -> str:
        runs = rates[system, phase]
        return f"{statistics.median(runs):,.0f} ({min(runs):,.0f}-{max(runs):,.0f})"

    lines = ["| Jobs a second, median (range) | Punctual | Peer | Ratio | Required | Goal |", "| --- " * 6 + "|"]
    for row in (row for row in ROWS if (row.system, row.phase) in rates):
        best, peer = max((statistics.median(rates[peer, row.phase]), peer) for peer in row.peers)
        ratio = statistics.median(rates[row.system, row.phase]) / best
        required = f"{row.required}x {'met' if ratio >= row.required else 'NOT MET'}"
        cells = [row.title, cell(row.system, row.phase), f"{peer} {cell(peer, row.phase)}", f"{ratio:.2f}x", required]
        lines.append(f"| {' | '.join(cells)} | {row.goal}x |")
    return "\n".join(lines) + "\n"


def positive(text: str) -> float:
    if not 0 < float(text) <= 600:
        raise argparse.ArgumentTypeError("must be above 0 and at most 600")
    return float(text)


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --peers", description=__doc__)
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--seconds", type=positive, default=10, help="length of each measurement (default: 10)")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--only", choices=["typescript", "python"], help="compare one language only")
    arguments = parser.parse_args()
    exit_on_sigterm()
    systems = [one for one in SYSTEMS if arguments.only in (None, "typescript" if one.is_node else "python")]
    rates: dict[tuple[str, str], list[float]] = {}
    for number in range(arguments.rounds):
        for system in reversed(systems) if number % 2 else systems:
            result = measure(system, arguments.installed, arguments.seconds)
            sys.stderr.write(
                f"round {number + 1}, {system.name}: submit {result['submit']:,.0f}, run {result['run']:,.0f}\n"
            )
            for phase, rate in result.items():
                rates.setdefault((system.name, phase), []).append(rate)
    sys.stdout.write(table(rates))


if __name__ == "__main__":
    main()
