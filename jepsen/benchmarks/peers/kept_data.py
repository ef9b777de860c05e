"""Loads the schedules of the top-of-hour benchmark once, and measures on copies, so that each run finds the same rows."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from processes import Result, bench, log

JITTERED = 210_000


def workload(schedules: int, bursts: list[int], age_days: int, *, smoke: bool) -> str:
    """The load generator's arguments. Its results are the load, the runs with jitter, and then each burst."""
    sizes = f"{schedules} --jittered {JITTERED}"
    if smoke:
        sizes, bursts = "50000 --jittered 2000 --quick", [size // 10 for size in bursts]
    return f"--only top-of-hour --report-only --resting {sizes} --burst {','.join(map(str, bursts))} --age-days {age_days}"


def copy_or_link(source: str, target: str) -> None:
    # RocksDB never changes a table file.
    if source.endswith(".sst"):
        os.link(source, target)
    else:
        shutil.copy2(source, target)


def measure_copy(arguments: str, binary: str, loaded: Path, loader: str) -> list[Result]:
    """Measures the server `binary` on a copy of `loaded`. The server `loader` first completes that data if necessary."""
    if not (loaded / "complete").exists():
        log(f"loading {loaded}, which later runs reuse")
        log(str(bench(f"{arguments} --rounds 0", loader, loaded)))
        (loaded / "complete").touch()
    with tempfile.TemporaryDirectory(dir=loaded.parent) as copy:
        shutil.copytree(loaded, copy, copy_function=copy_or_link, dirs_exist_ok=True)
        return bench(arguments, binary, Path(copy))
