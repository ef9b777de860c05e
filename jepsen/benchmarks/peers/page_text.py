"""Writes measurements into the performance page and the README. Each replaces the first block below its heading."""

from __future__ import annotations

import re
import sys
import textwrap
from pathlib import Path
from statistics import median

import server_cost
from processes import Result
from tables import chart, duration, ratio, table

PAGE = "docs/reference/performance.md"
CHART = "docs/pictures/bursts.svg"
README = "README.md"
LIBRARIES = [("TypeScript", "punctual-app", "BullMQ"), ("Python", "punctual-sync", "arq")]
SYSTEMS = [system for _, ours, peer in LIBRARIES for system in (ours, peer.lower())]

#: By measurement, the results of its rounds or the lines of its workload.
Results = dict[str, list[Result]]


def replace_blocks(text: str, blocks: dict[str, str]) -> str:
    for heading, block in blocks.items():
        found = re.search(rf"^#+ {re.escape(heading)}\n\n(.+(\n.+)*)", text, re.MULTILINE)
        if not found or found[1].startswith("|") != block.startswith("|"):
            sys.exit(f'error: the heading "{heading}" or its first block is missing; restore it, and run this again')
        text = text[: found.start(1)] + block + text[found.end(1) :]
    return text


def schedules(load: Result) -> str:
    count = load["schedules"]
    return f"{count / 1e6:g} million" if count >= 1e6 else f"{count:,}"


def rates(results: Results, system: str, phase: str) -> list[float]:
    return [result[phase] for result in results[f"clients.{system.lower()}"]]


def libraries(results: Results) -> str:
    rows = []
    for language, system, peer in LIBRARIES:
        for phase in ("submit", "run"):
            ours, theirs = rates(results, system, phase), rates(results, peer, phase)
            rows.append(
                [f"{language}, {phase}", f"{median(ours):,.0f}", f"{peer} {median(theirs):,.0f}", ratio(ours, theirs)]
            )
    return table(["Jobs per second", "Punctual", "Peer", "Ratio (range)"], rows)


def bursts(results: Results) -> str:
    rows = []
    for (load, *measured), note in [(results["mission"], ""), (results["cluster"], ", three nodes, leader killed")]:
        for burst in measured:
            late = [*(burst["burst_lateness_ms"][at] for at in ("p50", "p95", "p99")), burst["steady_lateness_ms"]["p95"]]
            title = f"{burst['items']:,} of {schedules(load)}{note}"
            rows.append([title, *map(duration, late), str(burst["lost"] + burst["repeated"])])
    return table(["Schedules due at once", "p50", "p95", "p99", "Other tenants' p95", "Lost or repeated"], rows)


def resources(results: Results) -> str:
    load, *measured = results["mission"]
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


def steady(results: Results) -> str:
    rows = [
        [f"{int(result['workload'].split()[1]):,}", *(duration(result["lateness_ms"][at]) for at in ("p50", "p99"))]
        for result in reversed(results["steady"])
    ]
    return table(["Schedules firing every second", "p50 lateness", "p99"], rows)


def headline(results: Results, machine: str) -> str:
    load, _, usual, *_, largest = results["mission"]
    peak = max(result["peak_mib"] for result in results["mission"])
    process, host = (duration(result["first_grant_ms"]["p50"]) for result in results["failover"])
    return (
        f"On {machine.split()[0]} cores, a release binary holds {schedules(load)} schedules in {load['rest_mib']} MiB at"
        f" rest and {peak} MiB at peak, excluding the file cache. With {usual['items']:,} due at once, 95% start within"
        f" {duration(usual['burst_lateness_ms']['p95'])}; with {largest['items']:,}, within"
        f" {duration(largest['burst_lateness_ms']['p95'])}. Median failover takes {process} for a dead process, and {host}"
        f" for a dead machine. [Performance]({PAGE}) has comparisons with other queues."
    )


def write(root: Path, results: Results, commit: str, machine: str) -> None:
    blocks = {
        "Performance": textwrap.fill(f"Measured with commit `{commit}`, on {machine}.", 120),
        "Bursts": bursts(results),
        "Memory, disk and restarts": resources(results),
        "Steady load": steady(results),
        "Failover": failover(results),
        "Client libraries": libraries(results),
        "CPU time per job": server_cost.summary({name: results[f"cost.{name}"] for name in server_cost.WORKLOADS}),
    }
    files = {
        PAGE: replace_blocks((root / PAGE).read_text(), blocks),
        README: replace_blocks((root / README).read_text(), {"Performance": textwrap.fill(headline(results, machine), 120)}),
        CHART: chart(results["mission"][1:]),
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
