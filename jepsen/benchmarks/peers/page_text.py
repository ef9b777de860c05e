"""Writes measurements into the performance page and the README. Each replaces the first block below its heading."""

from __future__ import annotations

import itertools
import json
import re
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import NamedTuple

import server_cost
from processes import Result
from tables import chart, duration, ratio, table

PAGE = "docs/reference/performance.md"
CHART = "docs/pictures/bursts.svg"
README = "README.md"
MATRIX = "jepsen/failover-times.md"
#: The build, commit and machine of each table. The page states what the tables have in common.
BUILDS = "jepsen/benchmarks/page-builds.json"
FILES = [PAGE, README, MATRIX, BUILDS]
SETUP_HEADING, MATRIX_HEADING = "Machine and build", "Results"
#: The rows of the page's failover table, and the faults that each summarises.
FAULT_GROUPS = {
    "A machine dies or freezes": ["silent", "frozen"],
    "A disk hangs": ["disk-hang"],
    "A node loses all or some links to its peers": ["cut-off", "no-inbound", "no-outbound", "partial"],
    "A firewall drops connections, or an address changes": ["forget", "new-address"],
}
LIBRARIES = [("TypeScript", "punctual-app", "BullMQ"), ("Python", "punctual-sync", "arq")]
SYSTEMS = [system for _, ours, peer in LIBRARIES for system in (ours, peer.lower())]

#: By measurement, the results of its rounds or the lines of its workload.
Results = dict[str, list[Result]]


def find_block(text: str, heading: str) -> re.Match[str] | None:
    """Finds the first block below a heading."""
    return re.search(rf"^#+ {re.escape(heading)}\n\n(.+(\n.+)*)", text, re.MULTILINE)


def replace_blocks(text: str, blocks: dict[str, str]) -> str:
    for heading, block in blocks.items():
        found = find_block(text, heading)
        if not found or found[1].startswith("|") != block.startswith("|"):
            sys.exit(f'error: the heading "{heading}" or its first block is missing; restore it, and run this again')
        text = text[: found.start(1)] + block + text[found.end(1) :]
    return text


def schedules(load: Result) -> str:
    count = load["schedules"]
    return f"{count / 1e6:g} million" if count >= 1e6 else f"{count:,}"


def rates(results: Results, system: str, phase: str) -> list[float]:
    return [result[phase] for result in results[f"clients.{system.lower()}"]]


def libraries(results: Results, title: str = "Jobs per second", suffix: str = "") -> str:
    rows = []
    for language, system, peer in LIBRARIES:
        for phase in ("submit", "run"):
            ours, theirs = rates(results, system, phase + suffix), rates(results, peer, phase + suffix)
            rows.append(
                [f"{language}, {phase}", f"{median(ours):,.0f}", f"{peer} {median(theirs):,.0f}", ratio(ours, theirs)]
            )
    return table([title, "Punctual", "Peer", "Ratio (range)"], rows)


def libraries_cpu(results: Results) -> str:
    return libraries(results, "Server CPU per job (µs)", "_cpu_us")


def delay(results: Results) -> str:
    rows = []
    for at in ("p50", "p95"):
        ours, theirs = ([result[at] for result in results[f"delay.{system}"]] for system in ("punctual-app", "bullmq"))
        rows.append([at, f"{median(ours):.1f} ms", f"{median(theirs):.1f} ms", ratio(ours, theirs)])
    return table(["From submission to the handler's start", "Punctual", "BullMQ", "Ratio (range)"], rows)


def low_rates(results: Results) -> str:
    cases = {(result["rate"], result["system"]): result for result in results["low-rates"]}
    rows = []
    for rate in sorted({rate for rate, _ in cases}):
        sides = [cases[rate, system] for system in ("punctual-app", "bullmq")]
        cpu, disk = [f"{side['cpu_percent']:.2f}" for side in sides], [f"{side['mib_per_hour']:,.0f}" for side in sides]
        rows.append([str(rate), *cpu, *disk])
    return table(
        ["Jobs per second", "CPU (% of a core)", "Redis's CPU", "Disk writes (MiB per hour)", "Redis's writes"], rows
    )


def lateness(burst: Result) -> list[str]:
    return [duration(burst["burst_lateness_ms"][at]) for at in ("p50", "p95", "p99")]


