"""Runs Celery's canvas, task and inspect integration tests, unchanged, on Redis and on Punctual at the same time.

Argument: Celery's source package.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from xml.etree import ElementTree

import brokers
import processes

CANVAS, TASKS, INSPECT = (f"t/integration/test_{name}.py" for name in ("canvas", "tasks", "inspect"))
# These run many tasks against a deadline, so they get the machine to themselves. They need an optimised server.
TIMED = "(large or fail_multiple_on_body_failure)"
# The other tests mostly wait, so these parts run side by side, each with its own servers.
PARTS = {
    "chords": [f"{CANVAS}::test_chord", "-k", f"not {TIMED}"],
    "canvas": [CANVAS, f"--deselect={CANVAS}::test_chord::", "-k", f"not {TIMED}"],
    "tasks": [TASKS, INSPECT],
}
# docs/guides/celery.md explains each.
DIFFERENCES = {f"{INSPECT}::test_Inspect::test_scheduled"}
REPORTS = Path(os.environ["CELERY_TOOLS"])
stopping = threading.Event()


def start(stack: contextlib.ExitStack, name: str, report: Path, selection: list[str]) -> subprocess.Popen[bytes]:
    source = stack.enter_context(tempfile.TemporaryDirectory())
    subprocess.run(["tar", "-xf", sys.argv[1], "--strip-components=1", "-C", source], check=True)
    broker = backend = stack.enter_context(brokers.running("redis"))
    if name == "punctual":
        broker = stack.enter_context(brokers.running(name))
    variables = {
        "TEST_BROKER": broker.url,
        "TEST_BACKEND": backend.url,
        "REDIS_HOST": "127.0.0.1",
        "REDIS_PORT": str(backend.port),
    }
    report.unlink(missing_ok=True)
    options = ["-p", "celery.contrib.pytest", "-v", "--tb=short", "--timeout=300", f"--junitxml={report}"]
    log = stack.enter_context(report.with_suffix(".log").open("w"))
    command = [sys.executable, "-m", "pytest", *selection, *options]
    return stack.enter_context(processes.started(command, {**brokers.ENVIRONMENT, **variables}, source, stdout=log.fileno()))


def run(name: str, part: str, selection: list[str]) -> dict[str, bool]:
    """Returns whether each test passed. If pytest ran a test again, its last result counts."""
    report = REPORTS / f"{name}-{part}.xml"
    with contextlib.ExitStack() as stack:
        tests = start(stack, name, report, selection)
        while tests.poll() is None and not stopping.wait(1):
            pass
        if tests.returncode not in (0, 1):
            raise RuntimeError(f"pytest did not finish; see {report.with_suffix('.log')}")
    results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        names = [*case.attrib["classname"].split("."), case.attrib["name"]]
        test = "::".join([f"{'/'.join(names[:3])}.py", *names[3:]])
        results[test] = {child.tag for child in case}.isdisjoint(("failure", "error", "skipped"))
    return results


def main() -> None:
    processes.exit_on_sigterm()
    processes.log(f"the tests write their logs to {REPORTS}")
    passed = {}
    with ThreadPoolExecutor(2 * len(PARTS)) as pool, contextlib.ExitStack() as stack:
        stack.callback(stopping.set)
        runs = {name: [pool.submit(run, name, *part) for part in PARTS.items()] for name in ("redis", "punctual")}
        wait([*runs["redis"], *runs["punctual"]])
        for name, parts in runs.items():
            parts.append(pool.submit(run, name, "timed", [CANVAS, "-k", TIMED]))
            results = {test: has_passed for part in parts for test, has_passed in part.result().items()}
            passed[name] = {test for test in results if results[test]}
            processes.log(f"{name}: {len(passed[name])} of {len(results)} tests passed")
    if len(passed["redis"]) < 300:
        sys.exit("too few tests passed on Redis for a comparison")
    missing = passed["redis"] - passed["punctual"]
    processes.log(f"known differences: {sorted(missing & DIFFERENCES)}")
    if missing - DIFFERENCES:
        sys.exit(f"these tests passed only on Redis: {sorted(missing - DIFFERENCES)}")


if __name__ == "__main__":
    main()
