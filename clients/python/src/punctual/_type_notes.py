"""Type notes, which rebuild a value exactly where its annotation is not enough.

A value is stored as ordinary JSON, and its note is stored beside it. The note of plain JSON is None. Any other is a list
that starts with a tag, such as `["tuple", items]` or `["dataclass", "Refund", fields]`. The notes of a container's items
are an object by key or index, or a single note that holds for every item.

A note cannot make a worker import or call arbitrary code. It can only name a registered type or a data class in the `Scope`.
"""

from __future__ import annotations

import base64
import collections
import contextlib
import dataclasses
import functools
import importlib
import json
import sys
import typing
from collections.abc import Iterable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, Callable
from uuid import UUID
from zoneinfo import ZoneInfo

from ._equality import is_same, model_class, other_attributes
from ._values import _DEPTH_MAX, _is_model, hints, is_named_tuple, registration_of, registrations, to_json, unaliased

Note = Any
Noted = tuple[Any, Note]

_REGISTER = "send other data, or register the type with punctual.register_type()"
# Types that are stored as text: how to write the text, and how to read it.
_TEXTS: dict[type, tuple[Callable[[Any], str], Callable[[str], Any]]] = {
    int: (hex, lambda text: int(text, 16)),
    float: (repr, float),
    complex: (repr, complex),
    bytes: (lambda value: base64.b64encode(value).decode(), base64.b64decode),
    bytearray: (lambda value: base64.b64encode(value).decode(), lambda text: bytearray(base64.b64decode(text))),
    date: (date.isoformat, date.fromisoformat),
    **{kind: (str, kind) for kind in (Decimal, Fraction, UUID, type(Path()), PurePosixPath, PureWindowsPath)},
}
_COLLECTIONS = (list, tuple, set, frozenset, collections.deque)
_DICTS = (dict, collections.OrderedDict, collections.Counter, collections.defaultdict)
_BASES = (str, int, float, bytes, list, tuple, set, frozenset, dict)
_BUILT_IN: dict[str, Any] = {kind.__name__: kind for kind in (*_TEXTS, *_COLLECTIONS, *_DICTS, *_BASES, datetime, time)}


class Scope:
    """The classes that a task's notes can name: those in its annotations with their subclasses, and those in its module."""

    def __init__(self, annotations: Iterable[Any], module: Mapping[str, Any]) -> None:
        self._annotations, self._module = list(annotations), module
        self._classes: dict[str, type] = {}

    def name_of(self, kind: type) -> str:
        for is_retry in (False, True):
            if is_retry:
                self._collect()
            for name in (kind.__qualname__, f"{kind.__module__}.{kind.__qualname__}"):
                if self._classes.get(name) is kind:
                    return name
        raise TypeError(
            f"the type {kind.__qualname__} is unknown to the task; name it in the task's annotations, import it in the "
            "task's module, or register it with punctual.register_type()"
        )

    def find(self, name: str) -> Any:
        if name not in self._classes:
            self._collect()
        if name not in self._classes:
            raise TypeError(f"the type {name} is unknown here; import its module in this process")
        return self._classes[name]

    def _collect(self) -> None:
        # Not `isinstance`, which would evaluate lazy objects such as Flask's `request`.
        imported = [one for one in list(self._module.values()) if issubclass(type(one), type) and _tag_of(one)]
        found = set(imported)
        waiting, seen = [*self._annotations, *(part for kind in imported for part in _field_types(kind))], {}
        while waiting:
            hint = unaliased(waiting.pop())
            if id(hint) not in seen:
                seen[id(hint)] = hint
                waiting += _parts(hint)
                if isinstance(hint, type) and not typing.get_origin(hint) and _tag_of(hint):
                    found.add(hint)
        counts = collections.Counter(kind.__qualname__ for kind in found)
        # The short name also fits when one process runs the module as `__main__`.
        short = {kind.__qualname__: kind for kind in found if counts[kind.__qualname__] == 1}
        self._classes = {**{f"{kind.__module__}.{kind.__qualname__}": kind for kind in found}, **short}


def _parts(hint: Any) -> list[Any]:
    """The annotations that this one leads to."""
    if origin := typing.get_origin(hint):
        return [origin, *typing.get_args(hint)]
    if isinstance(hint, typing.TypeVar):
        return [hint.__bound__, *hint.__constraints__]
    if isinstance(hint, Enum):  # in a Literal
        return [type(hint)]
    if not isinstance(hint, type) or hint.__module__.partition(".")[0] in ("builtins", "typing", "collections", "abc"):
        return []
    return [model_class(hint), *type.__subclasses__(hint), *_field_types(hint)]


def _field_types(kind: Any) -> list[Any]:
    if _is_model(kind):
        return [field.annotation for field in getattr(kind, "model_fields", {}).values()]
    return list(hints(kind).values()) if dataclasses.is_dataclass(kind) or issubclass(kind, (dict, tuple)) else []


