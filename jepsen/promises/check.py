"""Uses Punctual at random and checks its promises. `scripts/checks/promises` runs this; jepsen/README.md describes it."""

import argparse
import ast
import os
import secrets
import signal
import sys
import time
from contextlib import closing
from pathlib import Path

from history import Violation
from machine import search
from node import Node
from shrink import shrink
from trial import KINDS, Step, Trial

FIXED_SEEDS = [4]
EXAMPLES_PER_SEED = 20
# Random steps rarely keep up healthy use for long, and a few examples do not reach every kind of step.
SCRIPTS = [Path(__file__).with_name(name) for name in ("healthy.steps", "every-kind.steps")]
SCRIPTS += sorted(Path(__file__).with_name("regressions").glob("*.steps"))
# How often to look again before something counts as missing. Only a finding uses these rounds up.
PATIENCE = 30
# The same while shrinking, and for a promise that is already known to be broken.
HASTE = 1


class Checker:
    def __init__(self, node: Node, ignored: list[str]) -> None:
        self.node, self.ignored = node, ignored
        self.found: set[str] = set()
        self.kinds_run: set[str] = set()
        self.seed = self.examples = self.steps = 0

    def run(self, steps: list[Step], patience: int, drain: bool = True) -> Violation | None:
        trial = Trial(self.node, lambda _: patience)
        for step in steps:
            trial.take(step)
        self.kinds_run |= trial.kinds_run
        return trial.finish(drain)

    def search(self, seed: int) -> None:
        self.seed = seed
        search(seed, EXAMPLES_PER_SEED, lambda: Trial(self.node, self._patience), self._end)

    def _is_new(self, promise: str) -> bool:
        return promise not in self.found and not any(text in promise for text in self.ignored)

    def _patience(self, promise: str) -> int:
        return PATIENCE if self._is_new(promise) else HASTE

    def _end(self, trial: Trial) -> None:
        self.examples += 1
        self.steps += len(trial.steps)
        self.kinds_run |= trial.kinds_run
        needs_drain = trial.violation is None
        violation = trial.finish(drain=True)
        if violation and self._is_new(violation.promise):
            self._report(trial.steps, violation, needs_drain)

    def _report(self, steps: list[Step], violation: Violation, needs_drain: bool) -> None:
        def still_fails(candidate: list[Step]) -> bool:
            again = self.run(candidate, HASTE, needs_drain)
            return again is not None and again.promise == violation.promise

        self.found.add(violation.promise)
        print(f"\nBROKEN: promise {violation.promise}\nSeed {self.seed}, example {self.examples}, {len(steps)} steps.")
        started = time.monotonic()
        shrunk = shrink(steps, still_fails)
        again = self.run(shrunk, PATIENCE)
        print(f"{len(shrunk)} steps after {time.monotonic() - started:.0f} s. To repeat them, pass them to --replay:")
        print(*(f"    {step}" for step in shrunk), sep="\n")
        print(f"Result: {again.detail}" if again else f"They did not fail again. The first time: {violation.detail}")


def read_steps(path: Path) -> list[Step]:
    steps = []
    for line in filter(None, map(str.strip, path.read_text().splitlines())):
        call = ast.parse(line, mode="eval").body
        if not (isinstance(call, ast.Call) and isinstance(call.func, ast.Name)):
            sys.exit(f"{path}: expected a step such as wait(span='3h'), but found: {line}")
        steps.append(Step(call.func.id, {str(keyword.arg): ast.literal_eval(keyword.value) for keyword in call.keywords}))
    return steps


def interrupt(*_: object) -> None:
    # `timeout` sends its signal twice, and the second must not stop the clean-up.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/checks/promises", description="Without options, it runs fixed seeds.")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--minutes", type=float, help="try new seeds for this long")
    mode.add_argument("--seed", type=int, nargs="+", help="run these seeds")
    mode.add_argument("--replay", type=Path, metavar="FILE", help="run the steps of a finding, one on each line")
    parser.add_argument(
        "--ignore", action="append", default=[], metavar="TEXT", help="skip findings whose promise has this text"
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, interrupt)
    started = time.monotonic()
    with closing(Node(os.environ["PUNCTUAL_BIN"])) as node:
        checker = Checker(node, options.ignore)
        if options.replay:
            violation = checker.run(read_steps(options.replay), PATIENCE)
            print(f"BROKEN: promise {violation.promise}: {violation.detail}" if violation else "No promise was broken.")
            return int(violation is not None)
        for script in SCRIPTS:
            if violation := checker.run(read_steps(script), PATIENCE):
                print(f"BROKEN by {script.name}: promise {violation.promise}: {violation.detail}")
                return 1
        if options.minutes:
            while time.monotonic() - started < options.minutes * 60:
                checker.search(secrets.randbits(32))
        else:
            for seed in options.seed or FIXED_SEEDS:
                checker.search(seed)
    seconds = time.monotonic() - started
    print(f"{checker.examples} examples, {checker.steps} steps, {len(checker.found)} findings, {seconds:.0f} s")
    if missing := sorted(KINDS - checker.kinds_run):
        print(f"These kinds of step never ran: {', '.join(missing)}. Make every-kind.steps reach them.")
    return int(bool(checker.found or missing))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
