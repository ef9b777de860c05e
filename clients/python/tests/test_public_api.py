"""Everything that a release offered still exists and accepts the same calls. Additions pass."""

import inspect
import json
import re
import typing

import pytest
from conftest import HERE
from public_api import describe


def parsed(text):
    scope = {"typing": typing}
    exec(f"def function{text}: pass", scope)
    return inspect.signature(scope["function"]).parameters


def narrowed_call(before, now):
    before, now = parsed(before), parsed(now)
    for position, (name, old) in enumerate(before.items()):
        new = now.get(name)
        if new is None or new.kind not in (old.kind, new.POSITIONAL_OR_KEYWORD):
            return True
        if old.kind is old.POSITIONAL_OR_KEYWORD and list(now).index(name) != position:
            return True
        if old.default is not old.empty and new.default != old.default:
            return True
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    return any(new.default is new.empty and new.kind not in variadic for name, new in now.items() if name not in before)


def breaks(released, current):
    found = []
    for place, old in released.items():
        if place not in current:
            found.append(f"{place} is gone")
            continue
        new = current[place]
        for part in ("bases", "attributes", "values", "fields", "methods"):
            found += [f"{place} lost {name}" for name in old.get(part, ()) if name not in new.get(part, ())]
        for name, text in old.get("methods", {}).items():
            if name in new.get("methods", {}) and narrowed_call(text, new["methods"][name]):
                found.append(f"{place}.{name} was {text} and is {new['methods'][name]}")
        for name, text in old.get("fields", {}).items():
            # `NotRequired` and each member of a union are words that must stay.
            if not set(re.findall(r"\w+", text)) <= set(re.findall(r"\w+", new.get("fields", {}).get(name, text))):
                found.append(f"{place}.{name} was {text} and is {new['fields'][name]}")
    return found


@pytest.mark.parametrize("release", ["0_1_0", "0_2_0", "0_3_0", "0_4_0", "0_5_0", "0_6_0"])
def test_the_released_api_is_intact(release):
    assert breaks(json.loads((HERE / f"public_api_{release}.json").read_text()), describe()) == []


@pytest.mark.parametrize(
    ("now", "is_break"),
    [
        ("(a, b=1, *, c=None)", False),
        ("(a, b=1, d=2, *, e=3, c=None)", False),
        ("(a=0, b=1, c=None)", False),
        ("(a, *, c=None)", True),
        ("(a, b, *, c=None)", True),
        ("(a, b=2, *, c=None)", True),
        ("(a, *, b=1, c=None)", True),
        ("(a, d=0, b=1, *, c=None)", True),
        ("(a, b=1, *, c=None, d)", True),
        ("(x, b=1, *, c=None)", True),
    ],
)
def test_narrowing_a_signature_fails_and_widening_passes(now, is_break):
    assert bool(breaks({"f": {"methods": {"": "(a, b=1, *, c=None)"}}}, {"f": {"methods": {"": now}}})) == is_break


def test_removing_fails_and_adding_passes():
    released = {"T": {"fields": {"a": "NotRequired[str | None]"}}, "E": {"values": ["x"]}}
    assert not breaks(released, {"T": {"fields": {"a": "NotRequired[str | int | None]", "b": "int"}}, "E": {"values": "xy"}})
    assert len(breaks(released, {"T": {"fields": {"a": "str | None"}}, "E": {"values": []}})) == 2
    assert len(breaks(released, {"T": {"fields": {}}})) == 2
