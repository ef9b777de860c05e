"""Measures tables of the performance page. Then it writes them, the page's chart and the README's figures.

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
import low_rates
import page_text
import server_cost
from kept_data import measure_copy, workload
from processes import Result, bench, digest, exit_on_sigterm, log, output_of

REPOSITORY = Path(__file__).parents[3]
SECONDS = 10
DIST_BUILD = "a `scripts/dist` build"
#: The measurements that each value of --only selects. The last three values write nothing to the page.
GROUPS = {name: table.groups for name, table in page_text.TABLES.items()} | {
    name: [name] for name in ("baseline", "cluster", "mission")
}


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


def chaos_matrix(*, smoke: bool) -> Result:
    """Runs the lasting faults against the server in PUNCTUAL_BIN. Fails if a case exceeds its limit."""
    command = [os.environ.get("CHAOS_BIN", str(REPOSITORY / "scripts/chaos")), "matrix", "--timing"]
    return {"output": output_of(command + (["--lasting=frozen", "--nodes=3"] if smoke else []), dict(os.environ))}


def steps(binary: str, options: argparse.Namespace) -> dict[str, Callable[[], object]]:
    """All measurements, in order. A name starts with its group, and ends with its round if it has rounds."""
    smoke, installed = options.smoke, options.installed
    found: dict[str, Callable[[], object]] = {}
    for number in range(1 if smoke else options.rounds):
        order = -1 if number % 2 else 1
        for system in [one for one in compare.SYSTEMS if one.name in page_text.SYSTEMS][::order]:
            found[f"clients.{system.name}.{number}"] = partial(compare.measure, system, installed, 0.5 if smoke else SECONDS)
        for name in server_cost.WORKLOADS[::order]:
            found[f"cost.{name}.{number}"] = partial(server_cost.measure, name, installed, 0 if smoke else SECONDS)
        for system in low_rates.SYSTEMS[::order]:
            found[f"delay.{system.name}.{number}"] = partial(low_rates.delay, system, installed, 2 if smoke else 5)
    for number, rates in enumerate(low_rates.RATE_GROUPS):
        found[f"low-rates.{number}"] = partial(low_rates.costs, rates, installed, 2 if smoke else 60)
    quick = " --quick" if smoke else ""
    found["steady"] = partial(bench, f"--only every-second{quick}", binary)
    found["failover"] = partial(bench, f"--only failover --rounds {1 if smoke else 15}", binary)
    found["faults"] = partial(chaos_matrix, smoke=smoke)
    return found | mission_steps(binary, options)


def mission_steps(binary: str, options: argparse.Namespace) -> dict[str, Callable[[], object]]:
    data, sized = options.data or options.directory, partial(workload, age_days=options.age_days, smoke=options.smoke)
    full = sized(50_000_000, [10_000, 50_000, 250_000])
    found: dict[str, Callable[[], object]] = {
        # The table of the load must not report the load of another build, so this step ignores --data.
        "load": partial(bench, f"{full} --rounds 0", binary, options.directory / "mission"),
        "mission": partial(measure_copy, full, binary, data / "mission", binary),
        "slow": partial(measure_copy, f"{full} --first 1 --read-delay-us 1000", binary, data / "mission", binary),
        "cluster": partial(bench, f"{sized(5_000_000, [50_000])} --nodes 3", binary),
    }
    if options.baseline:
        earlier = os.path.abspath(options.baseline[1])
        measure = partial(measure_copy, sized(5_000_000, [250_000]), loaded=data / "baseline", loader=earlier)
        for number in range(1 if options.smoke else options.rounds):
            for side, server in [("theirs", earlier), ("ours", binary)][:: -1 if number % 2 else 1]:
                found[f"baseline.{side}.{number}"] = partial(measure, server)
    return found


def parse(arguments: list[str]) -> argparse.Namespace:
    """Reads the options. It checks their paths too, because a mistake would otherwise appear only after a long load."""
    parser = argparse.ArgumentParser("scripts/bench --page", description=__doc__)
    parser.add_argument("directory", type=Path, help="for the results, and about 20 GB of data")
    parser.add_argument("--installed", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--only", nargs="+", choices=GROUPS, help="refresh only these tables, separated by spaces")
    parser.add_argument("--data", type=Path, help="reuse the schedules in this directory of an earlier run")
    parser.add_argument("--baseline", nargs=2, metavar=("NAME", "BINARY"), help="an earlier server, built in the same way")
    parser.add_argument("--build", help=f"how the server was built (default: as last given, or {DIST_BUILD})")
    parser.add_argument("--age-days", type=int, default=30, help="days on which the due schedules ran before (default: 30)")
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3, metavar="N", help="for ratios (default: 3)")
    parser.add_argument("--commit", required=True, help="the commit from which the server was built")
    parser.add_argument("--smoke", action="store_true", help="use tiny sizes, and write to copies in the directory")
    options = parser.parse_args(arguments)
    # The tables `faults` and `low-rates` need root, so they are measured only on request.
    usual = [name for name in page_text.TABLES if name not in ("faults", "low-rates")]
    options.only = options.only or usual + (["baseline"] if options.baseline else [])
    if "baseline" in options.only and not options.baseline:
        parser.error("the table baseline needs --baseline NAME BINARY")
    if options.baseline and not Path(options.baseline[1]).is_file():
        parser.error(f"{options.baseline[1]} is not a file; give --baseline the path of a punctual binary")
    if options.data and not any((options.data / name).is_dir() for name in ("mission", "baseline")):
        parser.error(f"{options.data} has no schedules; give --data the directory that contains mission/ or baseline/")
    return options


def check_baseline(directory: Path, binary: str) -> None:
    if saved(directory, "baseline.build", lambda: digest(binary)) != digest(binary):
        sys.exit(f"error: {directory} has results for another baseline; correct --baseline, or delete baseline.*.json")


def describe_build(directory: Path, given: str | None) -> str:
    """Remembers --build, so that a later command without it does not label the same binary differently."""
    if given:
        (directory / "build.json").write_text(json.dumps(given))
    return str(saved(directory, "build", lambda: DIST_BUILD))


def main() -> None:
    options = parse(sys.argv[1:])
    if not options.installed and {"clients", "client-cpu", "cost", "delay", "low-rates"} & set(options.only):
        # That script installs the peers, and then starts this program again with --installed.
        installer = str(Path(__file__).with_name("run"))
        os.execv(installer, [installer, "--page", *sys.argv[1:]])
    exit_on_sigterm()
    binary, directory, chosen = os.environ["PUNCTUAL_BIN"], options.directory, options.only
    if not Path(binary).is_file():
        log(f"error: {binary} does not exist; build it with scripts/dist, or correct PUNCTUAL_BIN")
        sys.exit(2)
    directory.mkdir(parents=True, exist_ok=True)
    setup = {"build": digest(binary), "machine": machine(), "host": platform.node(), "--smoke": options.smoke}
    check_setup(directory, {**setup, "--age-days": options.age_days})
    commit, build = check_commit(directory, options.commit), describe_build(directory, options.build)

    results: page_text.Results = {}
    if options.baseline:
        check_baseline(directory, options.baseline[1])
        results["baseline.name"] = [{"name": options.baseline[0]}]
    missing = []
    for name, measure in steps(binary, options).items():
        if not any(name.partition(".")[0] in GROUPS[table] for table in chosen):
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
    for page in page_text.FILES:
        if not (root / page).exists():
            (root / page).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(REPOSITORY / page, root / page)
    tables = [name for name in chosen if name in page_text.TABLES]
    page_text.write(root, results, tables, {"build": build, "commit": commit, "machine": machine()})
    if "baseline" in chosen:
        sys.stdout.write(page_text.baseline(results) + "\n")
    log(f"tables written to {root / page_text.PAGE}: {', '.join(tables) or 'none'}")


if __name__ == "__main__":
    main()
