"""Sends one table of values through the producers and workers of each release and of this checkout, in every pairing.

Usage: test_releases.py [--show] VERSION=COMMAND... One VERSION is `current`. PUNCTUAL_BIN is the server.
`--show` prints every outcome.

COMMAND runs a language's driver with that version of the library. The driver holds the table, with a task for each row. It
carries out the JSON command in PUNCTUAL_COMMAND, and prints one JSON object a line:

- `rows` prints each `row` with its `kind`, and optionally `marks`, `expect`, and the unique `keys` that its value gets.
- `enqueue` enqueues each row into each of `queues`, and prints `row`, `queue`, and `id` or `error`.
- `work` runs a worker for `queue`.
- `read` takes an array of `row` and `id` on standard input, and prints `id`, and `value` or `error`.

The task of an `argument` row returns text that describes what it received. So does that of a `versions` row, whose worker
has another version of the task than its producer. The task of a `result` row returns the value, and `read` describes it.

Today's outcome may differ from a release's only if `marks` has that release, with "corrected: REASON", or with "conflict"
where 0.2.0 and 0.3.0 differ in a type that no annotation decides. If it differs from all releases, `expect` states it.
`plain` states what 0.2.0 reads of a result that no release could store.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

import test_rules

CURRENT, ERROR, WAITS = "current", "error", "waits"
# By producer and worker.
Outcomes = dict[tuple[str, str], str]
direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def variables(**command: Any) -> dict[str, str]:
    return test_rules.environment(PUNCTUAL_COMMAND=json.dumps(command), PUNCTUAL_SERVER=test_rules.server)


def ask(driver: list[str], given: Any = None, **command: Any) -> list[Any]:
    output = subprocess.check_output(
        driver, env=variables(**command), input=json.dumps(given).encode(), timeout=3 * test_rules.PATIENCE
    )
    return [json.loads(line) for line in output.splitlines() if line.startswith(b"{")]


def listed(path: str) -> Iterator[Any]:
    cursor = ""
    while True:
        with direct.open(f"{test_rules.server}/v1/{path}{cursor}", timeout=test_rules.PATIENCE) as response:
            page = json.load(response)
        yield from page["items"]
        if not page.get("next_cursor"):
            return
        cursor = f"&cursor={quote(page['next_cursor'])}"


def work(driver: list[str], queue: str) -> dict[str, Any]:
    """Runs a worker until the server has nothing more for it. Returns the queue's jobs by id."""
    end, before = time.monotonic() + 3 * test_rules.PATIENCE, None
    with tempfile.TemporaryFile("w+") as log:
        worker = subprocess.Popen(driver, env=variables(do="work", queue=queue), stdout=log, stderr=log)
        try:
            while worker.poll() is None and time.monotonic() < end:
                time.sleep(0.3)
                seen = [one for one in listed("workers?page_size=100") if queue in one["queues"]]
                if not any(one["polling"] and not one["leased"] for one in seen):
                    before = None
                    continue
                jobs = list(listed(f"tenants/default/executions?queue={queue}&view=full&page_size=1000"))
                left = [job for job in jobs if not job["finished_at"]]
                is_held_back = all(not job["attempts"] and (job["requires"] or job.get("payload_types")) for job in left)
                if is_held_back and before == len(left):
                    return {job["execution_id"]: job for job in jobs}
                before = len(left)
        finally:
            worker.kill()
            worker.wait()
        log.seek(0)
        sys.exit(f"the worker of {queue} did not finish its jobs:\n{log.read()[-5_000:]}")


