"""Converts Python values to JSON values, and back according to type annotations. `_codec` checks that nothing is lost."""

from __future__ import annotations

import collections.abc
import contextlib
import dataclasses
import inspect
import json
import logging
import sys
import types
import typing
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, EnumMeta
from pathlib import PurePath
from typing import Any, Callable, NamedTuple, TypeVar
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
T = TypeVar("T")


class Registration(NamedTuple):
    name: str
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


registrations: dict[type, Registration] = {}


def register_type(kind: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T], *, name: str | None = None) -> None:
    """Lets tasks take and return values of this class and its subclasses. Call it in producers and in workers.

    `encode` returns a value that can be sent, and `decode` rebuilds the original from it. `enqueue` calls both, to check
    that the value survives. `name` is stored with each job and defaults to the name of the class.
    """
    if kind in (str, int, float, bool, type(None), list, dict, object) or not isinstance(kind, type):
        raise TypeError(f"cannot register {kind!r}; give a class other than object and JSON's own types")
    name = name or kind.__qualname__
    for other, registration in registrations.items():
        # A module that is reloaded registers its classes again.
        if registration.name == name and (other.__module__, other.__qualname__) != (kind.__module__, kind.__qualname__):
            raise ValueError(f"another type is already registered as {name!r}; pass name= to one of them")
    registrations[kind] = Registration(name, encode, decode)


def registration_of(kind: type) -> Registration | None:
    return next((registrations[base] for base in kind.__mro__ if base in registrations), None) if registrations else None


def to_json(value: Any, depth: int = 0) -> Any:
    """Returns a copy that consists of JSON types. Raises `TypeError` or `ValueError` if there is none."""
    kind = type(value)
    if kind is str or kind is bool or value is None:
        return value
    if kind is int or kind is float:
        if not abs(value) <= sys.float_info.max:
            raise ValueError("JSON cannot hold NaN, infinity or numbers beyond 1.8e308")
        return value
    if registrations and (registration := registration_of(kind)):
        return to_json(registration.encode(value), depth)
    if isinstance(value, (collections.abc.Mapping, list, tuple, set, frozenset)):
        if depth >= _DEPTH_MAX:
            raise ValueError(f"the value contains itself or is nested more than {_DEPTH_MAX} levels deep")
        if isinstance(value, collections.abc.Mapping):
            return {key if type(key) is str else _key(key): to_json(one, depth + 1) for key, one in value.items()}
        items = [to_json(one, depth + 1) for one in value]
        # Sorted, so that equal sets give the same unique key and the same schedule in every process.
        return sorted(items, key=repr) if isinstance(value, (set, frozenset)) else items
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
    return value if type(value) is hint or hint is Any else Reader().read(value, hint)


def unaliased(hint: Any) -> Any:
    """The type behind a `NewType` or a `type` statement."""
    while hasattr(hint, "__supertype__") or type(hint).__name__ == "TypeAliasType":
        hint = hint.__supertype__ if hasattr(hint, "__supertype__") else hint.__value__
    return hint


def is_typed_dict(kind: type) -> bool:
    return issubclass(kind, dict) and hasattr(kind, "__total__")


def is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


