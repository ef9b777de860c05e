"""Stores a task's arguments and results so that they arrive unchanged, or raises.

Each value is read back before it is sent. If the annotation rebuilds it from plain JSON, as a worker of version 0.2.0
does, only that JSON is stored. Otherwise the key `NOTES` holds its type note. A 0.2.0 worker takes that key for an unknown
argument, and fails the attempt.
"""

from __future__ import annotations

import typing
from collections.abc import Mapping
from typing import Any

from . import _type_notes
from ._equality import is_same
from ._type_notes import Note, Scope, is_plain_scalar
from ._values import _DEPTH_MAX, _UNIONS, Reader, from_json, hints, is_typed_dict, to_json, unaliased

NOTES = "$punctual"
#: Stands for the note of a value that its annotation rebuilds.
BY_ANNOTATION = object()
_NOT_PLAIN = object()


class AnnotationMismatch(TypeError):
    """Plain JSON that is neither of the annotated type nor its JSON form."""


def encode(value: Any, hint: Any, scope: Scope, depth: int) -> tuple[Any, Note]:
    """Returns the JSON and the note of a value. Raises `TypeError` or `ValueError` if the value would arrive changed."""
    plain = _plain_copy(value, depth)
    if plain is not _NOT_PLAIN and (hint is Any or type(value) is hint):
        return plain, BY_ANNOTATION
    if plain is not _NOT_PLAIN and not _conforms(plain, hint):
        # The caller gave the JSON form of the annotated type, as a producer in another language does.
        try:
            from_json(plain, hint)
        except Exception as error:
            raise AnnotationMismatch(f"the value does not match its annotation: {error}") from None
        return plain, BY_ANNOTATION
    reader, received = Reader(), _NOT_PLAIN
    try:
        plain = _plain_copy(to_json(value, depth), depth) if plain is _NOT_PLAIN else plain
        received = reader.read(plain, hint)
        if not reader.differs_from_0_2 and is_same(value, received):
            return plain, BY_ANNOTATION
    except Exception:  # validators and constructors can raise anything, and a note may still work
        pass
    try:
        noted = _type_notes.write(value, scope, depth)
    except TypeError:
        # A class that the task does not know may arrive as the built-in type that the annotation asks for.
        if hint is Any or received is _NOT_PLAIN or reader.differs_from_0_2 or not is_same(value, received, True):
            raise
        return plain, BY_ANNOTATION
    _check(value, *noted, scope)
    return noted


def decode(plain: Any, hint: Any, note: Note, scope: Scope) -> Any:
    return from_json(plain, hint) if note is BY_ANNOTATION else _type_notes.read(plain, note, scope)


def encode_whole(value: Any, hint: Any, scope: Scope) -> Any:
    """The JSON of a value that is stored on its own, such as the item of a bulk task. It includes the note."""
    plain, note = encode(value, hint, scope, 0)
    is_reserved = isinstance(plain, dict) and NOTES in plain
    if note is BY_ANNOTATION and not is_reserved:
        return plain
    if is_reserved and note is BY_ANNOTATION:
        plain, note = _type_notes.write(value, scope, 1)
    if isinstance(plain, dict) and not is_reserved:
        # Readers in other languages still find the fields.
        return {**plain, NOTES: {"self": note}}
    return {"value": plain, NOTES: {"value": note}}


def decode_whole(stored: Any, hint: Any, scope: Scope) -> Any:
    if not _has_whole_note(stored):
        return from_json(stored, hint)
    plain = dict(stored)
    notes = plain.pop(NOTES)
    if "value" in notes:
        return _type_notes.read(plain["value"], notes["value"], scope)
    return _type_notes.read(plain, notes["self"], scope)


def _has_whole_note(stored: Any) -> bool:
    """With `values="json"` and in Django tasks, the key can also be the user's own."""
    return has_notes(stored) and isinstance(stored[NOTES], dict) and list(stored[NOTES]) in (["self"], ["value"])


def has_notes(stored: Any) -> bool:
    return isinstance(stored, dict) and NOTES in stored


def _check(value: Any, plain: Any, note: Note, scope: Scope) -> None:
    cause = ""
    try:
        if is_same(value, _type_notes.read(plain, note, scope)):
            return
    except Exception as error:
        cause = f" ({type(error).__name__}: {error})"
    raise ValueError(
        f"this {type(value).__name__} cannot be rebuilt unchanged{cause}; send simpler data, or register its types with "
        "punctual.register_type() and functions that keep all of their state"
    )


def _plain_copy(value: Any, depth: int) -> Any:
    """A copy of a value that consists of exactly JSON's types, else `_NOT_PLAIN`."""
    kind = type(value)
    if kind is not dict and kind is not list:
        return value if is_plain_scalar(value) else _NOT_PLAIN
    if depth >= _DEPTH_MAX or (kind is dict and not all(type(key) is str and is_plain_scalar(key) for key in value)):
        return _NOT_PLAIN
    items = []
    for one in value.values() if kind is dict else value:
        if (item := _plain_copy(one, depth + 1)) is _NOT_PLAIN:
            return _NOT_PLAIN
        items.append(item)
    return dict(zip(value, items)) if kind is dict else items


def _conforms(plain: Any, hint: Any) -> bool:
    """Whether a JSON value is itself of the annotated type."""
    if type(plain) is hint or hint is Any:
        return True
    hint = unaliased(hint)
    origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin in _UNIONS:
        return any(_conforms(plain, member) for member in arguments)
    if origin is typing.Literal:
        return any(type(one) is type(plain) and one == plain for one in arguments)
    if not isinstance(origin, type) or getattr(origin, "_is_protocol", False):
        return True
    if is_typed_dict(origin):
        return type(plain) is dict and all(_conforms(one, hints(origin).get(name, Any)) for name, one in plain.items())
    if not isinstance(plain, (int, float) if origin is float else origin):
        return False
    if type(plain) is dict and len(arguments) == 2 and issubclass(origin, Mapping):
        return all(_conforms(key, arguments[0]) and _conforms(one, arguments[1]) for key, one in plain.items())
    return type(plain) is not list or not arguments or all(_conforms(one, arguments[0]) for one in plain)
