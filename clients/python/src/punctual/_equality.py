"""Whether a task can tell two values apart. `==` is not enough: it ignores types, time zones and unset fields."""

from __future__ import annotations

import collections
import dataclasses
import functools
from collections.abc import Mapping
from datetime import datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any

from ._values import _is_model, registration_of, to_json

_MISSING = object()


def model_class(kind: type) -> Any:
    """`Box` for the Pydantic model `Box[int]`, which exists only in a process that has evaluated that expression."""
    return (getattr(kind, "__pydantic_generic_metadata__", None) or {}).get("origin") or kind


def is_same(sent: Any, received: Any, allows_base: bool = False) -> bool:
    """`allows_base`: a subclass of a built-in type may arrive as that type, and any mapping as a dict."""
    if sent is received:
        return True
    kind: Any = type(received)
    if type(sent) is not kind and model_class(type(sent)) is not model_class(kind):
        is_base = isinstance(sent, Mapping if kind is dict else kind) and not _is_record(kind)
        if not (allows_base and is_base):
            return False
    if kind is str or kind is int:
        return bool(sent == received)
    if kind in (float, complex, Decimal):
        return bool(kind.__repr__(sent) == kind.__repr__(received))  # also for NaN, -0.0 and trailing zeros
    if isinstance(received, (datetime, time)):
        return _moment(sent) == _moment(received)
    if isinstance(received, Enum):
        return bool(sent == received)
    if isinstance(received, (set, frozenset)):
        return _are_same_members(sent, received, allows_base)
    ours, theirs = _contents(sent, kind), _contents(received, kind)
    if ours is not None and theirs is not None:
        return len(ours) == len(theirs) and all(is_same(one, other, allows_base) for one, other in zip(ours, theirs))
    try:
        return bool(sent == received)
    except (TypeError, ValueError):  # arrays are compared item by item, and the result has no truth value
        registration = registration_of(kind)
        return registration is not None and is_same(registration.encode(sent), registration.encode(received))


def other_attributes(record: Any) -> dict[str, Any]:
    """The attributes of a dataclass instance that are neither fields nor caches, such as those set by `__post_init__`."""
    names = getattr(record, "__dict__", {}).keys() - {field.name for field in dataclasses.fields(record)}
    return {
        name: vars(record)[name]
        for name in sorted(names)
        if not name.startswith("__") and not isinstance(getattr(type(record), name, None), functools.cached_property)
    }


def _is_data(value: Any) -> bool:
    try:
        to_json(value)
    except (TypeError, ValueError):
        return isinstance(value, (bytes, int, float, list, tuple, set, dict))
    return True


def _is_record(kind: type) -> bool:
    return _is_model(kind) or dataclasses.is_dataclass(kind)


def _moment(value: datetime | time) -> tuple[Any, ...]:
    return value.isoformat(), value.fold, getattr(value.tzinfo, "key", None)


def _are_same_members(sent: Any, received: Any, allows_base: bool) -> bool:
    members = {one: one for one in received}
    return len(sent) == len(received) and all(
        # NaN equals nothing, so a lookup does not find it.
        any(is_same(one, other, allows_base) for other in ([members[one]] if one in members else received))
        for one in sent
    )


def _contents(value: Any, kind: Any) -> list[Any] | None:
    """The parts to compare, or None if `==` decides."""
    if kind is list or kind is tuple:
        return list(value)
    if kind is dict:
        return [*value.keys(), *value.values()]
    if _is_model(kind):
        fields = [vars(value).get(name, _MISSING) for name in kind.model_fields]
        return [*fields, value.model_fields_set, value.model_extra, value.__pydantic_private__]
    if dataclasses.is_dataclass(kind):
        # Of a helper such as a connection or a logger, it is enough that the constructor makes another.
        others = {name: one if _is_data(one) else type(one) for name, one in other_attributes(value).items()}
        return [*(getattr(value, field.name, _MISSING) for field in dataclasses.fields(kind)), others]
    attributes = sorted(getattr(value, "__dict__", {}).items())
    if isinstance(value, dict):
        return [*value.keys(), *value.values(), getattr(value, "default_factory", None), attributes]
    if isinstance(value, (list, tuple, collections.deque)):
        return [*value, getattr(value, "maxlen", None), attributes]
    if isinstance(value, (str, bytes, int, float)) and kind is not bytes:
        return [value.__getnewargs__(), attributes]
    if kind.__eq__ is object.__eq__ and not callable(value):
        slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ()) if not name.startswith("__")]
        return [attributes, *(getattr(value, name, _MISSING) for name in slots)]
    return None