def hour(results: Results) -> str:
    rows = []
    for group, note in [("mission", ""), ("slow", ", 1 ms added to each read"), ("cluster", ", three nodes, leader killed")]:
        load, runs, *_ = results[group]
        disk, wrong = f"{runs['disk_reads']:,} ({runs['disk_read_mib'] / 1024:.1f} GiB)", runs["lost"] + runs["repeated"]
        title = f"{runs['items']:,} of {schedules(load)}{note}"
        rows.append([title, *lateness(runs), disk, f"{runs['peak_mib']} MiB", str(wrong)])
    return table(["Runs with 60 s of jitter", "p50", "p95", "p99", "Disk reads", "Peak memory", "Lost or repeated"], rows)


def bursts(results: Results) -> str:
    rows = []
    for (load, _, *measured), note in [(results["mission"], ""), (results["cluster"], ", three nodes, leader killed")]:
        for burst in measured:
            title, others = f"{burst['items']:,} of {schedules(load)}{note}", duration(burst["steady_lateness_ms"]["p95"])
            rows.append([title, *lateness(burst), others, str(burst["lost"] + burst["repeated"])])
    return table(["Schedules due at once", "p50", "p95", "p99", "Other tenants' p95", "Lost or repeated"], rows)


def baseline(results: Results) -> str:
    sides = [results["baseline.ours"], results["baseline.theirs"]]
    cpu = [[runs["server_cpu_us_per_item"] for runs in side[1::3]] for side in sides]
    late = [[burst["burst_lateness_ms"]["p95"] for burst in side[2::3]] for side in sides]
    load, _, burst, *_ = sides[0]
    rows = [
        ["Server CPU for a run with jitter", *(f"{median(side):.0f} µs" for side in cpu), ratio(*cpu)],
        [f"p95 of {burst['items']:,} due at once", *(duration(median(side)) for side in late), ratio(*late)],
    ]
    name = results["baseline.name"][0]["name"]
    return table([f"Among {schedules(load)} schedules", "This build", name, "Ratio (range)"], rows)


def resources(results: Results) -> str:
    load, measured = results["load"][0], results["mission"][1:]
    largest, peak = measured[-1], max(burst["peak_mib"] for burst in measured)
    middle, end = (duration(load["start_ms"][at]) for at in ("middle", "end"))
    cpu = f"{largest['server_cpu_us_per_item']:.0f} µs (Raft thread: {largest['raft_thread_us_per_item']:.0f} µs)"
    cluster = results["cluster"][0]
    rows = [
        ["Disk", f"{load['disk_kib'] / 2**20:.1f} GiB"],
        ["Peak memory", f"{load['peak_mib']} MiB while loading; {peak} MiB in bursts"],
        ["Memory at rest, after a restart", f"{load['rest_mib']} MiB"],
        ["Start after `kill -9`", f"{middle} halfway through the load; {end} at its end"],
        [f"Slowest start of three nodes together ({schedules(cluster)})", duration(max(cluster["start_ms"].values()))],
        ["Server CPU per job during the largest burst", cpu],
    ]
    return table([f"One node, {schedules(load)} schedules", "Result"], rows)


def failover(results: Results) -> str:
    rows = [
        [event, *(duration(result["first_grant_ms"][at]) for at in ("p50", "max"))]
        for event, result in zip(["Dead process", "Dead machine"], results["failover"], strict=True)
    ]
    return table(["Leader's failure", "Median", "Longest"], rows)


