"""Passes stored fields to Pydantic's own validation, under the names that the model reads. Pydantic stays optional."""

from __future__ import annotations

import copy
import functools
import hashlib
import importlib
import inspect
import json
import logging
from collections.abc import Collection
from typing import Any

log = logging.getLogger("punctual")


class Fields(dict[str, Any]):
    """The input of a model. `unset` names the fields whose values the sender's model had created as defaults."""

    unset: Collection[str] = ()


def model_class(kind: Any) -> Any:
    """`Box` for the Pydantic model `Box[int]`, which exists only in a process that has evaluated that expression."""
    return (getattr(kind, "__pydantic_generic_metadata__", None) or {}).get("origin") or kind


def fields_of(kind: Any) -> dict[str, Any]:
    """The fields of a Pydantic model or dataclass. Other classes have none."""
    return getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})


@functools.lru_cache(maxsize=4_096)
def adapter(kind: Any, name: str, with_validators: bool) -> Any:
    field = fields_of(kind)[name]
    return importlib.import_module("pydantic").TypeAdapter(
        field.rebuild_annotation() if with_validators else field.annotation
    )


@functools.lru_cache(maxsize=4_096)
def keys_of(kind: Any) -> dict[str, tuple[str, list[Any]]]:
    """For each key that a field may be stored under: the field's name, and the path where the class reads that value."""
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    written, read = {}, {}
    for name, field in fields_of(kind).items():
        alias = (config.get("validate_by_alias", True) and (field.validation_alias or field.alias)) or name
        paths = [getattr(one, "path", [one]) for one in getattr(alias, "choices", [alias])]
        paths += [[name]] if config.get("populate_by_name") or config.get("validate_by_name") else []
        written.update(dict.fromkeys([name, field.serialization_alias or name], (name, min(paths, key=len))))
        read.update({path[0]: (name, path[:1]) for path in paths})
    return {**written, **read}


def rekeyed(kind: Any, stored: dict[str, Any], except_for: Collection[str] = ()) -> Fields:
    """Pydantic would ignore a field under its serialization alias, or under its name once it has an alias."""
    fields = Fields(stored)
    fields.unset = getattr(stored, "unset", ())
    for key, (name, path) in keys_of(kind).items():
        if key in stored and path[0] not in stored and name not in except_for:
            placed(fields, path, fields.pop(key))
    return fields


def placed(container: Any, path: list[Any], value: Any) -> Any:
    """Puts a value where an `AliasPath` finds it. `container` may be None."""
    if not path:
        return value
    step = path[0]
    if isinstance(step, int):
        container = container or []
        container += [None] * (max(step + 1, -step) - len(container))
    else:
        container = {} if container is None else container
        container.setdefault(step, None)
    container[step] = placed(container[step], path[1:], value)
    return container


def validate(kind: Any, data: Any, is_json: bool, warns: bool) -> tuple[Any, bool]:
    """Returns the model, and whether Pydantic alone would have replaced a stored value by a default."""
    model = kind.model_validate_json(json.dumps(data)) if is_json else kind.model_validate(data, strict=False)
    if (repaired := _reconciled(model, data, warns)) is data:
        return model, False
    return validate(kind, repaired, is_json, warns)[0], True


def _reconciled(value: Any, data: Any, warns: bool) -> Any:
    """Compares the models in a value with their input. Returns other input if they have overlooked a field."""
    if not isinstance(data, (dict, list)):
        return data
    kind: Any = type(value)
    pairs: Any = ()
    if getattr(kind, "__pydantic_root_model__", False):
        return _reconciled(value.root, data, warns)
    if isinstance(data, dict) and hasattr(kind, "model_fields_set"):
        keys, given = keys_of(kind), value.model_fields_set
        if defaulted := fields_of(kind).keys() - given:
            if (repaired := rekeyed(kind, data, given)).keys() != data.keys():
                return repaired
            if warns and (ignored := data.keys() - keys.keys() - given):
                warn_of_ignored(kind, ignored, defaulted)
        given.difference_update(getattr(data, "unset", ()))
        pairs = [(key, vars(value).get(keys[key][0])) for key in data if key in keys]
    elif isinstance(value, dict if isinstance(data, dict) else (list, tuple)) and len(value) == len(data):
        pairs = zip(data, value.values()) if isinstance(value, dict) else enumerate(value)
    changed: Any = data
    for key, one in pairs:
        if (item := _reconciled(one, data[key], warns)) is not data[key]:
            changed = copy.copy(data) if changed is data else changed
            changed[key] = item
    return changed


@functools.lru_cache(maxsize=4_096)
def validators_hash(kinds: frozenset[Any]) -> str:
    """Changes when a deploy adds or edits a validator method of these classes. Empty if they have none."""
    sources = sorted(
        _source(one.func)
        for kind in kinds
        for group in ("field_validators", "model_validators", "validators", "root_validators")
        for one in getattr(getattr(kind, "__pydantic_decorators__", None), group, {}).values()
    )
    return hashlib.sha256("".join(sources).encode()).hexdigest()[:12] if sources else ""


def _source(function: Any) -> str:
    try:
        return inspect.getsource(function)
    except (OSError, TypeError):
        return getattr(function, "__name__", "")


def warn_of_ignored(kind: type, ignored: Collection[str], defaulted: Collection[str]) -> None:
    warn_once(
        f"{kind.__name__} ignores the stored fields {', '.join(sorted(ignored))[:200]} and uses defaults for "
        f"{', '.join(sorted(defaulted))}; if a field was renamed, add its old name as an alias"
    )


@functools.lru_cache(maxsize=1_024)
def warn_once(message: str) -> None:
    """The cache keeps a backlog of similar jobs from flooding the log."""
    log.warning("%s", message)
