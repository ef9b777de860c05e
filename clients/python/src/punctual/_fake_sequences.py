"""Simulates sequences in memory for `punctual.testing.FakeClient`."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .testing import Enqueued


class FakeSequences:
    """Keeps the jobs of each sequence in order, for the fake client.

    The first job of a sequence is either the only one that may run, or a dead letter that blocks the rest.
    """

    def __init__(self) -> None:
        self._lines: dict[tuple[str, str], deque[Enqueued]] = {}

    def join(self, one: Enqueued, replayed: Enqueued | None = None) -> None:
        """Adds the job `one` to the end of its sequence.

        The exception is a replay: if `replayed` is the dead letter that blocks the sequence, `one` replaces it at the
        front.
        """
        if not (sequence := one.body.get("sequence")):
            return
        line = self._lines.setdefault((one.tenant, sequence["key"]), deque())
        if line and line[0] is replayed:
            line[0] = one
        else:
            line.append(one)
        one.state = "waiting"
        self.advance(one)

    def first(self, one: Enqueued) -> list[Enqueued]:
        """Returns a list that holds only the first job of the sequence that the job `one` belongs to.

        The list is empty if no job is ahead of `one`.
        """
        line = self._line(one)
        return [line[0]] if line and line[0] is not one else []

    def advance(self, one: Enqueued) -> None:
        """Removes the ended jobs from the front of this job's sequence, and makes the next job ready."""
        line = self._line(one)
        while line and line[0].state not in ("waiting", "ready", "leased") and not _holds(line[0]):
            line.popleft()
        if line and line[0].state == "waiting":
            line[0].state = "ready"

    def _line(self, one: Enqueued) -> deque[Enqueued] | None:
        sequence = one.body.get("sequence")
        return self._lines.get((one.tenant, sequence["key"])) if sequence else None


def _holds(one: Enqueued) -> bool:
    sequence = one.body.get("sequence")
    return (
        one.state == "dead_lettered"
        and not one._is_discarded
        and bool(sequence and sequence.get("on_failure") != "continue")
    )