def rows_of(text: str) -> list[list[str]]:
    """The header and the body of the Markdown table in `text`."""
    return [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| ")]


def matrix(results: Results) -> str:
    """Merges the rows of the chaos matrix that differ only in the number of nodes."""
    header, *body = rows_of(results["faults"][0]["output"])
    times, rows = range(header.index("Nodes") + 1, header.index("Verdict")), []
    for case, group in itertools.groupby(body, lambda row: row[:2]):
        sizes = list(group)
        rows.append(case + [" / ".join(row[at].removesuffix(" s") for row in sizes) for at in times])
    return table(header[:2] + [header[at] for at in times], rows)


def worst_cases(whole: str) -> str:
    """Summarises the failover matrix: the longest times for each group of faults, and the total of affected jobs."""
    header, *body = rows_of(whole)
    titles = {f"`{fault}`": title for title, group in FAULT_GROUPS.items() for fault in group}
    groups: dict[str, list[list[str]]] = {}
    for fault, _role, *measured in body:
        groups.setdefault(titles.get(fault, fault), []).append(measured)
    rows = []
    for title, cases in groups.items():
        *times, jobs = (re.findall(r"[\d.]+", " ".join(column)) for column in zip(*cases, strict=True))
        longest = [f"{max(column, key=float)} s" if column else "\N{EN DASH}" for column in times]
        rows.append([title, *longest, str(sum(map(int, jobs)))])
    return table(["Fault", *header[2:]], rows)


def faults(results: Results) -> str:
    return worst_cases(matrix(results))


def steady(results: Results) -> str:
    rows = [
        [f"{int(result['workload'].split()[1]):,}", *(duration(result["lateness_ms"][at]) for at in ("p50", "p99"))]
        for result in reversed(results["steady"])
    ]
    return table(["Schedules firing every second", "p50 lateness", "p99"], rows)


def cost(results: Results) -> str:
    return server_cost.summary({name: results[f"cost.{name}"] for name in server_cost.WORKLOADS})


class Table(NamedTuple):
    heading: str
    #: The measurements that it needs.
    groups: list[str]
    render: Callable[[Results], str]


TABLES = {
    "hour": Table("The top of the hour", ["mission", "slow", "cluster"], hour),
    "bursts": Table("Bursts", ["mission", "cluster"], bursts),
    "memory": Table("Memory, disk and restarts", ["load", "mission", "cluster"], resources),
    "steady": Table("Steady load", ["steady"], steady),
    "failover": Table("Leader election", ["failover"], failover),
    "faults": Table("Failover as clients measure it", ["faults"], faults),
    "clients": Table("Client libraries", ["clients"], libraries),
    "client-cpu": Table("CPU time through the libraries", ["clients"], libraries_cpu),
    "cost": Table("CPU time per job", ["cost"], cost),
    "delay": Table("The delay of a lone job", ["delay"], delay),
    "low-rates": Table("Low rates", ["low-rates"], low_rates),
}


def cells(page: str, heading: str) -> list[list[str]]:
    """The body of the table below a heading."""
    found = find_block(page, heading) or sys.exit(f'error: the heading "{heading}" is missing; restore it')
    return rows_of(found[1])[1:]


def describe_setup(builds: dict[str, Result]) -> str:
    """States the machine and the build once. It names only the tables that were measured in another way."""
    sentences = []
    for template, field in [
        ("The figures were measured with {build}, on {machine}.", "build"),
        ("The due schedules had {days}-day histories.", "days"),
    ]:
        headings: dict[str, list[str]] = {}
        for name, one in TABLES.items():
            if field in builds.get(name, {}):
                headings.setdefault(template.format(**builds[name]), []).append(f'"{one.heading}"')
        usual, *others = headings
        sentences.append(usual)
        for other in others:
            sentences.append(f"Under {' and '.join(headings[other])}, {other[0].lower()}{other[1:]}")
    return textwrap.fill(" ".join(sentences), 120)


def headline(page: str, whole_matrix: str, machine: str) -> str:
    """The README's figures. They come from the page, whose tables may be from different runs."""
    jittered = cells(page, TABLES["hour"].heading)[0]
    cores = machine.split()[0]
    dead = [row for row in cells(whole_matrix, MATRIX_HEADING) if row[0] in ("`silent`", "`frozen`")]
    waits = [float(wait) for row in dead for wait in row[2].split(" / ")]
    return (
        f"On {cores} cores, with {jittered[0]} schedules due on the hour and 60 seconds of jitter, 95% of the runs start"
        f" within {jittered[2]} of their jittered times. When a machine of a cluster dies,"
        f" clients with a list of servers wait {min(waits)} to {max(waits)} s."
        f" [Performance]({PAGE}) has the method, bursts, load balancers and comparisons."
    )


def write(root: Path, results: Results, names: list[str], build: Result) -> None:
    """Replaces the named tables, and leaves the others as they are. `build` has the build, commit and machine."""
    files = {name: (root / name).read_text() for name in FILES}
    blocks, builds = {}, json.loads(files[BUILDS])
    for name in names:
        heading, groups, render = TABLES[name]
        blocks[heading] = render(results)
        builds[name] = build | ({"days": results["mission"][0]["aged_days"]} if "mission" in groups else {})
    if "faults" in names:
        files[MATRIX] = replace_blocks(files[MATRIX], {MATRIX_HEADING: matrix(results)})
    files[BUILDS] = json.dumps(builds, indent=2) + "\n"
    files[PAGE] = replace_blocks(files[PAGE], {**blocks, SETUP_HEADING: describe_setup(builds)})
    figures = headline(files[PAGE], files[MATRIX], builds["hour"]["machine"])
    files[README] = replace_blocks(files[README], {"Performance": textwrap.fill(figures, 120)})
    if "bursts" in names:
        files[CHART] = chart(results["mission"][2:])
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
