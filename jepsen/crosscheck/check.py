"""Compares the chaos tool's verdicts on linearizability with those of Porcupine.

It reads the export for Knossos, and shares no code with the tool. It checks each run as it was recorded, and then with
planted faults.
"""

from __future__ import annotations

import argparse
import json
import random
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import edn_format

#: A line of history.jsonl.
Line = dict[str, Any]


class Checkers(NamedTuple):
    """The paths of the two programs."""

    chaos: str
    porcupine: str


class Operation(NamedTuple):
    """A read, a write or a compare-and-set. Its start and end are positions in the history."""

    start: int
    #: None if the outcome is unknown.
    end: int | None
    f: str
    value: Any


def operations(path: Path) -> list[Operation]:
    """Pairs the invocations and completions of an EDN history by Jepsen's rules, and leaves out failed operations."""
    found = []
    running: dict[int, int] = {}
    crashed: set[int] = set()
    for position, fields in enumerate(edn_format.loads(path.read_text())):
        event = {key.name: value for key, value in fields.items()}
        process, kind = event["process"], event["type"].name
        if event["index"] != position or process in crashed or (kind == "invoke") == (process in running):
            sys.exit(f"error: {path}: event {position} breaks the format of Jepsen's histories")
        if kind == "invoke":
            running[process] = position
            continue
        start = running.pop(process)
        if kind == "info":
            crashed.add(process)
        if kind != "fail":
            found.append(Operation(start, position if kind == "ok" else None, event["f"].name, event["value"]))
    return found


def is_linearizable(porcupine: str, history: list[Operation]) -> bool:
    # `default=list` converts the parsed EDN vectors, which are not Python lists.
    text = json.dumps(history, default=list)
    verdict = subprocess.run([porcupine], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    if verdict == "Unknown":
        sys.exit("error: Porcupine gave up; record a shorter run")
    return verdict == "Ok"


def completed(lines: list[Line], *names: str) -> list[Line]:
    return [line for line in lines if line["type"] == "ok" and line["f"] in names and line["answer"]]


def misread(offset: int) -> Callable[[list[Line], random.Random], None]:
    """A fault in which a read returns the value that was written `offset` writes after the right one."""

    def plant(lines: list[Line], dice: random.Random) -> None:
        values = [line["value"]["new"] for line in completed(lines, "write", "cas")]
        answer = dice.choice([line["answer"] for line in completed(lines, "read") if line["answer"]["payload"] in values])
        answer["payload"] = values[max(0, min(values.index(answer["payload"]) + offset, len(values) - 1))]

    return plant


def lose_register(lines: list[Line], dice: random.Random) -> None:
    dice.choice(completed(lines, "read"))["answer"] = None


def apply_rejected_write(lines: list[Line], dice: random.Random) -> None:
    dice.choice(completed(lines, "write", "cas"))["type"] = "fail"


def accept_lost_cas(lines: list[Line], dice: random.Random) -> None:
    dice.choice([line for line in lines if line["f"] == "cas" and line.get("error", "").startswith("412")])["type"] = "ok"


FAULTS = {
    "a stale read": misread(-1),
    "a read from the future": misread(1),
    "a register that is lost": lose_register,
    "a rejected write that takes effect": apply_rejected_write,
    "a compare-and-set that wins after another write": accept_lost_cas,
}


def compare(checkers: Checkers, run: Path, lines: list[Line]) -> bool:
    """Checks a history with both checkers, and returns their common verdict. Exits if they differ."""
    (run / "history.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    shutil.rmtree(run / "edn", ignore_errors=True)
    report = subprocess.run([checkers.chaos, "check", str(run)], capture_output=True, text=True, check=False)
    ours = re.search(r"^(valid|invalid) +K1 ", report.stdout, re.MULTILINE)
    if not ours:
        sys.exit(f"error: the chaos tool has no verdict on linearizability for {run}:\n{report.stdout}{report.stderr}")
    theirs = all(is_linearizable(checkers.porcupine, operations(path)) for path in run.glob("edn/knossos-*.edn"))
    if theirs != (ours[1] == "valid"):
        sys.exit(f"error: the chaos tool finds {run} {ours[1]}, and Porcupine disagrees")
    return theirs


def check(checkers: Checkers, recorded: Path, tries: int, dice: random.Random) -> None:
    # The copy is kept after a failure, because it has the history that shows the disagreement.
    run = Path(tempfile.mkdtemp(prefix="crosscheck-"))
    (run / "truth").mkdir()
    texts = (recorded / "history.jsonl").read_text().splitlines()
    lines = [json.loads(text) for text in texts]
    if not compare(checkers, run, lines):
        sys.exit(f"error: both checkers find that {recorded} is not linearizable")
    counts = [len(operations(run / "edn" / name)) for name in ("history.edn", "elle.edn")]
    print(f"{recorded}: both accept {counts[1]} operations on registers, out of {counts[0]}")

    # Registers are independent, so a fault is planted in the history of one of them.
    keys = sorted({line["value"]["key"] for line in lines if line["f"] == "cas" and line.get("error", "").startswith("412")})
    for name, plant in FAULTS.items():
        rejected = 0
        for _ in range(tries):
            key = dice.choice(keys)
            one = [json.loads(text) for text, line in zip(texts, lines, strict=True) if belongs(line, key)]
            plant(one, dice)
            rejected += not compare(checkers, run, one)
        # A planted fault can be legal, for example a stale read that overlaps the newer write.
        print(f"  {name}: both reject {rejected} histories, and both accept {tries - rejected}")
        if not rejected:
            sys.exit(f"error: no history with {name} was rejected; raise --tries")
    shutil.rmtree(run)


def belongs(line: Line, key: int) -> bool:
    return bool(line["f"] == "setting" or (line["f"] in ("read", "write", "cas") and line["value"]["key"] == key))


def main() -> None:
    parser = argparse.ArgumentParser("scripts/checks/crosscheck", description=__doc__)
    parser.add_argument("runs", nargs="+", type=Path, metavar="DIR", help="a run with the workload register")
    parser.add_argument("--chaos", required=True, help="the chaos tool's binary")
    parser.add_argument("--porcupine", required=True, help="the binary of the folder porcupine")
    parser.add_argument("--tries", type=int, default=10, help="histories for each kind of planted fault (default: 10)")
    parser.add_argument("--seed", type=int, default=1, help="decides where the faults are planted (default: 1)")
    options = parser.parse_args()
    for run in options.runs:
        if not any(run.glob("edn/knossos-*.edn")):
            parser.error(f"{run} has no history of registers; record one with scripts/chaos --workload register --out DIR")
        check(Checkers(options.chaos, options.porcupine), run, options.tries, random.Random(options.seed))


if __name__ == "__main__":
    main()
