"""The batches of `punctual.testing.FakeClient`: counts, sealing, cancelling, retries and follow-ups, in memory."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Callable, cast

from .calls import Problem
from .errors import Refused

if TYPE_CHECKING:
    from .testing import Enqueued

_COUNTED_AS = {"waiting": "open", "ready": "open", "leased": "open", "dead_lettered": "failed"}
_FOLLOW_UPS = {"succeeded": ("on_success", "on_end"), "failed": ("on_failure", "on_end")}


class FakeBatch:
    """`submit` records a follow-up."""

    def __init__(self, batch_id: str, body: dict[str, Any], submit: Callable[[Any], Enqueued]) -> None:
        self.id = batch_id
        self.members: list[Enqueued] = []
        self.follow_ups: dict[tuple[int, str], Enqueued] = {}
        # A retry starts a new round. If that fails too, its follow-ups are submitted again.
        self._round = 0
        self._body, self._submit = body, submit
        self._intake = "open"

    def check_open(self, added_by: str | None) -> None:
        is_member = any(one.execution_id == added_by and one.state == "leased" for one in self.members if added_by)
        if self._intake != "open" and not (self._intake == "sealed" and is_member):
            raise Refused(409, cast(Problem, {"code": "batch_closed", "detail": f"batch {self.id} is {self._intake}"}))

    def steer(self, action: str | None) -> None:
        if action == "seal" and self._intake == "open":
            self._intake = "sealed"
        if action == "cancel":
            self._intake = "cancelled"
        for one in self.members:
            if action == "cancel" and one.state in ("waiting", "ready"):
                one.state = "cancelled"
            elif (action, one.state) == ("retry", "dead_lettered"):
                one.state = "waiting" if one._parents else "ready"
                self._round += 1

    def submit_follow_ups(self) -> None:
        state = self.view()["state"]
        for name in _FOLLOW_UPS.get(state, ()):
            key = (0 if state == "succeeded" else self._round, name)
            if name in self._body and key not in self.follow_ups:
                self.follow_ups[key] = self._submit(self._body[name])

    def view(self) -> dict[str, Any]:
        """The fields of the server's response that a fake can know."""
        counted = Counter(_COUNTED_AS.get(one.state, one.state) for one in self.members)
        counts = {name: counted[name] for name in ("pending", "open", "succeeded", "failed", "missed", "cancelled")}
        state = self._intake
        if state == "sealed":
            state = "running" if counts["open"] else "succeeded" if counts["succeeded"] == len(self.members) else "failed"
        return {
            "batch_id": self.id, "state": state, "counts": {"total": len(self.members), **counts},
            "description": self._body.get("description", ""), "labels": self._body.get("labels", {}),
            "ended_at": None if state in ("open", "running") else "2000-01-01T00:00:00.000Z",
        }  # fmt: skip
