"""Measures how fast each library runs jobs with one attempt, beside jobs with the default number.

Each run fills a fresh server with 100-byte jobs. A worker with 50 slots then runs them with an empty handler. The exit code
is 1 unless the jobs with one attempt reach a third of the other rate in every library.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import statistics
import sys
import tempfile
import urllib.request
from pathlib import Path

from compare import System, backlog_reader, positive, watch
from drivers import TEXT
from processes import ENVIRONMENT, PATIENCE_SECONDS, exit_on_sigterm, free_ports, log, started, wait_for_port

REQUIRED = 1 / 3
BATCH = 1_000


def fill(server: str, batches: int, attempts: int | None) -> None:
    job = {"kind": "noop", "queue": "bench", "payload": {"text": TEXT}, "retry": {"max_attempts": attempts}}
    body = json.dumps({"items": [job] * BATCH}).encode()
    request = urllib.request.Request(
        f"{server}/v1/tenants/default/executions:batch", body, {"content-type": "application/json"}
    )
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for _ in range(batches):
        with opener.open(request, timeout=PATIENCE_SECONDS) as response:
            response.read()


def measure(worker: list[str], attempts: int | None, installed: Path, seconds: float) -> float:
    [port] = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    command = [os.environ["PUNCTUAL_BIN"], "serve", "--dev", "--listen", f"127.0.0.1:{port}", "--data-dir", "data"]
    with tempfile.TemporaryDirectory(dir=installed) as directory, started(command, ENVIRONMENT, directory) as server:
        wait_for_port(port, server)
        fill(url, max(round(30 * seconds), 1), attempts)
        backlog = backlog_reader(System("punctual", False), port)
        total = backlog()
        with started(worker, {**ENVIRONMENT, "PUNCTUAL_SERVER": url, "SLOTS": "50"}, ".") as process:
            jobs, took = watch(backlog, total, process, seconds)
    return jobs / took


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --peers --single-attempt", description=__doc__)
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--seconds", type=positive, default=2, help="longest time of each measurement (default: 2)")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--only", default="", metavar="NAME", help="measure the workers whose name starts with this")
    parser.add_argument(
        "--worker",
        action="append",
        default=[],
        metavar="NAME=COMMAND",
        help="another worker for the task noop in the queue bench",
    )
    arguments = parser.parse_args()
    exit_on_sigterm()
    python = [sys.executable, str(Path(__file__).with_name("drivers.py"))]
    workers = {
        "python-sync": [*python, "punctual-sync", "work"],
        "python-async": [*python, "punctual-async", "work"],
        "typescript": ["node", str(arguments.installed / "drivers.mjs"), "punctual-app", "work"],
        "go": [str(arguments.installed / "go-worker")],
        **{name: shlex.split(command) for name, _, command in (one.partition("=") for one in arguments.worker)},
    }
    chosen = {name: command for name, command in workers.items() if name.startswith(arguments.only)}
    if not chosen or not all(chosen.values()):
        parser.error(f"write --worker as NAME=COMMAND, and --only as one of {', '.join(workers)}")
    lines = ["| Jobs a second, median | One attempt | Default | Ratio | A third |", "| --- " * 5 + "|"]
    ratios = []
    for name, command in chosen.items():
        rounds = [
            [round(measure(command, attempts, arguments.installed, arguments.seconds)) for attempts in (1, None)]
            for _ in range(arguments.rounds)
        ]
        log(f"{name}: {rounds}")
        single, other = map(statistics.median, zip(*rounds, strict=True))
        ratios.append(single / other)
        verdict = "met" if ratios[-1] >= REQUIRED else "NOT MET"
        lines.append(f"| {name} | {single:,.0f} | {other:,.0f} | {ratios[-1]:.2f} | {verdict} |")
    sys.stdout.write("\n".join(lines) + "\n")
    sys.exit(min(ratios) < REQUIRED)


if __name__ == "__main__":
    main()
