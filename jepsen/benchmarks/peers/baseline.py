"""Compares the server in PUNCTUAL_BIN with an earlier one. They take turns, and the table shows the ratios.

The rows from `submit` to `tls` show the means of many short turns, and the ratio's 95% interval. `disk` is measured once,
and needs root. The other rows show the medians and the range of a few rounds.

For `jitter` and `burst`, the earlier server ages and loads five million schedules once. Every round starts from a copy of
that data, so that both servers find the same cold rows.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import sys
from pathlib import Path

import turns
from kept_data import JITTERED, measure_copy, workload
from processes import DISK, Result, bench, digest, exit_on_sigterm, log
from tables import ratio, ratio_with_interval, table

ROWS = {
    "jitter": "Server CPU for a run with jitter, among five million (µs)",
    "burst": "p95 lateness of {burst:,} schedules among five million (ms)",
    "load": "Server CPU to load a schedule (µs)",
    "submit": "Server CPU for a single submission (µs)",
    "claim": "Server CPU for a single claim and completion (µs)",
    "batches": "Server CPU to claim and complete in batches (µs)",
    "tls": "Server CPU for a single submission with TLS from `init` and a memory limit (µs)",
    "disk": "Disk writes at one job a second (MiB per hour)",
    "idle": "CPU time of an idle node (ms per minute)",
    "idle_cluster": "CPU time of three idle nodes (ms per minute)",
}


def mission(row: str, binary: str, options: argparse.Namespace) -> Result:
    burst = 10_000 if options.smoke else options.burst
    # A burst may take the hot tenant's whole tenth of five million. The runs with jitter then need further schedules.
    schedules = 5_000_000 + (JITTERED if 10 * burst + JITTERED > 5_000_000 else 0)
    arguments = workload(schedules, [burst], options.age_days, smoke=options.smoke)
    contents = "smoke" if options.smoke else f"{options.burst}-{options.age_days}"
    loaded = options.keep / f"{digest(options.binary)}-{contents}-jitter"
    return measure_copy(f"{arguments} --first {1 if row == 'jitter' else 2}", binary, loaded, options.binary)[-1]


def measure(row: str, binary: str, options: argparse.Namespace) -> Result:
    if row in ("jitter", "burst"):
        return mission(row, binary, options)
    if row == "load":
        count = 20_000 if options.smoke else options.schedules
        # With --quick, the run ends without waiting for an idle node.
        return bench(
            f"--only top-of-hour --report-only --quick --resting {count} --burst 10 --age-days 0 --rounds 0", binary
        )[0]
    name = "idle --nodes 3" if row == "idle_cluster" else row
    return bench(f"--only {name} --seconds {'0 --quick' if options.smoke else options.seconds}", binary)[0]


def compared_value(row: str, result: Result) -> float:
    if row == "burst":
        return float(result["burst_lateness_ms"]["p95"])
    return float(result["server_cpu_ms_per_minute" if row.startswith("idle") else "server_cpu_us_per_item"])


def compare(row: str, options: argparse.Namespace) -> list[str]:
    """This build's value, the baseline's, and their ratio."""
    binaries = [os.path.abspath(os.environ["PUNCTUAL_BIN"]), options.binary]
    if row in turns.LOADS:
        sides = turns.cpu_per_job(row, binaries, options.turns, 10 if options.smoke else 1)
        return [*(f"{statistics.mean(side):,.1f}" for side in sides), ratio_with_interval(*sides)]
    if row == "disk":
        sides = turns.disk_mib_per_hour(binaries, 3 if options.smoke else 60)
    else:
        sides = [[], []]
        for number in range(options.rounds):
            for side in (0, 1) if number % 2 else (1, 0):
                result = measure(row, binaries[side], options)
                sides[side].append(compared_value(row, result))
                log(f"round {number + 1}, {row}, {binaries[side]}: {result}")
    return [*(f"{statistics.median(side):,.1f}" for side in sides), ratio(*sides)]


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --baseline", description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="the earlier server")
    parser.add_argument("--only", nargs="+", choices=ROWS, default=list(ROWS), help="default: all rows")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--turns", type=int, choices=range(20, 201), default=30, metavar="N", help="20 to 200 (default: 30)")
    parser.add_argument("--seconds", type=int, default=5, help="length of the rows for idle nodes (default: 5)")
    parser.add_argument("--burst", type=int, default=50_000, help="schedules that are due at once (default: 50000)")
    parser.add_argument("--age-days", type=int, default=30, help="days on which they have run before (default: 30)")
    parser.add_argument("--schedules", type=int, default=500_000, help="size of load (default: 500000)")
    parser.add_argument(
        "--keep", type=Path, default=f"{DISK}/punctual-baseline", help="the schedules (default: %(default)s)"
    )
    parser.add_argument("--smoke", action="store_true", help="use tiny sizes, to test this program")
    options = parser.parse_args()
    if not shutil.which(options.binary):
        parser.error(f"{options.binary} is not a program; give the path of a punctual binary")
    exit_on_sigterm()
    if "disk" in options.only and os.geteuid() != 0:
        parser.error("the row disk needs root; leave it out with --only")
    lines = []
    for row in options.only:
        lines.append([ROWS[row].format(burst=options.burst), *compare(row, options)])
        log(" | ".join(lines[-1]))
    sys.stdout.write(table(["Work", "This build", "Baseline", "Ratio (range)"], lines) + "\n")


if __name__ == "__main__":
    main()