class Reader:
    """One run of `from_json`. Every rule that version 0.2.0 lacks must set `differs_from_0_2`."""

    #: Whether a worker of version 0.2.0 may read the value differently.
    differs_from_0_2 = False
    _wrong_literals = 0

    def read(self, value: Any, hint: Any) -> Any:
        if type(value) is hint or hint is Any or value is None:
            return value
        hint = getattr(hint, "__supertype__", hint)  # NewType
        if type(hint).__name__ == "TypeAliasType":
            return self.read(value, hint.__value__)
        origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
        if origin in _UNIONS:
            return self._union(value, arguments)
        if origin is typing.Literal:
            matches = [one for one in arguments if to_json(one) == value]
            self._wrong_literals += not matches
            return matches[0] if matches else value
        if not isinstance(origin, type):
            return value
        if registration := registration_of(origin):
            self.differs_from_0_2 = True
            # The job may be older than the registration.
            with contextlib.suppress(Exception):
                return registration.decode(value)
        if origin is tuple and arguments and arguments[-1] is not ...:
            if len(_expect(value, list)) != len(arguments):
                raise ValueError(f"expected {len(arguments)} items, got {len(value)}")
            return tuple(map(self.read, value, arguments))
        if origin in (*_SEQUENCES, *_SETS, frozenset, tuple):
            items = [self.read(one, arguments[0] if arguments else Any) for one in _expect(value, list)]
            return items if origin in _SEQUENCES else set(items) if origin in _SETS else origin(items)
        if origin in _MAPPINGS:
            keys, values = arguments or (Any, Any)
            return {self._key(key, keys): self.read(one, values) for key, one in _expect(value, dict).items()}
        if _is_model(origin) or not (dataclasses.is_dataclass(origin) or is_typed_dict(origin) or is_named_tuple(origin)):
            return _instance(value, origin, registration)
        if arguments:
            self.differs_from_0_2 = True
            bound = dict(zip(getattr(origin, "__parameters__", ()), arguments))
            # Version 0.2.0 ignored type arguments, and its jobs must run even if they do not match them.
            with contextlib.suppress(TypeError, ValueError, ArithmeticError):
                return self._record(value, origin, {name: _substituted(one, bound) for name, one in hints(origin).items()})
        return self._record(value, origin, hints(origin))

    def _record(self, value: Any, kind: Any, fields: dict[str, Any]) -> Any:
        if is_named_tuple(kind):
            return kind(*(self.read(one, fields.get(name, Any)) for name, one in zip(kind._fields, _expect(value, list))))
        return kind(**{name: self.read(one, fields.get(name, Any)) for name, one in _expect(value, dict).items()})

    def _key(self, key: str, hint: Any) -> Any:
        is_json = isinstance(hint, type) and issubclass(hint, (int, float))
        if (
            not is_json
            and isinstance(hint, EnumMeta)
            and not any(isinstance(one.value, str) for one in typing.cast(Any, hint))
        ):
            is_json = self.differs_from_0_2 = True
        return self.read(json.loads(key) if is_json else key, hint)

    def _union(self, value: Any, members: tuple[Any, ...]) -> Any:
        """The first member that fits wins. One whose `Literal` does not match is the last resort."""
        failure: Exception | None = None
        last_resorts: list[Any] = []
        before = self._wrong_literals
        for member in members:
            self._wrong_literals = before
            is_scalar = member in (str, int, float, bool, type(None))
            if is_scalar and not (type(value) is member or (member is float and type(value) is int)):
                continue
            try:
                result = value if is_scalar else self.read(value, member)
            except (TypeError, ValueError, ArithmeticError) as error:
                failure = error
                continue
            if self._wrong_literals == before:
                self.differs_from_0_2 |= bool(last_resorts)
                return result
            last_resorts.append(result)
        if failure and not last_resorts:
            raise failure
        self._wrong_literals = before + len(last_resorts)
        return last_resorts[0] if last_resorts else value


def _substituted(hint: Any, bound: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return bound.get(hint, hint)
    parameters = getattr(hint, "__parameters__", ()) if typing.get_origin(hint) else ()
    return hint[tuple(bound.get(one, one) for one in parameters)] if parameters else hint


def _instance(value: Any, kind: Any, registration: Registration | None) -> Any:
    if _is_model(kind):
        return kind.model_validate_json(json.dumps(value))
    if issubclass(kind, Enum):
        return kind(value)
    if issubclass(kind, (datetime, date, time)):
        return kind.fromisoformat(_expect(value, str).replace("Z", "+00:00"))
    if kind is timedelta:
        return timedelta(seconds=value)
    if issubclass(kind, (UUID, PurePath)):
        return kind(_expect(value, str))
    if kind is Decimal:
        return Decimal(str(value))
    # No built-in rule applies, so the error of the registered function counts.
    return registration.decode(value) if registration else value


def _expect(value: Any, kind: type) -> Any:
    if not isinstance(value, kind):
        raise TypeError(f"expected a {kind.__name__}, got a {type(value).__name__}")
    return value
