"""Compares how fast TypeScript's task.schedule and BullMQ's upsertJobScheduler load a weekly schedule for each user.

Each run starts a fresh server on loopback that syncs to disk before every response. A driver makes one call for each user,
with the same number in flight for both systems, and then repeats the calls. The systems take turns in each round.
The rules use six time zones. BullMQ evaluates them in the driver, and Punctual in the server.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
from pathlib import Path

from processes import ENVIRONMENT, exit_on_sigterm, free_ports, log, output_of, redis_command, started, wait_for_port

SYSTEMS = ("punctual", "bullmq")
REQUIRED, GOAL = 2, 5


def measure(system: str, installed: Path, count: int, in_flight: int) -> dict[str, float]:
    [port] = free_ports(1)
    node = [os.environ["PUNCTUAL_BIN"], "serve", "--dev", "--listen", f"127.0.0.1:{port}", "--data-dir", "data"]
    command = node if system == "punctual" else redis_command(installed, port)
    driver = ["node", str(installed / "schedule_drivers.mjs"), system, str(count), str(in_flight)]
    for_driver = {**ENVIRONMENT, "PUNCTUAL_SERVER": f"http://127.0.0.1:{port}", "REDIS_PORT": str(port)}
    # Not in /tmp, which is often in memory, where a sync costs nothing.
    with tempfile.TemporaryDirectory(dir=installed) as directory, started(command, ENVIRONMENT, directory) as server:
        wait_for_port(port, server)
        rates: dict[str, float] = json.loads(output_of(driver, for_driver))
        return rates


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --peers --schedules", description=__doc__)
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--count", type=int, default=10_000, help="schedules in each measurement (default: 10000)")
    parser.add_argument("--in-flight", type=int, default=64, help="concurrent calls (default: 64)")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    arguments = parser.parse_args()
    if min(arguments.count, arguments.in_flight, arguments.rounds) < 1:
        parser.error("--count, --in-flight and --rounds must be at least 1")
    exit_on_sigterm()
    runs: dict[str, list[dict[str, float]]] = {system: [] for system in SYSTEMS}
    for number in range(arguments.rounds):
        for system in reversed(SYSTEMS) if number % 2 else SYSTEMS:
            runs[system].append(rates := measure(system, arguments.installed, arguments.count, arguments.in_flight))
            log(f"round {number + 1}, {system}: new {rates['new']:,.0f}, repeated {rates['repeated']:,.0f}")
    lines = ["| Schedules a second, median (range) | Punctual | BullMQ | Ratio |", "| --- " * 4 + "|"]
    ratios = {}
    for phase in ("new", "repeated"):
        ours, theirs = ([run[phase] for run in runs[system]] for system in SYSTEMS)
        ratios[phase] = statistics.median(ours) / statistics.median(theirs)
        cells = [f"{statistics.median(one):,.0f} ({min(one):,.0f}-{max(one):,.0f})" for one in (ours, theirs)]
        lines.append(f"| {phase.title()}, {arguments.in_flight} in flight | {' | '.join(cells)} | {ratios[phase]:.2f}x |")
    verdict = "met" if ratios["new"] >= REQUIRED else "NOT MET"
    sys.stdout.write("\n".join([*lines, "", f"Required for new schedules: {REQUIRED}x, {verdict}. Goal: {GOAL}x.\n"]))


if __name__ == "__main__":
    main()
