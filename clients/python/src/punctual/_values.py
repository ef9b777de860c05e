"""Converts Python values to JSON values, and back according to type annotations."""

from __future__ import annotations

import collections.abc
import dataclasses
import inspect
import json
import logging
import sys
import types
import typing
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, Callable
from uuid import UUID

if sys.version_info >= (3, 14):
    import annotationlib

log = logging.getLogger("punctual")

# The server's limit for arrays and objects inside each other.
_DEPTH_MAX = 64
_UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))
_SEQUENCES = (list, collections.abc.Sequence, collections.abc.Iterable, collections.abc.Collection)
_SETS = (set, collections.abc.Set)
_MAPPINGS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)
_hints: dict[Any, dict[str, Any]] = {}


def to_json(value: Any, depth: int = 0) -> Any:
    """Returns a copy that consists of JSON types. Raises `TypeError` or `ValueError` if there is none."""
    kind = type(value)
    if kind is str or kind is bool or value is None:
        return value
    if kind is int or kind is float:
        if not abs(value) <= sys.float_info.max:
            raise ValueError("JSON cannot hold NaN, infinity or numbers beyond 1.8e308")
        return value
    if isinstance(value, (collections.abc.Mapping, list, tuple, set, frozenset)):
        if depth >= _DEPTH_MAX:
            raise ValueError(f"the value contains itself or is nested more than {_DEPTH_MAX} levels deep")
        if isinstance(value, collections.abc.Mapping):
            return {key if type(key) is str else _key(key): to_json(one, depth + 1) for key, one in value.items()}
        return [to_json(one, depth + 1) for one in value]
    return to_json(_simplified(value), depth)


def _simplified(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, (UUID, Decimal, PurePath)):
        return str(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    if _is_model(type(value)):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, (int, float)):
        return int(value) if isinstance(value, int) else float(value)
    raise TypeError(f"a value of type {type(value).__name__} cannot be converted to JSON")


def _key(key: Any) -> str:
    plain = to_json(key)
    if isinstance(plain, (list, dict)):
        raise TypeError(f"a key of type {type(key).__name__} cannot be converted to JSON")
    return plain if isinstance(plain, str) else json.dumps(plain)


def _is_model(kind: type) -> bool:
    """Whether it is a Pydantic model, without importing Pydantic."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump")


def hints(owner: Any) -> dict[str, Any]:
    """The annotations of a function or class. One that cannot be resolved, as under `TYPE_CHECKING`, is left out."""
    if owner not in _hints:
        try:
            scope = _scope(owner)
            _hints[owner] = {name: _unquoted(hint, scope) for name, hint in typing.get_type_hints(owner).items()}
        except (NameError, TypeError, AttributeError):
            _hints[owner] = _resolvable_hints(owner)
    return _hints[owner]


def _resolvable_hints(owner: Any) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for part in reversed(getattr(owner, "__mro__", [owner])):
        scope = _scope(part)
        for name, annotation in _annotations(part).items():
            try:
                found[name] = _unquoted(_resolved(annotation, scope), scope)
            except (NameError, TypeError, AttributeError) as error:
                log.warning("%r of %s stays plain JSON, because its annotation is unknown: %s", name, part.__name__, error)
    return found


def _scope(owner: Any) -> dict[str, Any]:
    return getattr(sys.modules.get(owner.__module__), "__dict__", {})


def _unquoted(hint: Any, scope: dict[str, Any]) -> Any:
    """Before Python 3.11, `get_type_hints` leaves the name in `list["Name"]` unresolved."""
    if isinstance(hint, str):
        return _resolved(hint, scope)
    origin: Any = typing.get_origin(hint)
    if origin is None or origin is typing.Literal:
        return hint
    arguments = tuple(_unquoted(one, scope) for one in typing.get_args(hint))
    return hint if arguments == typing.get_args(hint) else (typing.Union if origin in _UNIONS else origin)[arguments]


def _annotations(owner: Any) -> dict[str, Any]:
    if sys.version_info >= (3, 14):
        return annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF)
    return getattr(owner, "__annotations__", {})


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Does not evaluate annotations, which may name something that is defined later."""
    if sys.version_info >= (3, 14):
        return inspect.signature(function, annotation_format=annotationlib.Format.STRING)
    return inspect.signature(function)


