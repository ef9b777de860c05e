"""Measures every figure of the performance page. Then it writes the page's tables, its chart and the README's figures.

Each finished measurement is a file in the results directory. Run the command again to continue after an interruption, and
delete a file to repeat its measurement. To repeat the load and its restarts, delete `mission/` too. One directory holds
the results of one build on one machine.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import compare
import page_text
import server_cost
from processes import Result, bench, digest, exit_on_sigterm, log

REPOSITORY = Path(__file__).parents[3]
ROUNDS = 3
SECONDS = 10
GROUPS = ["clients", "cost", "steady", "failover", "cluster", "mission"]


def machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}) with {gib:.0f} GiB of memory"


def saved(directory: Path, name: str, measure: Callable[[], object]) -> Any:
    """Returns the result that is saved under `name`. Measures and saves it first if there is none."""
    path = directory / f"{name}.json"
    if not path.exists():
        text = json.dumps(measure())
        log(f"{name}: {text}")
        path.with_suffix(".new").write_text(text)
        path.with_suffix(".new").replace(path)
    return json.loads(path.read_text())


def check_setup(directory: Path, setup: Result) -> None:
    first = saved(directory, "setup", lambda: setup)
    for key, value in setup.items():
        if first.get(key) != value:
            sys.exit(f"error: {directory} has results for {key} {first.get(key)}, not {value}; give another directory")


def check_commit(directory: Path, name: str) -> str:
    command = ["git", "-C", str(REPOSITORY), "rev-parse", "--quiet", "--verify", "--short=8", name + "^{commit}"]
    commit = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    if not commit:
        sys.exit(f"error: --commit {name} is not a commit of this repository")
    if (first := saved(directory, "commit", lambda: commit)) != commit:
        sys.exit(f"error: {directory} has results for commit {first}, not {commit}; correct --commit, or delete commit.json")
    return commit


def steps(binary: str, options: argparse.Namespace) -> dict[str, Callable[[], object]]:
    """All measurements, in order. A name starts with its group, and ends with its round if it has rounds."""
    smoke, installed = options.smoke, options.installed
    found: dict[str, Callable[[], object]] = {}
    for number in range(1 if smoke else ROUNDS):
        order = -1 if number % 2 else 1
        for system in [one for one in compare.SYSTEMS if one.name in page_text.SYSTEMS][::order]:
            found[f"clients.{system.name}.{number}"] = partial(compare.measure, system, installed, 0.5 if smoke else SECONDS)
        for workload in server_cost.WORKLOADS[::order]:
            found[f"cost.{workload}.{number}"] = partial(server_cost.measure, workload, installed, 0 if smoke else SECONDS)
    quick = " --quick" if smoke else ""
    found["steady"] = partial(bench, f"--only w12{quick}", binary)
    found["failover"] = partial(bench, f"--only w7 --rounds {1 if smoke else 15}", binary)
    mission = f"--only mission --report-only{quick} --resting"
    cluster = "20000 --burst 10000" if smoke else "5000000"
    found["cluster"] = partial(bench, f"{mission} {cluster} --nodes 3", binary)
    single = "50000 --burst 1000,5000,10000,25000" if smoke else "50000000 --burst 10000,50000,100000,250000"
    found["mission"] = partial(bench, f"{mission} {single}", binary, options.directory / "mission")
    return found


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench --page", description=__doc__)
    parser.add_argument("directory", type=Path, help="for the results, and about 20 GB of data")
    parser.add_argument("--installed", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=GROUPS, help="measure only these for now")
    parser.add_argument("--commit", required=True, help="the commit from which the server was built")
    parser.add_argument("--smoke", action="store_true", help="use tiny sizes, and write to copies in the directory")
    options = parser.parse_args()
    exit_on_sigterm()
    binary, directory = os.environ["PUNCTUAL_BIN"], options.directory
    if not Path(binary).is_file():
        parser.error(f"{binary} does not exist; build it with scripts/dist, or correct PUNCTUAL_BIN")
    directory.mkdir(parents=True, exist_ok=True)
    setup = {"build": digest(binary), "machine": machine(), "host": platform.node(), "--smoke": options.smoke}
    check_setup(directory, setup)
    commit = check_commit(directory, options.commit)

    results: page_text.Results = {}
    missing = []
    for name, measure in steps(binary, options).items():
        if name.partition(".")[0] not in options.only and not (directory / f"{name}.json").exists():
            missing.append(name)
            continue
        check_setup(directory, {"build": digest(binary)})
        try:
            result = saved(directory, name, measure)
        except (RuntimeError, OSError, subprocess.SubprocessError) as error:
            log(f"{name} failed: {error}")
            missing.append(name)
        else:
            results.setdefault(name.rsplit(".", 1)[0], []).extend(result if isinstance(result, list) else [result])
    if missing:
        sys.exit(f"The page is unchanged. Run the command again to measure: {', '.join(missing)}")

    root = directory if options.smoke else REPOSITORY
    for page in (page_text.PAGE, page_text.README):
        if not (root / page).exists():
            (root / page).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(REPOSITORY / page, root / page)
    page_text.write(root, results, commit, machine())
    log(f"wrote {root / page_text.PAGE}; the data in {directory / 'mission'} can be deleted")


if __name__ == "__main__":
    main()