def play(drivers: dict[str, list[str]], rows: dict[str, Any]) -> tuple[dict[str, Outcomes], dict[str, Outcomes]]:
    """Returns each row's outcomes, and the messages of its errors. A worker's queue is named after its version."""
    outcomes: dict[str, Outcomes] = {name: {} for name in rows}
    errors: dict[str, Outcomes] = {name: {} for name in rows}
    with ThreadPoolExecutor() as pool:
        sent = list(pool.map(lambda driver: ask(driver, do="enqueue", queues=list(drivers)), drivers.values()))
        jobs = {key: job for found in pool.map(work, drivers.values(), drivers) for key, job in found.items()}
    for (producer, driver), lines in zip(drivers.items(), sent):
        succeeded = [line for line in lines if "id" in line and jobs[line["id"]]["state"] == "succeeded"]
        results = [{"row": line["row"], "id": line["id"]} for line in succeeded if rows[line["row"]]["kind"] == "result"]
        read = {line["id"]: line for line in ask(driver, results, do="read")}
        assert len(read) == len(results) and len(lines) == len(rows) * len(drivers), f"{producer} left rows out"
        for line in lines:
            seen = line if "error" in line else read.get(line["id"]) or ending(jobs[line["id"]])
            outcomes[line["row"]][producer, line["queue"]] = seen.get("value", ERROR)
            errors[line["row"]][producer, line["queue"]] = " ".join(str(seen.get("error", "")).split())[:200]
    return outcomes, errors


def ending(job: Any) -> dict[str, Any]:
    if job["state"] == "succeeded":
        return {"value": job["result"]}
    return {"error": (job["attempts"][-1]["error"] or {}).get("message")} if job["finished_at"] else {"value": WAITS}


def faults(row: Any, seen: Outcomes, releases: list[str]) -> Iterator[str]:
    today, marks = seen[CURRENT, CURRENT], row.get("marks") or {}
    if today == WAITS:
        yield "today's worker does not run today's job"
    if (row.get("expect") or all(release in marks for release in releases)) and row.get("expect") != today:
        yield f"expected {row.get('expect')}"
    for release in releases:
        then, mark = seen[release, release], marks.get(release, "")
        is_conflict = (
            (release, mark) == ("0.2.0", "conflict")
            and ERROR not in (then, today)
            and seen["0.3.0", "0.3.0"] in (today, ERROR)
        )
        if mark and not (is_conflict or mark.startswith("corrected: ")):
            yield f"the mark {mark!r} does not apply to {release}"
        if bool(mark) != (today != then):
            yield f"marked, but the same as in {release}" if mark else f"differs from {release}"
        plain = row.get("plain") if (release, row["kind"]) == ("0.2.0", "result") else None
        if seen[release, CURRENT] not in [then, today, plain, *delivered(seen[release, other] for other in releases)]:
            yield f"today's worker fails or misreads a job of {release}"
        allowed = [today, WAITS, *([then] if is_conflict else [])]
        # A producer cannot know the worker's version of a task, nor what the task will return.
        if row["kind"] != "argument":
            allowed += [seen[other, release] for other in releases]
        if seen[CURRENT, release] not in allowed:
            yield f"a worker of {release} fails or misreads today's job"


def delivered(outcomes: Iterator[str]) -> list[str]:
    return [one for one in outcomes if one not in (ERROR, WAITS)]


def main(words: list[str]) -> None:
    drivers = {word.partition("=")[0]: shlex.split(word.partition("=")[2]) for word in words if word != "--show"}
    if CURRENT not in drivers or not all(drivers.values()):
        sys.exit(__doc__)
    try:
        test_rules.setUpModule()
        tables = {version: {row["row"]: row for row in ask(driver, do="rows")} for version, driver in drivers.items()}
        rows = tables[CURRENT]
        outcomes, errors = play(drivers, rows)
    finally:
        unittest.case.doModuleCleanups()
    failed = 0
    for name, row in rows.items():
        found = list(faults(row, outcomes[name], [version for version in drivers if version != CURRENT]))
        keys = {version: table[name]["keys"] for version, table in tables.items() if table[name].get("keys")}
        found += [f"has another unique key in {version}" for version, own in keys.items() if own != keys.get(CURRENT, own)]
        failed += bool(found)
        if found or "--show" in words:
            print(f"{name}: {'; '.join(found) or 'ok'}")
            for pair, outcome in sorted(outcomes[name].items()):
                print(f"    {pair[0]:>7} -> {pair[1]:<7} {outcome} {errors[name][pair]}")
    print(f"{len(rows) - failed} of {len(rows)} rows pass in all {len(drivers) ** 2} pairings")
    sys.exit(bool(failed or not rows))


if __name__ == "__main__":
    main(sys.argv[1:])
