"""Shortens a list of steps that breaks a promise.

Hypothesis shrinks its random draws, which takes thousands of examples. An example on a real node is too slow for that.
Any part of a list of steps is valid, so deleting steps and options gets there in a few dozen.
"""

from collections.abc import Callable, Iterator

from trial import Step

REQUIRED = {"name", "verb"}
DISPENSABLE = [
    {"kill", "back_up", "restore"},
    {"submit", "open_batch"},
    {"batch", "replay", "retry_now", "trigger", "backfill"},
    {"limit", "cancel", "retire"},
    {"pause", "resume"},
    {"edit", "delete"},
]


def shrink(steps: list[Step], still_fails: Callable[[list[Step]], bool]) -> list[Step]:
    # Most findings need only a few kinds of step, so first try without each whole kind. The slowest kinds go first.
    for kinds in DISPENSABLE:
        fewer = [step for step in steps if step.action not in kinds]
        if fewer != steps and still_fails(fewer):
            steps = fewer
    for name in sorted({step.arguments["name"] for step in steps if step.action == "create"}, reverse=True):
        fewer = [step for step in steps if name not in (step.arguments.get("name"), step.arguments.get("kind"))]
        if still_fails(fewer):
            steps = fewer
    steps = _delete_steps(steps, still_fails, len(steps) // 4)
    for index in range(len(steps)):
        while simpler := next((s for s in _simplify(steps, index) if still_fails(s)), None):
            steps = simpler
    return _delete_steps(steps, still_fails, 1)


def _delete_steps(steps: list[Step], still_fails: Callable[[list[Step]], bool], size: int) -> list[Step]:
    while True:
        size = max(size, 1)
        end = len(steps)
        while end > 0:
            start = max(end - size, 0)
            if still_fails(shorter := steps[:start] + steps[end:]):
                steps = shorter
            end = start
        if size == 1:
            return steps
        size //= 2


def _simplify(steps: list[Step], index: int) -> Iterator[list[Step]]:
    """The steps, with all options or one option of one step at the default."""
    action, arguments = steps[index]
    optional = [name for name in arguments if name not in REQUIRED and (action, name) != ("retire", "host")]
    for dropped in [optional] * (len(optional) > 1) + [[name] for name in optional]:
        simpler = Step(action, {name: value for name, value in arguments.items() if name not in dropped})
        yield [*steps[:index], simpler, *steps[index + 1 :]]
