"""The Hypothesis state machine, which chooses the steps. Repeating a value in a list makes it more likely."""

import itertools
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from history import ENDED
from node import Json
from trial import Step, Trial
from user import HOSTS, LIMITS

RULES_PER_EXAMPLE = 14
# A schedule's parents have earlier names, so there are no cycles.
NAMES = "abcd"
Choices = dict[str, list[Any]]
# A step's options depend on the node's state, and Hypothesis's own draws must not. So it draws a seed for each rule.
NUMBERS = st.integers(0, 2**32)


def rarely(*values: Any, one_in: int = 4) -> list[Any]:
    """None stands for the default."""
    return [None] * (len(values) * (one_in - 1)) + list(values)


RULES = [*["daily", "hourly"] * 2, *["once"] * 3, "in_dst_gap", "in_dst_overlap", "every_6h"]
JOB: Choices = {"attempts": rarely(2), "key": rarely(True), "start_timeout": rarely("3h", one_in=6)}
POLICIES: Choices = {
    "overlap": rarely("skip", "buffer_one", "drop_newest", "drop_oldest", "cancel_running", "cancel_running", one_in=2),
    "misfire": rarely("skip", "fire_all", "fire_all"),
}
ON_HOSTS: Choices = {"max_parallel": rarely(1, 2, one_in=2), "max_failures": rarely(1)}
CHAINED: Choices = {
    "run_if": rarely("failed", "ended", one_in=3),
    "within": rarely("1h", one_in=5),
    "upstream": rarely(True, one_in=2),
}
SUBMISSION: Choices = {
    **JOB,
    "after": rarely(1, 1, 2, one_in=2),
    "run_if": rarely("failed", "ended", one_in=3),
    "keep": rarely(True),
    "unique": rarely("reject", "return_existing", "replace", "buffer_one", one_in=3),
    "delay": rarely("5m", one_in=8),
    "in_batch": [True, True, None],
}
SPANS = [None] * 8 + ["10s", "2m", "10m", "3h", "1d", "4d", "8d", "8d", "15d", "35d", "130d", "240d"]
DOES = ["succeed"] * 6 + ["fail", "fail", "hang", "hang", "vanish"]
CATCH_UP = [None, "latest", "latest", "all"]
MAYBE = [None, True]
POSITIONS = [None, None, 1, 2, 3]