def _resolved(annotation: Any, scope: dict[str, Any]) -> Any:
    try:
        return typing.get_type_hints(types.SimpleNamespace(__annotations__={"it": annotation}), scope)["it"]
    except TypeError:
        # Python 3.9 cannot evaluate `A | B`.
        if not isinstance(annotation, str) or "|" not in annotation:
            raise
        members = tuple(_resolved(member.strip(), scope) for member in annotation.split("|"))
        return typing.Union[members]


def from_json(value: Any, hint: Any) -> Any:
    """Rebuilds the annotated type from a JSON value. Values of other types, and of JSON's own, pass unchanged."""
    if type(value) is hint or hint is Any or value is None:
        return value
    hint = getattr(hint, "__supertype__", hint)  # NewType
    if type(hint).__name__ == "TypeAliasType":
        return from_json(value, hint.__value__)
    origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin in _UNIONS:
        return _from_union(value, arguments)
    if origin is typing.Literal:
        return next((one for one in arguments if to_json(one) == value), value)
    if not isinstance(origin, type):
        return value
    if origin is tuple and arguments and arguments[-1] is not ...:
        if len(_expect(value, list)) != len(arguments):
            raise ValueError(f"expected {len(arguments)} items, got {len(value)}")
        return tuple(map(from_json, value, arguments))
    if origin in (*_SEQUENCES, *_SETS, frozenset, tuple):
        items = [from_json(one, arguments[0] if arguments else Any) for one in _expect(value, list)]
        return items if origin in _SEQUENCES else set(items) if origin in _SETS else origin(items)
    if origin in _MAPPINGS:
        keys, values = arguments or (Any, Any)
        return {_from_key(key, keys): from_json(one, values) for key, one in _expect(value, dict).items()}
    return _instance(value, origin)


def _instance(value: Any, kind: Any) -> Any:
    if _is_model(kind):
        return kind.model_validate_json(json.dumps(value))
    if dataclasses.is_dataclass(kind) or (issubclass(kind, dict) and hasattr(kind, "__total__")):
        build: Callable[..., Any] = typing.cast(Any, kind)
        fields = hints(kind)
        return build(**{name: from_json(one, fields.get(name, Any)) for name, one in _expect(value, dict).items()})
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return kind(*(from_json(one, hints(kind).get(name, Any)) for name, one in zip(kind._fields, _expect(value, list))))
    if issubclass(kind, Enum):
        return kind(value)
    if issubclass(kind, (datetime, date, time)):
        return kind.fromisoformat(_expect(value, str).replace("Z", "+00:00"))
    if kind is timedelta:
        return timedelta(seconds=value)
    if issubclass(kind, (UUID, PurePath)):
        return kind(_expect(value, str))
    return Decimal(str(value)) if kind is Decimal else value


def _from_key(key: str, hint: Any) -> Any:
    is_number = isinstance(hint, type) and issubclass(hint, (int, float))
    return from_json(json.loads(key) if is_number else key, hint)


def _from_union(value: Any, members: tuple[Any, ...]) -> Any:
    """The first member that fits wins."""
    failure: Exception | None = None
    for member in members:
        if member in (str, int, float, bool, type(None)):
            if type(value) is member or (member is float and type(value) is int):
                return value
            continue
        try:
            return from_json(value, member)
        except (TypeError, ValueError, ArithmeticError) as error:
            failure = error
    if failure:
        raise failure
    return value


def _expect(value: Any, kind: type) -> Any:
    if not isinstance(value, kind):
        raise TypeError(f"expected a {kind.__name__}, got a {type(value).__name__}")
    return value