def _tag_of(kind: type) -> str | None:
    """How a class is rebuilt, if it can be."""
    if issubclass(kind, Enum):
        return "enum"
    if _is_model(kind):
        return "model"
    if dataclasses.is_dataclass(kind):
        return "dataclass"
    if is_named_tuple(kind):
        return "namedtuple"
    return "subclass" if issubclass(kind, _BASES) and kind.__module__ != "builtins" else None


def is_plain_scalar(value: Any) -> bool:
    """Whether JSON holds the value as it is. Raises `ValueError` for text that is not Unicode."""
    kind = type(value)
    if kind is str:
        if not value.isascii():
            try:
                value.encode()
            except UnicodeEncodeError:
                raise ValueError("the text has a lone surrogate, which is not a character; send it as bytes") from None
        return True
    return kind is bool or value is None or ((kind is int or kind is float) and abs(value) <= sys.float_info.max)


def write(value: Any, scope: Scope, depth: int) -> Noted:
    """Returns the JSON and the note of a value. Raises `TypeError` or `ValueError` with the fix if it has none."""
    if is_plain_scalar(value):
        return value, None
    if depth >= _DEPTH_MAX:
        raise ValueError(f"the value contains itself or is nested more than {_DEPTH_MAX} levels deep; make it flatter")
    kind, inner = type(value), functools.partial(write, scope=scope, depth=depth + 1)
    if registration := registration_of(kind):
        plain, note = inner(registration.encode(value))
        return plain, ["registered", registration.name, note]
    if kind in _TEXTS:
        return _TEXTS[kind][0](value), [kind.__name__]
    if kind is datetime or kind is time:
        return value.isoformat(), [kind.__name__, getattr(value.tzinfo, "key", None), value.fold]
    if kind is timedelta:
        seconds = value.total_seconds()
        is_exact = abs(seconds) < 1 << 32
        return seconds if is_exact else [value.days, value.seconds, value.microseconds], ["timedelta"]
    if kind in _COLLECTIONS:
        return _write_collection(value, inner)
    if kind in _DICTS:
        return _write_dict(value, inner)
    if hasattr(kind, "get_secret_value"):
        raise TypeError(
            f"a {kind.__name__} would be stored unencrypted; send get_secret_value() if that is acceptable, "
            "or register the type with punctual.register_type() to encrypt it"
        )
    if not (tag := _tag_of(kind)):
        raise TypeError(f"a value of type {kind.__name__} cannot be converted to JSON; {_REGISTER}")
    name = scope.name_of(model_class(kind))
    plain, *details = _write_model(value, inner) if tag == "model" else _write_instance(tag, value, inner)
    return plain, [tag, name, *details]


def _packed(notes: dict[str, Note], count: int) -> Note:
    first = next(iter(notes.values()), None)
    return first if len(notes) in (0, count) and all(note == first for note in notes.values()) else notes


def _write_items(items: Mapping[str, Noted]) -> Noted:
    notes = {key: note for key, (_, note) in items.items() if note}
    return {key: plain for key, (plain, _) in items.items()}, _packed(notes, len(items))


def _write_collection(value: Any, inner: Callable[[Any], Noted]) -> Noted:
    items = [inner(one) for one in value]
    if isinstance(value, (set, frozenset)):
        items.sort(key=repr)
    plain, notes = _write_items({str(index): item for index, item in enumerate(items)})
    details = [value.maxlen] if isinstance(value, collections.deque) else []
    return list(plain.values()), [type(value).__name__, notes, *details] if notes or type(value) is not list else None


def _write_dict(value: Any, inner: Callable[[Any], Noted]) -> Noted:
    items, key_notes = {}, {}
    for key, one in value.items():
        text, note = inner(key)
        if type(text) is not str:
            text, note = json.dumps(text), ["json", note]
        if text in items:
            raise ValueError(f"two keys of a dict are both written as {text!r}; use keys of one type")
        items[text] = inner(one)
        if note:
            key_notes[text] = note
    plain, notes = _write_items(items)
    factory = getattr(value, "default_factory", None)
    if factory is not None and factory not in _BASES:
        raise TypeError("the default_factory of a defaultdict must be a built-in type such as list; send dict(value)")
    if type(value) is dict and not notes and not key_notes:
        return plain, None
    return plain, [type(value).__name__, notes, _packed(key_notes, len(items)), factory and factory.__name__]


def _write_instance(tag: str, value: Any, inner: Callable[[Any], Noted]) -> Noted:
    if tag == "enum":
        return inner(value.value)
    if tag != "dataclass":
        base = next(base for base in _BASES if isinstance(value, base))
        return inner(str.__str__(value) if base is str else base(value))
    items = {}
    is_argument = {field.name: field.init for field in dataclasses.fields(value)}
    for name in (*is_argument, *other_attributes(value)):
        try:
            items[name] = inner(getattr(value, name))
        except (TypeError, AttributeError):
            # The constructor may create such an attribute again, as it does with a lock.
            if is_argument.get(name):
                raise
    return _write_items(items)


