"""Simulates a year of a small installation: one node with default settings, 110 schedules and 500 jobs a day.

Fails unless stored rows, memory and written bytes level off. Needs Linux, and the server in $PUNCTUAL_BIN.
"""

import argparse
import secrets
import tempfile
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from statistics import mean

from files import stored_rows
from nodes import JOBS, TENANT, Node

SHIFTS_PER_DAY = 4
SAMPLES = 12
# Lone jobs run every other day, because their cost depends on which large compactions happen to be due.
LONE_JOBS, LONE_JOBS_EVERY_SHIFTS = 4, 2 * SHIFTS_PER_DAY
# The last third of the run may exceed the middle third by this factor. Steady growth from zero gives 1.6.
GROWTH_MAX = 1.15


def job() -> dict[str, object]:
    return {"kind": "mail", "payload": {"to": secrets.token_hex(60)}, "labels": {"customer": secrets.token_hex(4)}}


def put_schedule(node: Node, number: int) -> None:
    cron = f"0 {number % 24} * * *" if number < 100 else "0 */6 * * *"
    node.request("PUT", f"{TENANT}/schedules/s{number}", {**job(), "rule": {"cron": cron}})


def run_shift(node: Node, shift: int) -> int:
    """Runs six hours, and returns the number of jobs."""
    now = node.request("POST", "/v1/dev/clock:advance", {"by": f"{24 // SHIFTS_PER_DAY}h"})["now"]
    items = [job() for _ in range(60)] + [{**job(), "execution_id": f"order-{shift}-{n}"} for n in range(25)]
    node.request("POST", f"{JOBS}:batch", {"items": items, "idempotency_keys": [secrets.token_hex(16) for _ in items]})
    batch = node.request("POST", f"{TENANT}/batches", {})["batch_id"]
    node.request("POST", f"{JOBS}:batch?batch={batch}", {"items": [job() for _ in range(4)]})
    node.request("POST", f"{TENANT}/batches/{batch}:seal")
    count = node.work(f"worker-{shift}", "sent\n", result={"receipt": secrets.token_hex(16)})
    node.request("POST", JOBS, job())
    count += node.work(f"worker-{shift}", "failed\n", "fail", error={"type": "Bounce", "message": "no"}, retryable=False)
    put_schedule(node, 0)
    if shift % SHIFTS_PER_DAY == 0:
        for page in (JOBS, f"{TENANT}/schedules", "/v1/audit", "/v1/overview"):
            node.request("GET", page)
    # Flushes and snapshots follow real time, so request them.
    node.request("POST", "/v1/cluster:snapshot")
    node.wait_for_erasure(datetime.fromisoformat(now).timestamp())
    return count


def process_number(node: Node, file: str, name: str) -> int:
    return int(Path(f"/proc/{node.process.pid}/{file}").read_text().split(f"\n{name}:")[1].split()[0])


def written_kib(node: Node) -> float:
    return process_number(node, "io", "wchar") / 1024


def log_kib(node: Node) -> float:
    size = 0
    for path in (node.data / "log").glob("[0-9]*"):
        with suppress(FileNotFoundError):  # a compaction has just deleted it
            size += path.stat().st_size
    return size / 1024


def lone_job_kib(node: Node) -> float:
    """The writes for a job that has a flush and a snapshot to itself."""
    before = written_kib(node)
    for _ in range(LONE_JOBS):
        node.request("POST", JOBS, job())
        node.work("worker", "sent\n")
        node.request("POST", "/v1/cluster:snapshot")
    return (written_kib(node) - before) / LONE_JOBS


def measure(node: Node, days: range) -> dict[str, float]:
    before = written_kib(node)
    jobs, log_sizes, lone_costs = 0, [], []
    for shift in range(days.start * SHIFTS_PER_DAY, days.stop * SHIFTS_PER_DAY):
        jobs += run_shift(node, shift)
        # The log grows and shrinks every day, so one reading would show mostly the time of day.
        log_sizes.append(log_kib(node))
        if shift % LONE_JOBS_EVERY_SHIFTS == 0:
            lone_costs.append(lone_job_kib(node))
    written = written_kib(node) - before - sum(lone_costs) * LONE_JOBS
    if jobs < 450 * len(days):
        raise SystemExit(f"only {jobs} jobs ran in {len(days)} days")
    with tempfile.TemporaryDirectory() as backups:
        node.cli("backup", "create", backups)
        rows = stored_rows(Path(backups))
    return {
        "stored rows": rows,
        "log KiB": mean(log_sizes),
        "memory MiB": process_number(node, "status", "RssAnon") / 1024,
        "KiB per job": written / jobs,
        "KiB per lone job": mean(lone_costs),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=int, default=365, help="how many days to simulate (default: 365)")
    days = parser.parse_args().days
    if days < 2 * SAMPLES:
        parser.error(f"--days must be at least {2 * SAMPLES}")
    samples = []
    with tempfile.TemporaryDirectory() as folder:
        node = Node(Path(folder, "node"))
        node.settings += ["dev = true", 'clock = "manual"']
        node.start()
        try:
            node.wait_until_ready()
            node.request("PUT", f"{TENANT}/indexed-labels", {"labels": ["customer"]})
            for number in range(110):
                put_schedule(node, number)
            for number in range(SAMPLES):
                period = range(days * number // SAMPLES, days * (number + 1) // SAMPLES)
                samples.append(measure(node, period))
                print(
                    f"day {period.stop}:",
                    ", ".join(f"{name} {value:.1f}" for name, value in samples[-1].items()),
                    flush=True,
                )
        finally:
            node.kill()
    middle, last = samples[SAMPLES // 3 : -SAMPLES // 3], samples[-SAMPLES // 3 :]
    growth = {name: mean(it[name] for it in last) / mean(it[name] for it in middle) for name in samples[0]}
    print("last third / middle third:", ", ".join(f"{name} {factor:.2f}" for name, factor in growth.items()))
    if growing := [name for name, factor in growth.items() if factor > GROWTH_MAX]:
        raise SystemExit(f"still growing: {', '.join(growing)}")


if __name__ == "__main__":
    main()
