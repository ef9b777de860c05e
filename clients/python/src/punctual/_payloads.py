"""Where a job's type notes travel: beside the payload, or inside it as in version 0.3.0, if the server is that old.

This module has the formats, unique keys and worker labels that exist only for earlier releases.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from ._codec import Stored, as_validated, unmarked
from ._reader import NO_NOTE, Reader
from ._type_notes import Scope, write
from .errors import Refused

#: The key of the notes inside a payload.
NOTES = "$punctual"
#: Takes the place of an argument's name in the notes of a bulk task's item.
ITEM = "$item"
#: The worker label. A worker with the value 1 reads notes inside the payload, and one with 2 those beside it.
LABEL = "punctual.python-types"
#: The server gives this label, with the value "yes", to Python workers without `LABEL`.
UNTYPED = "punctual.python-untyped"
_LABELS_MAX = 32
_FOLLOW_UPS = ("on_success", "on_failure", "on_end")


def requirements(needs_notes: bool) -> dict[str, str]:
    """Keeps a job from workers of 0.3.0, whose programs expect its types, and from 0.2.0 if that would misread it.

    A value with "?" binds only workers that have the label, so other programs can run the job.
    """
    return {LABEL: "2?", UNTYPED: "no?"} if needs_notes else {LABEL: "2?"}


def worker_labels(given: Mapping[str, str]) -> dict[str, str]:
    """A plain `Worker` passes JSON on, as workers in other languages do. Without `LABEL`, it would count as 0.2.0."""
    return {LABEL: "2", **given} if len(given) < _LABELS_MAX else dict(given)


def split(payload: Any, lease: Mapping[str, Any], is_item: bool = False) -> tuple[Any, dict[str, Any]]:
    """A job's JSON and its notes, from either format. Version 0.3.0 did not validate a value with a note again."""
    if notes := _notes_beside(lease):
        return payload, notes
    payload, notes = split_item(payload) if is_item else (payload, payload.get(NOTES) or {})
    return payload, {name: as_validated(note) for name, note in notes.items()}


def for_unique_key(stored: Stored, value: Any, hint: Any, scope: Scope) -> Stored:
    """The form that version 0.3.0 hashed. It has a note wherever the annotation would change the value that was sent."""
    with contextlib.suppress(Exception):  # validators and constructors can raise anything
        noted, note = write(value, scope, 0)
        reader = Reader(scope, is_trial=True)
        if note is None:
            # JSON that stands for another type had no note.
            reader.read(noted, hint, None)
            return Stored(noted) if reader.misfit else stored
        if stored.note is NO_NOTE and write(reader.read(stored.plain, hint), scope, 0) != (noted, note):
            return Stored(noted, note)
    return Stored(stored.plain, unmarked(stored.note))


def _notes_beside(holder: Mapping[str, Any]) -> dict[str, Any]:
    types = holder.get("payload_types")
    notes = types.get("python") if isinstance(types, dict) else None
    return notes if isinstance(notes, dict) else {}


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
    notes, requires = _notes_beside(body), body.get("requires") or {}
    if notes and isinstance(requires, dict) and (ITEM in notes or isinstance(body.get("payload"), dict)):
        del old["payload_types"]
        old.update(payload=joined(body.get("payload"), notes), requires={**requires, LABEL: "1"})
        old["requires"].pop(UNTYPED, None)
    return old


def is_unknown(error: Refused, field: str) -> bool:
    """Whether the server is too old for this field of the request."""
    places: Any = error.problem.get("errors") or ()
    return any(
        isinstance(one, dict) and one.get("code") == "unknown_field" and str(one.get("pointer")).endswith(f"/{field}")
        for one in places
    )
