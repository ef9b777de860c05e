"""Measures a node's resources, and checks that they grow only with the things that the manual promises to keep."""

import json
import tempfile
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from company import Company
from files import stored_rows
from nodes import Node, wait_for

# The parts of the memory budget that hold lasting things, as opposed to caches and requests in progress.
LASTING_PARTS = ("definitions", "queues", "leases")
CACHES = ("store", "raft")
REPEATS = 7
# A test build's allocators keep each thread's freed memory, which would hide a leak or look like one.
PROMPT_FREES = {"MIMALLOC_PURGE_DELAY": "0", "MALLOC_ARENA_MAX": "1", "MALLOC_MMAP_THRESHOLD_": "65536"}


@dataclass
class Allowance:
    """By how much a measurement may grow."""

    # The growth allowed for daily variation, as a share of the earlier value.
    noise: float
    # The most that each kept thing may cost.
    costs: dict[str, float]


ALLOWANCES = {
    "checked rows": Allowance(0.03, {"plan": 1, "definition": 1}),
    "stored rows": Allowance(0.25, {"problem": 2, "queue": 4, "plan": 4, "definition": 2, "key": 1, "tenant": 4}),
    "counted KiB": Allowance(0.10, {"queue": 4, "key": 1, "tenant": 4}),
    "process MiB": Allowance(0.25, {"problem": 0.008, "queue": 0.02}),
    "series": Allowance(0.01, {"queue": 60, "tenant": 20}),
}
# The CPU time that `status` takes for each problem may vary by this factor.
STATUS_NOISE = 2.0


@dataclass
class Sample:
    day: int
    kept: Counter[str]
    values: dict[str, float]
    status_ms: float

    def __str__(self) -> str:
        values = ", ".join(f"{name} {value:.0f}" for name, value in self.values.items())
        return f"day {self.day}: problems {self.kept['problem']}, {values}, status {self.status_ms:.1f} ms"


def metrics(node: Node) -> dict[str, float]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{node.address}/metrics", timeout=120) as response:
        lines = response.read().decode().splitlines()
    samples = (line.rsplit(" ", 1) for line in lines if line and not line.startswith("#"))
    return {name: float(value) for name, value in samples}


def cpu_ns(node: Node) -> dict[str, int]:
    """The CPU time of each thread. Unlike the process's total, it is exact."""
    threads = {}
    for folder in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(OSError):  # the thread has just ended
            threads[folder.name] = int((folder / "schedstat").read_text().split()[0])
    return threads


def status_ms(node: Node) -> float:
    """The server's CPU time for `punctual status`."""
    before = cpu_ns(node)
    node.cli("status")
    return sum(time - before.get(thread, 0) for thread, time in cpu_ns(node).items()) / 1e6


def rows(node: Node) -> dict[str, float]:
    """`backup verify` counts the rows of most kinds exactly. The files have every row, and some that were deleted."""
    with tempfile.TemporaryDirectory() as folder:
        node.cli("backup", "create", folder)
        (backup,) = Path(folder).iterdir()
        checked = json.loads(node.cli("backup", "verify", backup, "--output", "json"))["checked"]
        return {"checked rows": sum(checked.values()), "stored rows": stored_rows(backup)}


def used_bytes(series: dict[str, float], parts: tuple[str, ...]) -> float:
    return sum(series[f'punctual_memory_used_bytes{{part="{part}"}}'] for part in parts)


def memory(node: Node) -> dict[str, float]:
    series = metrics(node)
    anonymous = int(Path(f"/proc/{node.process.pid}/status").read_text().split("\nRssAnon:")[1].split()[0]) * 1024
    return {
        "counted KiB": used_bytes(series, LASTING_PARTS) / 2**10,
        "process MiB": (anonymous - used_bytes(series, CACHES)) / 2**20,
    }


def measure(company: Company) -> Sample:
    node = company.node
    node.wait_for_erasure(company.now)
    wait_for("pruned history", lambda: metrics(node)["punctual_history_pruning_backlog_seconds"] == 0)
    values = {"series": float(len(metrics(node))), **rows(node)}
    # Background work only adds to time and memory, so take the least of each.
    times, sizes = zip(*((status_ms(node), memory(node)) for _ in range(REPEATS)), strict=True)
    values |= {name: min(it[name] for it in sizes) for name in sizes[0]}
    problems = node.request("GET", "/v1/problems?limit=1")
    kept = company.made + Counter(problem=len(problems["items"]) + problems["more"])
    return Sample(company.day, kept, values, min(times))


def excess(earlier: Sample, later: Sample) -> Iterator[str]:
    """Describes each measurement that has grown by more than the newly kept things explain."""
    added = later.kept - earlier.kept
    for name, allowance in ALLOWANCES.items():
        before = earlier.values[name]
        allowed = before * (1 + allowance.noise) + sum(cost * added[thing] for thing, cost in allowance.costs.items())
        if later.values[name] > allowed:
            yield f"{name} grew from {before:.0f} on day {earlier.day} to {later.values[name]:.0f}, above {allowed:.0f}"


def slowdown(earlier: Sample, later: Sample) -> Iterator[str]:
    allowed = STATUS_NOISE * earlier.status_ms * max(1, later.kept["problem"] / earlier.kept["problem"])
    if later.status_ms > allowed:
        yield (
            f"`status` took {earlier.status_ms:.1f} ms on day {earlier.day}, and now {later.status_ms:.1f} ms, "
            f"above {allowed:.1f} ms"
        )
