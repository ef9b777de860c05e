"""The server's checks of a submission, for the places where no server sees it at once: the test fake and the outbox."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Callable, cast, get_args

from ._protocol import json_text
from .calls import OnConflict, OnFailure, Problem, RunIf, SubmitExecution
from .errors import Refused

PAYLOAD_MAX = 262_144
_DAY_MS = 86_400_000
_UNIT_MS = (7 * _DAY_MS, _DAY_MS, 3_600_000, 60_000, 1_000, 1)
_SPAN = re.compile(r"(?=.)(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?", re.ASCII)
_ISO_SPAN = re.compile(
    r"P(?=.)(?:(\d+)W)?(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:[.,]\d+)?)S)?)?", re.ASCII | re.IGNORECASE
)
_has_control_character = re.compile(r"[\x00-\x1f\x7f-\x9f]").search

# Takes a field's JSON pointer and its value, and raises `Refused` if the value is invalid.
Check = Callable[[str, Any], None]


def check_submission(body: Mapping[str, Any]) -> None:
    """Raises `Refused` for a body that the server rejects whatever its state is."""
    _SUBMISSION("", body)
    given = {name: value for name, value in body.items() if value not in (None, [])}
    for is_wrong, pointer, problem in [
        ("kind" not in given and "http" not in given, "/kind", "is required"),
        ("delay" in given and "due_at" in given, "/delay", "cannot be combined with due_at (run_at)"),
        ("after" not in given and given.keys() & {"run_if", "otherwise"}, "/after", "is required with run_if"),
        (given.get("key_slots", 1) != 1 and "concurrency_key" not in given, "/key_slots", "needs a concurrency_key"),
        (given.get("concurrency_key") in (".", ".."), "/concurrency_key", "must not be just one or two dots"),
        (
            "after" in given and given.get("unique", {}).get("on_conflict") == "buffer_one",
            "/unique/on_conflict",
            "cannot be buffer_one together with after",
        ),
        *(
            ("sequence" in given and name in given, f"/{name}", "cannot be combined with sequence; remove one of them")
            for name in ("after", "unique", "key_slots")
        ),
        ("key" not in given.get("sequence", {"key": ""}), "/sequence/key", "is required"),
    ]:
        _require(not is_wrong, pointer, problem)
    retry = given.get("retry", {})
    if retry.get("max_backoff"):
        is_in_order = (millis(retry.get("initial_backoff") or "5s") or 0) <= (millis(retry["max_backoff"]) or 0)
        _require(is_in_order, "/retry/max_backoff", "is shorter than initial_backoff")
    notes_size = 1 + len(json_text(body["payload_types"])) if body.get("payload_types") else 0
    if (size := len(json_text(body.get("payload"))) + notes_size) > PAYLOAD_MAX:
        raise _refused(413, "payload_too_large", "/payload", f"has {size} bytes; the maximum is {PAYLOAD_MAX}")


def check_idempotency_key(key: str | None) -> None:
    if key is not None:
        _KEY("Idempotency-Key", key)


def millis(span: Any) -> float | None:
    """The length of a duration such as "1h30m" or "PT1H", or None if it is none."""
    match = isinstance(span, str) and (_SPAN.fullmatch(span) or _ISO_SPAN.fullmatch(span))
    if not match:
        return None
    return sum(float(count.replace(",", ".")) * unit for count, unit in zip(match.groups("0"), _UNIT_MS))


def _refused(status: int, code: str, pointer: str, problem: str) -> Refused:
    errors = [{"pointer": pointer, "detail": problem}]
    return Refused(
        status, cast(Problem, {"code": code, "status": status, "detail": f"{pointer} {problem}", "errors": errors})
    )


def _require(is_valid: object, pointer: str, problem: str) -> None:
    if not is_valid:
        raise _refused(422, "invalid_request", pointer, problem)


def _rule(is_valid: Callable[[Any], object], expected: str) -> Check:
    return lambda pointer, value: _require(is_valid(value), pointer, f"must be {expected}")


def _number(low: int, high: int, is_whole: bool = True) -> Check:
    def is_valid(value: Any) -> bool:
        return isinstance(value, int if is_whole else (int, float)) and type(value) is not bool and low <= value <= high

    return _rule(is_valid, f"a {'whole ' if is_whole else ''}number from {low} to {high}")


def _span(low_ms: int, high_days: int) -> Check:
    return _rule(
        lambda value: (length := millis(value)) is not None and low_ms <= length <= high_days * _DAY_MS,
        f'a duration from {low_ms}ms to {high_days}d, such as "1h30m"',
    )


def _text(low: int, high: int) -> Check:
    return _rule(
        lambda value: isinstance(value, str) and low <= len(value.encode()) <= high and not _has_control_character(value),
        f"text of {low} to {high} bytes without control characters",
    )


def _name(pattern: str, characters: str) -> Check:
    return _rule(
        lambda value: isinstance(value, str) and re.fullmatch(pattern, value),
        f"1 to 128 characters of {characters}, starting with a letter or digit",
    )


def _one_of(literal: Any) -> Check:
    return _rule(lambda value: value in get_args(literal), f"one of {', '.join(get_args(literal))}")


def _list(item: Check, high: int) -> Check:
    def check(pointer: str, value: Any) -> None:
        _require(isinstance(value, (list, tuple)) and len(value) <= high, pointer, f"must be a list of at most {high} items")
        for index, one in enumerate(value):
            item(f"{pointer}/{index}", one)

    return check


def _object(**fields: Check | None) -> Check:
    def check(pointer: str, value: Any) -> None:
        _require(isinstance(value, Mapping), pointer, "must be an object")
        for name, one in value.items():
            _require(name in fields, f"{pointer}/{name}", f"is an unknown field; the fields are {', '.join(fields)}")
            if one is not None and (field := fields[name]):
                field(f"{pointer}/{name}", one)

    return check


def _labels(pointer: str, labels: Any) -> None:
    _require(isinstance(labels, Mapping) and len(labels) <= 32, pointer, "must be an object with at most 32 labels")
    for name, value in labels.items():
        _text(1, 63)(f"the name of {pointer}/{name}", str(name))
        _require("=" not in str(name), f"{pointer}/{name}", 'must not have "=" in its name')
        _text(0, 255)(f"{pointer}/{name}", value)


_KEY = _text(1, 256)
_NAME = _name(r"[a-z0-9][a-z0-9._-]{0,127}", "a-z, 0-9 and ._-")
_CHECKED = {
    "kind": _name(r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}", "letters, digits and ._:/-"),
    "queue": _NAME,
    "execution_id": _NAME,
    "priority": _number(0, 9),
    "delay": _span(0, 3_650),
    "concurrency_key": _KEY,
    "key_slots": _number(1, 1_000),
    "labels": _labels,
    "requires": _labels,
    "after": _list(_NAME, 100),
    "run_if": _one_of(RunIf),
    "unique": _object(key=_KEY, on_conflict=_one_of(OnConflict)),
    "sequence": _object(key=_KEY, on_failure=_one_of(OnFailure)),
    "timeouts": _object(start=_span(1, 400), attempt=_span(1, 400), total=_span(1, 400)),
    "retry": _object(
        max_attempts=_number(1, 100_000),
        initial_backoff=_span(0, 30),
        max_backoff=_span(0, 30),
        multiplier=_number(1, 100, is_whole=False),
        jitter=_number(0, 1, is_whole=False),
        max_elapsed=_span(1, 400),
        max_lease_losses=_number(1, 1_000),
        non_retryable=_list(_text(1, 128), 64),
    ),
}
_SUBMISSION = _object(**{name: _CHECKED.get(name) for name in SubmitExecution.__annotations__})
