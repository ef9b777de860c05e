"""Warns when a value arrives with another type or other fields than it was sent with. Values are never logged."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from enum import Enum
from typing import Any

from ._models import adapter, keys_of, model_class, warn_once
from ._reader import _instance
from ._type_notes import COLLECTIONS, TEXTS, _children, _contents
from ._values import _is_model, registration_of, to_json

_SCALARS = (str, int, float, bool)


def warn_of_conversion(subject: str, conversion: tuple[type, type] | None) -> None:
    if conversion:
        warn_once(
            f"in {subject}, a value of type {conversion[0].__name__} is converted to {conversion[1].__name__}; "
            "to keep its type, name that type in the annotation, or else convert the value before you send it"
        )


def first_conversion(sent: Any, received: Any) -> tuple[type, type] | None:
    """The old and the new class of the first part whose class differs."""
    if sent is received:
        return None
    before, after = model_class(type(sent)), model_class(type(received))
    if before is not after:
        return before, after
    if isinstance(sent, (set, frozenset)):
        sent, received = sorted(sent, key=str), sorted(received, key=str)
    keys = zip(sent, received) if isinstance(sent, dict) else ()
    pairs = (*keys, *zip(_children(sent), _children(received)))
    return next(filter(None, (first_conversion(*pair) for pair in pairs)), None)


def warn_of_changed_fields(subject: str, plain: Any, value: Any) -> None:
    """Compares the models and dataclasses in a value with the JSON that they were read from."""
    changed: set[str] = set()
    _differs(plain, value, changed)
    for field in sorted(changed):
        warn_once(
            f"in {subject}, a validator or __post_init__ changed {field} after it was sent; "
            "to keep the value that was sent, compute the field only when it is missing"
        )


def _differs(plain: Any, value: Any, changed: set[str]) -> bool:
    """A model or dataclass adds its differing fields to `changed` instead. Another notation is no difference."""
    if plain is value or registration_of(kind := type(value)):
        return False
    if kind in _SCALARS and type(plain) is kind:
        return bool(plain != value)
    if plain is None or value is None:
        return not isinstance(value, Enum) or value.value is not None
    with contextlib.suppress(Exception):  # users' classes can raise anything, and a warning must not fail the job
        if _is_model(kind) or dataclasses.is_dataclass(kind):
            _compare_fields(plain, value, changed)
        elif isinstance(plain, dict) and isinstance(value, dict):
            if not all(type(key) is str for key in value):
                return _differs(list(plain.values()), list(value.values()), changed)
            return plain.keys() != value.keys() or any([_differs(plain[key], value[key], changed) for key in plain])
        elif isinstance(plain, list) and isinstance(value, (set, frozenset)):
            kinds = set(map(type, value))
            return len(set(plain)) != len(value) or (kinds == set(map(type, plain)) and set(plain) != value)
        elif isinstance(plain, list) and isinstance(value, COLLECTIONS):
            return len(plain) != len(value) or any([_differs(one, other, changed) for one, other in zip(plain, value)])
        elif kind is bytes:
            return plain not in (TEXTS[bytes][0](value), value.decode(errors="replace"))
        else:
            return _scalar_differs(plain, value)
    return False


def _scalar_differs(plain: Any, value: Any) -> bool:
    kind = type(value)
    try:
        sent = _instance(plain, kind, None)
    except TypeError:  # Pydantic writes a duration as text, which `_is_unchanged` reads
        return isinstance(plain, str)
    if kind.__module__.startswith(("pydantic.networks", "ipaddress")):
        return bool(plain != str(value))
    is_comparable = type(sent) is kind or {type(sent), kind} == {int, float}
    # NaN, and a time in the hour that a clock change repeats, do not equal their copies.
    return is_comparable and sent != value and to_json(value) != plain


def _compare_fields(plain: Any, record: Any, changed: set[str]) -> None:
    kind = model_class(type(record))
    if getattr(kind, "__pydantic_root_model__", False) and not (isinstance(plain, dict) and list(plain) == ["root"]):
        plain = {"root": plain}
    keys, state = keys_of(kind), vars(record) if _is_model(kind) else None
    for key, stored in plain.items():
        name = keys.get(key, [key])[0]
        value = getattr(record, name, stored) if state is None else state.get(name, stored)
        if _differs(stored, value, changed) and not _is_unchanged(record, name, stored):
            changed.add(f"{kind.__name__}.{name}")
    for field in dataclasses.fields(record) if state is None else ():
        value = getattr(record, field.name, field.default)
        # The sender's value is unknown. A constant, an empty container and a helper such as a lock cannot differ.
        if not (field.init or field.name in plain or value is field.default or _contents(value) in ([], [None])):
            warn_once(
                f"{kind.__name__}.{field.name} has init=False, so it is computed again and may differ from the "
                "sender's value; to keep that value, remove init=False and compute the field only when it is missing"
            )


def _is_unchanged(record: Any, name: str, stored: Any) -> bool:
    """Whether Pydantic's own notation or a custom serializer explains why a field differs from its JSON."""
    with contextlib.suppress(Exception):
        dumped = record.model_dump(mode="json", include={name}, round_trip=True, warnings=False)
        if list(dumped.values()) == [stored]:
            return True
    with contextlib.suppress(Exception):
        value = getattr(record, name)
        if not isinstance(stored, (dict, list)):  # inner models must not run their validators again
            return bool(adapter(model_class(type(record)), name, False).validate_json(json.dumps(stored)) == value)
    return False