class Promises(RuleBasedStateMachine):
    def __init__(self, label: str, trial: Trial, on_end: Callable[[Trial], None]) -> None:
        super().__init__()
        self.label, self.trial, self.on_end = label, trial, on_end
        self.habits: Json = {}
        self.dice = Random()

    def _draw(self, choices: Choices) -> Json:
        drawn = {name: self._usual(name, values) for name, values in choices.items()}
        return {name: value for name, value in drawn.items() if value is not None}

    def _usual(self, topic: str, values: list[Any]) -> Any:
        """Each example has habits: it often repeats its first choice. Faults need several related choices in a row."""
        habit = self.habits.setdefault(topic, self._one_of(values))
        return habit if habit in values and self.dice.random() < 0.5 else self._one_of(values)

    def _one_of(self, values: list[Any]) -> Any:
        return self.dice.choice(values)

    def _take(self, action: str, **choices: list[Any]) -> None:
        self.trial.take(Step(action, self._draw(choices)))

    def _names(self) -> list[str]:
        return sorted({*self.trial.user.history.schedules, *self.trial.user.managed}) or [NAMES[0]]

    def _kinds(self) -> list[str | None]:
        kinds = sorted({e["kind"] for e in self.trial.user.history.listed if e["state"] not in ENDED})
        return rarely(*kinds, one_in=2) or [None]

    def _parents(self, name: str) -> list[str | None]:
        earlier = [other for other in sorted(self.trial.user.history.schedules) if other < name]
        pairs = [first + second for first in earlier for second in earlier if first != second]
        return [*earlier, *pairs, *pairs] or [None]

    def _create(self, name: str) -> None:
        choices: Choices = {"name": [name], "managed": MAYBE, **JOB, **POLICIES}
        if self._usual("hosts", rarely(True)):
            choices |= {"hosts": [True], **ON_HOSTS}
        # Parents can only have a child if they share times.
        rules = [self.habits.setdefault("rule", self._one_of(RULES))] * len(RULES) + RULES
        is_child = self._parents(name) != [None] and self._one_of([False] * 3 + [True] * (2 if name == "b" else 9))
        self._take("create", **choices, **({"after": self._parents(name), **CHAINED} if is_child else {"rule": rules}))

    @contextmanager
    def _turn(self, number: int) -> Iterator[None]:
        """Seeds a rule's options. Afterwards time may pass and workers may work, whichever rules Hypothesis has enabled."""
        # Hypothesis often repeats its draws, and an example is too expensive to repeat.
        self.dice.seed(f"{self.label} {len(self.trial.steps)} {number}")
        yield
        if self.trial.backup and self._one_of(rarely(True)):
            self._take("restore")
        for action in self._one_of([[], [], ["wait"], ["work"], ["wait", "work"], ["wait", "work"], ["work", "work"]]):
            if action == "wait":
                self._take("wait", span=SPANS)
            else:
                self._take("work", does=DOES, kind=self._kinds(), host=rarely(*HOSTS, one_in=6))

    @initialize(number=NUMBERS)
    def begin(self, number: int) -> None:
        with self._turn(number):
            self._take("begin", season=["spring", "autumn"])
            for name in NAMES[: self._one_of([1, 2, 3, 3, 3, 4, 4])]:
                self._create(name)

    @rule(number=NUMBERS)
    def define(self, number: int) -> None:
        with self._turn(number):
            name = self._one_of(list(NAMES))
            exists = name in self._names()
            if exists and self._one_of(MAYBE):
                self._take("delete", name=[name], cancel_open=rarely("request", "now", one_in=2))
            if not exists or self._one_of(MAYBE):
                self._create(name)

    @rule(number=NUMBERS)
    def edit(self, number: int) -> None:
        with self._turn(number):
            name = self._one_of(self._names())
            changes: list[Choices] = [{"priority": [1, 3, 7, 9]}, {"rule": RULES}, {"after": self._parents(name)}]
            changes += [{"overlap": ["allow", *filter(None, POLICIES["overlap"])]}, {"hosts": [True, False], **ON_HOSTS}]
            changes += [{"run_if": ["succeeded", "failed", "ended"]}, {"misfire": ["skip", "fire_latest", "fire_all"]}]
            self._take("edit", name=[name], **self._one_of(changes))

    @rule(number=NUMBERS)
    def edit_all(self, number: int) -> None:
        with self._turn(number):
            self._take("wait", span=SPANS)
            for name in self._names():
                self._take("edit", name=[name], priority=[1, 3, 7, 9])

    @rule(number=NUMBERS)
    def pause_or_resume(self, number: int) -> None:
        with self._turn(number):
            paused = sorted(self.trial.user.paused)
            if self._one_of([bool(paused)] * 3 + [False]):
                self._take("resume", name=paused, catch_up=CATCH_UP)
            else:
                self._take("pause", name=[*self._names() * 4, "tenant", "queue", "key"], span=rarely("2h", "3d", one_in=6))

    @rule(number=NUMBERS)
    def finish(self, number: int) -> None:
        with self._turn(number):
            if self.trial.user.held:
                self._take("finish", does=["succeed", "succeed", "fail", "release"], kind=self._kinds())

    @rule(number=NUMBERS)
    def submit(self, number: int) -> None:
        with self._turn(number):
            if self._one_of(rarely(True, one_in=3)):
                self._take("open_batch")
            for _ in range(self._one_of([1, 2])):
                self._take("submit", **SUBMISSION)
            if self._one_of(MAYBE):
                self._take("batch", verb=["seal"])

    @rule(number=NUMBERS)
    def run_again(self, number: int) -> None:
        with self._turn(number):
            match self._one_of(["replay"] * 3 + ["batch", "backfill"] * 2 + ["retry_now", "trigger"]):
                case "replay":
                    self._take("replay", position=POSITIONS, force=rarely(True))
                case "batch":
                    self._take("batch", verb=["retry"], position=POSITIONS)
                case "backfill":
                    self._take("backfill", name=self._names(), skip_succeeded=MAYBE, overlap=rarely("allow"), chain=MAYBE)
                case "retry_now":
                    self._take("retry_now")
                case "trigger":
                    self._take("trigger", name=self._names(), overlap=rarely("allow"))

    @rule(number=NUMBERS)
    def obstruct(self, number: int) -> None:
        with self._turn(number):
            # A restart costs as much as dozens of other steps.
            match self._one_of(["limit"] * 8 + ["cancel"] * 4 + ["batch", "retire"] * 2 + ["kill", "back_up"]):
                case "limit":
                    self._take("limit", name=list(LIMITS), to=[1, 1, 2, 3, None])
                case "cancel":
                    self._take("cancel", position=POSITIONS, mode=[None, "now"])
                case "batch":
                    self._take("batch", verb=["cancel"], position=POSITIONS)
                case "retire":
                    self._take("retire", host=HOSTS)
                case action:
                    self._take(action)

    def teardown(self) -> None:
        if not sys.exception():
            for name in sorted(self.trial.user.paused):
                self._take("work")
                self._take("resume", name=[name], catch_up=CATCH_UP)
            self.on_end(self.trial)


def search(number: int, examples: int, new_trial: Callable[[], Trial], on_end: Callable[[Trial], None]) -> None:
    """Runs the examples of one seed."""
    counter = itertools.count()
    options = settings(
        max_examples=examples,
        stateful_step_count=RULES_PER_EXAMPLE,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    # Hypothesis accepts any factory, although its annotation says otherwise.
    factory: Any = seed(number)(lambda: Promises(f"{number} {next(counter)}", new_trial(), on_end))
    run_state_machine_as_test(factory, settings=options)
