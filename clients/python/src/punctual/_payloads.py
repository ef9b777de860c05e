"""Where a job's type notes travel: beside the payload, or inside it as in version 0.3.0, if the server is that old."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .errors import Refused

#: The key of the notes inside a payload.
NOTES = "$punctual"
#: Takes the place of an argument's name in the notes of a bulk task's item.
ITEM = "$item"
#: The worker label. A worker with the value 1 reads notes inside the payload, and one with 2 those beside it.
LABEL = "punctual.python-types"
#: The tag around the note of a value that its validators and `__post_init__` must not change again.
VALIDATED = "validated"
_FOLLOW_UPS = ("on_success", "on_failure", "on_end")


def notes_beside(holder: Mapping[str, Any]) -> dict[str, Any]:
    types = holder.get("payload_types")
    notes = types.get("python") if isinstance(types, dict) else None
    return notes if isinstance(notes, dict) else {}


def unmarked(note: Any) -> Any:
    """Version 0.3.0 has no tag `VALIDATED`, because all its notes mean that."""
    return note[1] if isinstance(note, list) and note[:1] == [VALIDATED] else note


def joined(payload: Any, notes: Mapping[str, Any]) -> Any:
    notes = {name: unmarked(note) for name, note in notes.items()}
    if ITEM not in notes:
        return {**payload, NOTES: notes} if notes else payload
    if isinstance(payload, dict) and NOTES not in payload:
        return {**payload, NOTES: {"self": notes[ITEM]}}
    return {"value": payload, NOTES: {"value": notes[ITEM]}}


def split_item(payload: Any) -> tuple[Any, dict[str, Any]]:
    """Reverses `joined` for an item. With `values="json"`, the key can also be the user's own."""
    notes = payload.get(NOTES) if isinstance(payload, dict) else None
    if not isinstance(notes, dict) or list(notes) not in (["self"], ["value"]):
        return payload, {}
    rest = {name: one for name, one in payload.items() if name != NOTES}
    return (rest, {ITEM: notes["self"]}) if "self" in notes else (rest.get("value"), {ITEM: notes["value"]})


def in_old_format(body: Any) -> Any:
    """A submission, schedule or batch as version 0.3.0 wrote it."""
    if not isinstance(body, dict):
        return body
    old = {name: in_old_format(one) if name in _FOLLOW_UPS else one for name, one in body.items()}
    notes, requires = notes_beside(body), body.get("requires") or {}
    if notes and isinstance(requires, dict) and (ITEM in notes or isinstance(body.get("payload"), dict)):
        del old["payload_types"]
        old.update(payload=joined(body.get("payload"), notes), requires={**requires, LABEL: "1"})
    return old


def is_unknown(error: Refused, field: str) -> bool:
    """Whether the server is too old for this field of the request."""
    places: Any = error.problem.get("errors") or ()
    return any(
        isinstance(one, dict) and one.get("code") == "unknown_field" and str(one.get("pointer")).endswith(f"/{field}")
        for one in places
    )
