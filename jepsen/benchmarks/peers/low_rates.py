"""Measures Punctual and BullMQ with few jobs: the server's CPU time and disk writes, and the delay of a lone job."""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import compare
from processes import DISK, Result, cpu_clock, output_of, started

SYSTEMS = [system for system in compare.SYSTEMS if system.name in ("punctual-app", "bullmq")]
#: Jobs per second. The rates in one group use so little CPU time that they can be measured together.
RATE_GROUPS = [(0, 1), (60,)]
#: The wait before measuring. It covers the disk writes of a server's start, and a node's first flush.
WARM_UP_SECONDS = 12
LONE_JOBS_PER_SECOND = 20


class Disk(NamedTuple):
    directory: Path
    device: str

    def written_mib(self) -> float:
        subprocess.run(["sync", "--file-system", self.directory], check=True)
        sectors = int(Path(f"/sys/block/{self.device}/stat").read_text().split()[6])
        return sectors * 512 / 2**20


@contextlib.contextmanager
def counted_disk() -> Iterator[Disk]:
    """An ext4 file system on its own loop device. Unlike a process's counters, the device's include the journal."""
    if os.geteuid() != 0:
        raise RuntimeError("counting disk writes needs root, because it mounts a loop device")
    with tempfile.TemporaryDirectory(dir=DISK) as home:
        image, directory = Path(home, "image"), Path(home, "disk")
        directory.mkdir()
        # The file is sparse. Lazy initialisation would write to the device during the measurement.
        eager = "-Elazy_itable_init=0,lazy_journal_init=0"
        subprocess.run(["mkfs.ext4", "-q", "-N10000", eager, image, "20G"], stdout=subprocess.DEVNULL, check=True)
        subprocess.run(["mount", "-o", "loop", image, directory], check=True)
        try:
            number = directory.stat().st_dev
            yield Disk(directory, Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve().name)
        finally:
            subprocess.run(["umount", "--lazy", directory], check=True)


def costs(rates: tuple[int, ...], installed: Path, seconds: int) -> list[Result]:
    """Runs each system at each rate, all at the same time, with one worker that waits for jobs."""
    with contextlib.ExitStack() as stack:
        cases = []
        for rate in rates:
            for system in SYSTEMS:
                disk = stack.enter_context(counted_disk())
                server = stack.enter_context(compare.serving(system, installed, str(disk.directory)))
                command = [*server.driver, "steady", str(WARM_UP_SECONDS + seconds + 60), str(rate)]
                driver = stack.enter_context(started(command, server.environment, "."))
                cases.append(({"system": system.name, "rate": rate}, server.pid, disk, driver))
        marks = []
        for duration in (WARM_UP_SECONDS, seconds):
            time.sleep(duration)
            marks.append([(cpu_clock(pid), disk.written_mib(), time.monotonic()) for _, pid, disk, _ in cases])
        if any(driver.poll() is not None for *_, driver in cases):
            raise RuntimeError("a driver has ended, or its jobs did not run")
    results = []
    for (case, *_), before, after in zip(cases, *marks, strict=True):
        cpu, mib, took = (end - start for start, end in zip(before, after, strict=True))
        results.append({**case, "cpu_percent": 100 * cpu / took, "mib_per_hour": 3_600 * mib / took})
    return results


def delay(system: compare.System, installed: Path, seconds: int) -> Result:
    """The time from the call that submits a job to the start of its handler. The first second is a warm-up."""
    with tempfile.TemporaryDirectory(dir=DISK) as directory, compare.serving(system, installed, directory) as server:
        output = output_of([*server.driver, "steady", str(1 + seconds), str(LONE_JOBS_PER_SECOND)], server.environment)
    delays = [float(line) for line in output.split()[LONE_JOBS_PER_SECOND:]]
    return {"p50": statistics.median(delays), "p95": statistics.quantiles(delays, n=20)[-1]}
