"""Compares Celery on Punctual with Celery on Redis with `appendfsync always`, in alternating rounds.

Threads send empty tasks. Then a prefork worker with default settings and no result backend runs them. Last, single
tasks go to the idle worker. CPU times are those of the sender, of the worker with its children, and of the server.
The same is then done with Flower attached, for the rate of running tasks.

The rates of running tasks are checked. The rate of sending is only reported: docs/reference/performance.md explains
why it is lower than Redis's.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import brokers
from celery import Celery

# isort: split
import processes

REQUIRED, REQUIRED_WITH_FLOWER = 0.8, 0.5
SENT, RUN = "Tasks sent per second", "Tasks run per second"
WATCHED = "Tasks run per second with Flower attached"
SINGLES = 100
LINE_BYTES = 21


def stamp() -> None:
    os.write(ledger, b"%20.6f\n" % time.monotonic())


def create(url: str) -> Any:
    created = Celery("speed", broker=url)
    created.task(stamp, name="stamp", shared=False)
    return created


def measure(broker: brokers.Broker, path: Path, count: int, concurrency: int, senders: int, *flags: str) -> dict[str, float]:
    def wait_for(lines: int, pause: float) -> None:
        brokers.until("the worker", lambda: path.stat().st_size >= lines * LINE_BYTES, pause)

    def send(first: int) -> None:
        for _ in range(first, count, senders):
            task.delay()

    task = create(broker.url).tasks["stamp"]
    task.delay()
    server_cpu, began, sender_cpu = processes.cpu_seconds([broker.pid]), time.monotonic(), time.process_time()
    with ThreadPoolExecutor(senders) as pool:
        list(pool.map(send, range(senders)))
    sending, sender_cpu = time.monotonic() - began, time.process_time() - sender_cpu
    command = [sys.executable, "-m", "celery", "-A", "celery_broker", "worker", f"--concurrency={concurrency}", *flags]
    environment = {**brokers.ENVIRONMENT, "SPEED_BROKER": broker.url, "SPEED_LEDGER": str(path)}
    with processes.started(command, environment, ".") as worker:
        wait_for(1, 0.005)
        worker_cpu, left = processes.cpu_seconds([worker.pid]), count + 1 - path.stat().st_size // LINE_BYTES
        wait_for(count + 1, 0.05)
        worker_cpu = processes.cpu_seconds([worker.pid]) - worker_cpu
        server_cpu = processes.cpu_seconds([broker.pid]) - server_cpu
        sent = []
        for number in range(SINGLES):
            sent.append(time.monotonic())
            task.delay()
            wait_for(count + 2 + number, 0.02)
        # A worker that stops sends its last events.
        worker.terminate()
        worker.wait(processes.PATIENCE_SECONDS)
    stamps = sorted(map(float, path.read_text().split()))
    if len(stamps) != count + 1 + SINGLES:
        raise RuntimeError("a task ran twice")
    delays = [(start - at) * 1000 for at, start in zip(sent, stamps[-SINGLES:], strict=True)]
    return {
        SENT: count / sending,
        RUN: count / (stamps[count] - stamps[0]),
        "Delay of a single task, median (ms)": statistics.median(delays),
        "Delay of a single task, p95 (ms)": statistics.quantiles(delays, n=20)[-1],
        "Sender's CPU per task (µs)": sender_cpu / count * 1e6,
        "Worker's CPU per task (µs)": worker_cpu / max(left, 1) * 1e6,
        "Server's CPU per task (µs)": server_cpu / count * 1e6,
    }


def rate_with_flower(broker: brokers.Broker, path: Path, count: int, concurrency: int, senders: int) -> float:
    def seen(event: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
            found = re.findall(rf'^flower_events_total.*"{event}".* (\S+)$', response.read().decode(), re.MULTILINE)
        return sum(map(float, found))

    [port] = processes.free_ports(1)
    command = [sys.executable, "-m", "celery", "-b", broker.url, "flower", "--address=127.0.0.1", f"--port={port}"]
    with processes.started(command, brokers.ENVIRONMENT, ".") as flower:
        processes.wait_for_port(port, flower)
        rate = measure(broker, path, count, concurrency, senders, "--task-events")[RUN]
        # Dropping events would make the rate meaningless. Celery itself can lose the last one at its shutdown.
        brokers.until("Flower to see every task", lambda: seen("task-succeeded") >= count + SINGLES, 1)
    return rate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for option, default in (("--tasks", 3_000), ("--rounds", 3), ("--senders", 1), ("--concurrency", os.cpu_count())):
        parser.add_argument(option, type=int, default=default, help=f"default: {default}")
    arguments = parser.parse_args()
    processes.exit_on_sigterm()
    for name in os.environ.keys() - brokers.ENVIRONMENT.keys() - {"CELERY_TOOLS", "PUNCTUAL_BIN"}:
        del os.environ[name]
    rounds: dict[str, list[dict[str, float]]] = {"punctual": [], "redis": []}
    sizes = arguments.tasks, arguments.concurrency, arguments.senders
    for name in list(rounds) * arguments.rounds:
        with brokers.running(name) as broker, tempfile.NamedTemporaryFile() as file:
            result = measure(broker, Path(file.name), *sizes)
        with brokers.running(name) as broker, tempfile.NamedTemporaryFile() as file:
            result[WATCHED] = rate_with_flower(broker, Path(file.name), *sizes)
        rounds[name].append(result)
        processes.log(
            f"{name}: {result[SENT]:.0f} sent, {result[RUN]:.0f} run, {result[WATCHED]:.0f} run with Flower, per second"
        )
    ours, theirs = ({row: statistics.median(one[row] for one in each) for row in each[0]} for each in rounds.values())
    sys.stdout.write("| Median of the rounds | Punctual | Redis | Ratio |\n|---|---|---|---|\n")
    for row in ours:
        sys.stdout.write(f"| {row} | {ours[row]:,.1f} | {theirs[row]:,.1f} | {ours[row] / theirs[row]:.2f} |\n")
    if ours[RUN] < REQUIRED * theirs[RUN]:
        sys.exit(f"tasks run at less than {REQUIRED} times Redis's rate")
    if ours[WATCHED] < REQUIRED_WITH_FLOWER * ours[RUN]:
        sys.exit(f"with Flower attached, tasks run at less than {REQUIRED_WITH_FLOWER} times the rate without it")


if __name__ == "__main__":
    main()
else:
    # The worker imports this module.
    ledger = os.open(os.environ["SPEED_LEDGER"], os.O_WRONLY | os.O_APPEND)
    app = create(os.environ["SPEED_BROKER"])