def _write_model(model: Any, inner: Callable[[Any], Noted]) -> tuple[Any, Note, list[str]]:
    """Each field keeps the JSON that Pydantic gives it, if Pydantic reads that back."""
    kind = model_class(type(model))
    items: dict[str, Noted] = {}
    dump = functools.partial(model.model_dump, mode="json", by_alias=True, round_trip=True, warnings=False)
    for name, field in kind.model_fields.items():
        key = field.serialization_alias or name
        if field.exclude and name in model.model_fields_set:
            raise ValueError(f"{kind.__name__}.{name} is excluded from serialization; send it as a separate argument")
        if field.exclude or name not in vars(model):
            continue
        with contextlib.suppress(Exception):
            dumped = dump() if kind.__pydantic_root_model__ else dump(include={name})[key]
            if is_same(vars(model)[name], _validated(kind, name, dumped)):
                items[key] = to_json(dumped), None
                continue
        try:
            plain, note = inner(vars(model)[name])
            items[key] = plain, ["own", note]
        except TypeError:
            # Otherwise the default may create the value again.
            if name in model.model_fields_set:
                raise
    items.update({name: inner(one) for name, one in (model.model_extra or {}).items()})
    return (*_write_items(items), sorted(model.model_fields_set))


@functools.lru_cache(maxsize=4_096)
def _adapter(kind: Any, name: str) -> Any:
    return importlib.import_module("pydantic").TypeAdapter(kind.model_fields[name].rebuild_annotation())


def _validated(kind: Any, name: str, plain: Any) -> Any:
    return _adapter(kind, name).validate_json(json.dumps(plain))


def read(plain: Any, note: Note, scope: Scope) -> Any:
    """The value that `write` was given."""
    if note is None:
        return plain
    tag, *details = note
    kind = _BUILT_IN.get(tag)
    if kind in _TEXTS:
        return _TEXTS[kind][1](plain)
    if kind is datetime or kind is time:
        moment = kind.fromisoformat(plain)
        return moment.replace(tzinfo=ZoneInfo(details[0]) if details[0] else moment.tzinfo, fold=details[1])
    if kind in _COLLECTIONS:
        return kind([read(one, _note_of(details[0], str(at)), scope) for at, one in enumerate(plain)], *details[1:])
    if kind in _DICTS:
        notes, keys, factory = details
        items = {read(key, _note_of(keys, key), scope): read(one, _note_of(notes, key), scope) for key, one in plain.items()}
        return kind(factory and _BUILT_IN[factory], items) if kind is collections.defaultdict else kind(items)
    if tag == "timedelta":
        return timedelta(*plain) if isinstance(plain, list) else timedelta(seconds=plain)
    if tag == "json":
        return read(json.loads(plain), details[0], scope)
    if tag == "registered":
        registration = {one.name: one for one in registrations.values()}.get(details[0])
        if registration is None:
            raise TypeError(f"the type {details[0]} is unknown here; call punctual.register_type() in this process too")
        return registration.decode(read(plain, details[1], scope))
    if not details or _tag_of(kind := scope.find(details[0])) != tag:
        raise TypeError(f"this version of the library or of the task cannot read the type {note[:2]}")
    return _read_instance(tag, kind, plain, details[1:], scope)


def _note_of(notes: Note, key: str) -> Note:
    return notes.get(key) if isinstance(notes, dict) else notes


def _read_instance(tag: str, kind: Any, plain: Any, details: list[Any], scope: Scope) -> Any:
    if tag == "model":
        return _read_model(kind, plain, details[0], details[1], scope)
    if tag != "dataclass":
        content = read(plain, details[0], scope)
        return kind(*content) if tag == "namedtuple" else kind(content)
    fields = {name: read(one, _note_of(details[0], name), scope) for name, one in plain.items()}
    value = kind(
        **{field.name: fields[field.name] for field in dataclasses.fields(kind) if field.init and field.name in fields}
    )
    # `__post_init__` has already had its effect on the values that were sent.
    for name, one in fields.items():
        if not name.startswith("__"):
            object.__setattr__(value, name, one)
    return value


def _read_model(kind: Any, plain: Any, notes: Note, fields_set: list[str], scope: Scope) -> Any:
    """Skips the model's own validators, which have already had their effect on the values that were sent."""
    fields, extras = {}, dict(plain)
    for name, field in kind.model_fields.items():
        key = field.serialization_alias or name
        if key in plain:
            note = _note_of(notes, key)
            fields[name] = read(extras.pop(key), note[1], scope) if note else _validated(kind, name, extras.pop(key))
        elif field.is_required():
            raise ValueError(f"{kind.__name__}.{name} is missing")
    if kind.model_config.get("extra") == "allow":
        fields.update({name: read(one, _note_of(notes, name), scope) for name, one in extras.items()})
    return kind.model_construct(_fields_set=set(fields_set), **fields)
