"""The declared type decides what a task gets, and notes fill its gaps. value_table.py compares the releases."""

import asyncio
import collections
import contextlib
import dataclasses
import enum
import importlib.util
import inspect
import io
import ipaddress
import itertools
import json
import subprocess
import sys
import threading
import types
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PurePosixPath
from typing import Any, Generic, Literal, NamedTuple, Optional, TypeVar, Union
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest
from conftest import HERE, PATIENCE, serving, until
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from typing_extensions import TypedDict
from value_table import ERROR, ROWS, described, function_of, outcome

import punctual
from punctual import _codec, _payloads, _values, testing

T = TypeVar("T")
DAY = date(2030, 1, 2)
RELEASE_0_2_0 = "deb716f9"


class Level(enum.Enum):
    LOW = 0
    HIGH = 1


class Colour(str, enum.Enum):
    RED = "red"
    ONE = "1"


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass
class Created:
    id: int


@dataclass
class Deleted:
    id: int


@dataclass
class Purged(Deleted):
    reason: str = ""


@dataclass
class Charge:
    kind: Literal["charge"]


@dataclass
class Refund:
    kind: Literal["refund"]


@dataclass
class Box(Generic[T]):
    content: T


@dataclass
class Doubling:
    amount: int
    token: UUID = field(init=False, default_factory=uuid4)
    lock: Any = field(init=False, default_factory=threading.Lock)

    rounding: dataclasses.InitVar[int] = 0

    def __post_init__(self, rounding):
        self.amount *= 2
        self.rounding = rounding


class Patch(pydantic.BaseModel):
    name: Optional[str] = None
    email: Optional[str] = None
    id: UUID = pydantic.Field(default_factory=uuid4)
    host: ipaddress.IPv4Address = ipaddress.IPv4Address(1)
    photo: bytes = b""


class Account(pydantic.BaseModel, extra="allow"):
    user_id: int = pydantic.Field(0, serialization_alias="userId")

    @pydantic.field_validator("user_id")
    @classmethod
    def shifted(cls, value):
        return value + 1


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Hidden(pydantic.BaseModel):
    code: str = pydantic.Field("", exclude=True)
    _note: str = ""


class Slug(str):
    pass


class Money:
    def __init__(self, cents):
        self.cents = cents

    def __repr__(self):
        return f"Money({self.cents!r})"


def echo_task(hint, library=punctual, **options):
    app, received = library.App(), []

    def echo(given):
        received.append(given)
        return given

    echo.__annotations__ = {} if hint is None else {"given": hint, "return": hint}
    return app, app.task(**options)(echo), received


def assert_arrives(hint, value):
    app, task, received = echo_task(hint)
    with testing.capture(app):
        result = task.enqueue(value).result()
    assert described(received[0]) == described(result) == described(value)


@pytest.fixture(scope="session")
def released(tmp_path_factory):
    """The library of version 0.2.0, under another name."""
    archive = subprocess.run(
        ["git", "archive", "--format=zip", f"{RELEASE_0_2_0}:clients/python/src"], cwd=HERE.parents[2], capture_output=True
    )
    if archive.returncode:
        pytest.skip("the checkout has no history")
    root = tmp_path_factory.mktemp("released")
    with zipfile.ZipFile(io.BytesIO(archive.stdout)) as files:
        files.extractall(root)
    spec = importlib.util.spec_from_file_location("punctual_released", root / "punctual/__init__.py")
    sys.modules[spec.name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def run(task, body):
    return task._definition.handler()(
        testing.make_job(json.loads(json.dumps(body["payload"])), payload_types=body.get("payload_types"))
    )


def assert_works_across_versions(released, hint, value):
    _, new, new_received = echo_task(hint)
    _, old, old_received = echo_task(hint, released)
    body = new.prepare(value).body
    if _payloads.UNTYPED not in body.get("requires", {}):
        run(old, body)
        assert "payload_types" in body or described(old_received) == described([value])
    # What 0.2.0 delivered correctly, it still writes in the same way, and a new worker reads.
    old_received.clear()
    try:
        old_body = old.prepare(value).body
        run(old, old_body)
    except Exception:
        return
    run(new, old_body)
    if described(old_received) == described([value]):
        assert described(new_received) == described([value])


ZONES = st.sampled_from([None, timezone.utc, timezone(timedelta(hours=-3)), ZoneInfo("Europe/Berlin")])
# Pairs of an annotation and a strategy for its values.
HASHABLE = [
    (int, st.integers() | st.sampled_from([2**53 + 1, -(10**400)])),
    (str, st.text(max_size=3) | st.sampled_from(["1", "2030-01-02", "red", "$punctual", "result_left_out"])),
    (float, st.floats()),
    (bool, st.booleans()),
    (bytes, st.binary(max_size=3)),
    (Decimal, st.decimals(allow_nan=False) | st.just(Decimal("NaN"))),
    (date, st.dates()),
    (datetime, st.datetimes(datetime(1900, 1, 1), datetime(2100, 1, 1), timezones=ZONES)),
    (time, st.times(timezones=ZONES)),
    (timedelta, st.timedeltas()),
    (UUID, st.uuids()),
    (Level, st.sampled_from(Level)),
    (Colour, st.sampled_from(Colour)),
    (Access, st.sampled_from([Access(0), Access.READ, Access.READ | Access.WRITE])),
    (Literal["a", 1, Level.HIGH], st.sampled_from(["a", 1, Level.HIGH])),
]
CLASS_NUMBERS = itertools.count()


def record(kind, first, second):
    """A new class with the fields `a` and `b`."""
    name, fields = f"Record{next(CLASS_NUMBERS)}", [("a", first[0]), ("b", second[0])]
    values = st.fixed_dictionaries({"a": first[1], "b": second[1]})
    if kind.endswith("model"):
        a = pydantic.Field(serialization_alias="A") if kind == "aliased model" else pydantic.Field(None)
        made = pydantic.create_model(name, a=(first[0], a), b=(second[0], None))
        values = st.fixed_dictionaries({"a": first[1]}, optional={"b": second[1]})
        return made, values.map(lambda given: made.model_construct(**given))
    if kind == "typeddict":
        return TypedDict(name, dict(fields)), values
    made = NamedTuple(name, fields) if kind == "namedtuple" else dataclasses.make_dataclass(name, fields)
    return made, values.map(lambda given: made(**given))


def composed(inner):
    keys = st.sampled_from(HASHABLE)
    unambiguous = [one for one in HASHABLE if one[0] not in (float, Decimal, datetime, time)][:-1]
    return st.one_of(
        inner.map(lambda one: (list[one[0]], st.lists(one[1], max_size=3))),
        inner.map(lambda one: (Sequence[one[0]], st.lists(one[1], max_size=2).map(tuple))),
        inner.map(lambda one: (Optional[one[0]], st.none() | one[1])),
        inner.map(lambda one: (Box[one[0]], one[1].map(Box))),
        keys.map(lambda one: (frozenset[one[0]], st.frozensets(one[1], max_size=3))),
        st.builds(lambda a, b: (Union[a[0], b[0]], a[1] | b[1]), inner, inner),
        st.builds(lambda a, b: (tuple[a[0], b[0]], st.tuples(a[1], b[1])), inner, inner),
        st.builds(
            lambda k, v: (dict[k[0], v[0]], st.dictionaries(k[1], v[1], max_size=3)), st.sampled_from(unambiguous), inner
        ),
        st.builds(record, st.sampled_from(["dataclass", "model", "aliased model", "namedtuple", "typeddict"]), inner, inner),
    )


LEAVES = st.sampled_from([*HASHABLE, *((Any, values) for _, values in HASHABLE)])
TYPED_VALUES = st.recursive(LEAVES, composed, max_leaves=5).flatmap(lambda one: st.tuples(st.just(one[0]), one[1]))
generated = settings(
    max_examples=100, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck)
)
pytestmark = pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")


@generated
@given(TYPED_VALUES)
def test_generated_values_arrive_unchanged(typed):
    assert_arrives(*typed)


@generated
@given(TYPED_VALUES)
def test_no_version_misreads_generated_values_of_another(released, typed):
    assert_works_across_versions(released, *typed)


EXAMPLES = [
    (Union[Charge, Refund], Refund("refund")),
    (Union[Created, Deleted], Deleted(1)),
    (Deleted, Purged(1, "spam")),
    (Box[date], Box(DAY)),
    (Box[date], Box("no date")),
    (Doubling, Doubling(3, rounding=5)),
    (Patch, Patch(name="Ann", host="10.0.0.1", photo=b"\xff")),
    (list[Patch], [Patch(email=None), Patch()]),
    (Account, Account(user_id=7, more=DAY)),
    (Page[date], Page(items=[DAY])),
    (Page, Page[date](items=[DAY])),
    (pydantic.RootModel[Union[str, date]], pydantic.RootModel[Union[str, date]](DAY)),
    (dict[Level, str], {Level.HIGH: "a"}),
    (Union[date, str], "2030-01-02"),
    (Union[Literal["today"], date], DAY),
    (date, datetime(2030, 1, 2, 3)),
    (datetime, datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))),
    (float, Decimal("0.10")),
    (Sequence[str], "text"),
    (str, Slug("a")),
    (dict[str, list[int]], collections.defaultdict(list, a=[1])),
    (None, {1: (DAY, b"\xff"), (2, None): {float("nan")}, None: -0.0, 2.5: 1j}),
    (None, [collections.Counter("aab"), collections.OrderedDict(b=1, a=2), collections.deque([1], 5)]),
    (None, [Created(1), Level.HIGH, Patch(), Fraction(1, 3), Path("/a"), PurePosixPath("b"), timedelta.max]),
    (None, {"$punctual": {"self": ["tuple"]}}),
    (None, {"result_left_out": True}),
]


@pytest.mark.parametrize(("hint", "value"), EXAMPLES, ids=range(len(EXAMPLES)))
def test_examples_arrive_unchanged_and_no_version_misreads_them(hint, value, request):
    assert_arrives(hint, value)
    assert_works_across_versions(request.getfixturevalue("released"), hint, value)


def circular():
    items = []
    items.append(items)
    return items


@pytest.mark.parametrize(
    ("hint", "value", "fix"),
    [
        (Login, Login(password="sesame"), "get_secret_value"),
        (Hidden, Hidden(code="7"), "separate argument"),
        (None, Money(1), "register_type"),
        (None, {1: "a", "1": "b"}, "keys of one type"),
        (None, ["\udc80"], "as bytes"),
        (None, circular(), "flatter"),
        (list[Created], "no list", "does not match its annotation"),
    ],
    ids=range(7),
)
def test_a_value_that_would_lose_content_is_rejected_with_its_name_and_the_fix(hint, value, fix):
    with pytest.raises((TypeError, ValueError), match=f"cannot enqueue echo: .*{fix}.*argument 'given'") as raised:
        echo_task(hint)[1].prepare(value)
    assert "sesame" not in str(raised.value)


@pytest.mark.parametrize(
    ("hint", "value", "arrives"),
    [
        (UUID, str(UUID(int=1)), UUID(int=1)),
        (list[Created], [{"id": 1}], [Created(1)]),
        (Union[Charge, Refund], {"kind": "refund"}, Refund("refund")),
        (dict[Level, Box[date]], {"1": {"content": "2030-01-02"}}, {Level.HIGH: Box(DAY)}),
        (str, type("SafeString", (str,), {})("a"), "a"),
        (Mapping[str, int], types.MappingProxyType({"a": 1}), {"a": 1}),
    ],
)
def test_the_json_form_and_unknown_subclasses_become_the_annotated_type(hint, value, arrives):
    _, task, received = echo_task(hint)
    run(task, task.prepare(value).body)
    assert described(received) == described([arrives])


def test_the_payload_keeps_its_plain_json_for_other_languages():
    assert echo_task(list[Created])[1].prepare([Created(1)]).payload == {"given": [{"id": 1}]}
    payload = echo_task(Patch)[1].prepare(patch := Patch(name="Ann")).payload
    assert payload["given"] == patch.model_dump(mode="json")


def test_a_note_cannot_name_a_class_outside_the_task():
    _, task, received = echo_task(None)
    for note in (
        ["subclass", "subprocess.Popen", None],
        ["dataclass", "Submission", None],
        ["enum", "Slug", None],
        ["later"],
    ):
        with pytest.raises(TypeError, match="argument 'given'"):
            run(task, {"payload": {"given": "true", "$punctual": {"given": note}}})
    assert received == []


def test_registered_types_arrive_and_lossy_functions_are_noticed():
    try:
        punctual.register_type(Money, lambda money: money.cents, Money)
        punctual.register_type(
            pydantic.SecretStr, lambda s: s.get_secret_value()[::-1], lambda s: pydantic.SecretStr(s[::-1])
        )
        for hint in (None, list[Money], list[Union[int, Money]]):
            assert_arrives(hint, [Money(1), Money(Decimal("2.5"))])
        _, task, received = echo_task(Login)
        run(task, body := task.prepare(Login(password="sesame")).body)
        assert (received[0].password.get_secret_value(), body["payload"]["given"]) == ("sesame", {"password": "emases"})
        with pytest.raises(ValueError, match="already registered"):
            punctual.register_type(Slug, str, Slug, name="Money")
        punctual.register_type(Money, lambda money: int(money.cents), Money)
        with pytest.raises(ValueError, match="cannot be rebuilt unchanged"):
            echo_task(Money)[1].prepare(Money(2.5))
    finally:
        _values.registrations.clear()
    with pytest.raises(TypeError, match=r"SecretStr is unknown here; call punctual\.register_type"):
        run(task, body)


def test_arguments_are_copied_at_the_call():
    app, task, received = echo_task(None)

    async def main():
        user, calls = {"id": 0, "box": Box([])}, []
        for number in (1, 2):
            user["id"] = number
            user["box"].content.append(number)
            calls.append(task.enqueue_async(user))
        return await asyncio.gather(*calls, task.enqueue_async(object()), return_exceptions=True)

    with testing.capture(app) as queue:
        assert isinstance(asyncio.run(main())[2], TypeError)
        queue.run_all()
    assert received == [{"id": 1, "box": Box([1])}, {"id": 2, "box": Box([1, 2])}]


def test_frameworks_take_enqueue_async_for_a_coroutine_function():
    from starlette.background import BackgroundTask

    app, task, _ = echo_task(None)
    assert inspect.iscoroutinefunction(task.enqueue_async)
    with testing.capture(app) as queue:
        asyncio.run(BackgroundTask(task.enqueue_async, (1,))())
    assert queue.calls(task) == [{"given": [1]}]


def test_a_result_that_would_change_is_unavailable():
    app = punctual.App()

    @app.task
    def log_in() -> Login:
        return Login(password="sesame")

    with testing.capture(app), pytest.raises(punctual.ResultUnavailable, match="get_secret_value"):
        log_in.enqueue().result()


def test_a_result_arrives_without_its_excluded_fields(caplog):
    app = punctual.App()
    with testing.capture(app):
        assert app.task(name="hide")(lambda: (Hidden(code="7"), DAY)).enqueue().result() == (Hidden(), DAY)
    assert "is stored without Hidden.code" in caplog.text


def test_only_a_changed_validator_rejects_an_instance_with_unset_fields():
    today = [DAY]

    def not_past(day):
        assert day >= today[0]
        return day

    def not_wednesday(day):
        assert day.weekday() != 2
        return day

    def version(check):
        checks = {"check": pydantic.field_validator("day")(check)}
        return pydantic.create_model("Reminder", day=(date, ...), text=(str, ""), __validators__=checks)

    sent = version(not_past)(day=DAY)
    app, task, _ = echo_task(type(sent))
    body = task.prepare(sent).body
    with testing.capture(app) as queue:
        handle = task.enqueue(sent)
        queue.run_all()
        today[0] += timedelta(1)
        assert run(task, body) == handle.result() == sent
    with pytest.raises(TypeError, match="does not match its annotation"):
        run(echo_task(version(not_wednesday))[1], body)


def test_a_worker_in_another_language_gets_plain_json(app, client, queue):
    app.task(name="resize", max_attempts=1)(lambda size: print(size)).enqueue((1, 2))
    [lease] = until(lambda: client.claim({"worker_id": "other", "queues": [queue]})["leases"])
    assert lease["payload"] == {"size": [1, 2]}


def test_a_job_that_0_2_0_would_misread_still_goes_to_other_languages(app, client, queue):
    def announce(event: Union[Created, Deleted]) -> None: ...

    job = app.task(announce).enqueue(Deleted(1))
    claim = {"worker_id": queue, "queues": [queue], "wait_ms": 300}
    assert not client.claim(claim)["leases"]
    assert _payloads.UNTYPED not in str(client.call("GET", "/v1/workers"))
    assert "Python library 0.4.0" in str(client.call("GET", f"/v1/tenants/default/executions/{job.id}:explain"))
    [lease] = until(lambda: client.call("POST", "/v1/leases:claim", claim, None, {"User-Agent": "other"})["leases"])
    assert lease["payload"] == {"event": {"id": 1}}


@pytest.mark.parametrize("row", [row for row in ROWS if row.kind != "result"], ids=lambda row: row.name)
def test_the_table_of_values(row):
    producer, worker = (punctual.App().task(function_of(row, hint)) for hint in (row.hint, row.later))
    with pytest.raises((TypeError, ValueError)) if row.arrives is ERROR else contextlib.nullcontext():
        assert run(worker, producer.prepare(row.value).body) == outcome(row, row.arrives)


@pytest.mark.parametrize(
    "row", [row for row in ROWS if "/validated-" in row.name and row.kind != "result"], ids=lambda row: row.name
)
def test_a_job_in_the_format_of_0_3_0_is_not_validated_twice(row):
    producer, worker = (punctual.App().task(function_of(row, hint)) for hint in (row.hint, row.later))
    body = _payloads.in_old_format(producer.prepare(row.value).body)
    assert _codec.VALIDATED not in json.dumps(body)
    assert run(worker, body) == outcome(row, row.arrives)


@pytest.mark.parametrize(("value", "attribute"), [(Hidden(), "_note"), (Slug("a"), "language")])
def test_an_attribute_that_is_not_sent_is_logged_once(value, attribute, caplog):
    task = echo_task(list[type(value)])[1]
    task.prepare([value])
    assert not caplog.text
    setattr(value, attribute, "set")
    task.prepare([value, value])
    assert caplog.text.count(f"is sent without its attributes {attribute};") == 1


def test_a_field_that_was_renamed_without_an_alias_is_logged(caplog):
    run(echo_task(list[Patch])[1], {"payload": {"given": [{"mail": "a@example.com"}]}})
    assert "Patch ignores the stored fields mail and uses defaults for email" in caplog.text


@pytest.mark.parametrize("value", [DAY, (DAY,), {1: 2}, Created(1), Patch(), timedelta(1)])
def test_a_note_that_does_not_fit_an_edited_payload_is_ignored(value):
    task = echo_task(None)[1]
    assert run(task, {**task.prepare(value).body, "payload": {"given": "edited"}}) == "edited"


def test_a_result_that_fits_only_without_its_notes_is_stored_with_a_warning(caplog):
    app = punctual.App()
    with testing.capture(app):
        assert app.task(name="rows")(lambda: [("x" * 65_500,), 2]).enqueue().result() == [["x" * 65_500], 2]
        assert "is stored as plain JSON" in caplog.text
        with pytest.raises(punctual.ResultUnavailable, match="cannot be restored"):
            app.task(name="misread")(lambda: ["x" * 65_500, Account(user_id=1)]).enqueue().result()


def test_an_older_server_gets_the_notes_inside_the_payload(mock):
    rejection = {
        "status": 422,
        "code": "invalid_request",
        "errors": [{"pointer": "/payload_types", "code": "unknown_field"}],
    }
    server = mock(lambda request: (422, rejection) if "payload_types" in request.body else (201, {"execution_id": "e"}))
    task = punctual.App(client=punctual.Client(server.url)).task(name="echo")(lambda given: given)
    task.enqueue(DAY), task.enqueue(DAY), asyncio.run(task.enqueue_async(DAY))
    assert [request.body["requires"][_payloads.LABEL] for request in server.requests] == ["2?", "1", "1", "2?", "1"]
    assert run(task, server.requests[-1].body) == DAY


@pytest.mark.parametrize("option", ["execution_id", "idempotency_key"])
def test_a_job_that_0_3_0_enqueued_can_be_enqueued_again(app, queue, option):
    task = app.task(name="echo")(lambda given: given).options(**{option: queue})
    earlier = task.prepare(DAY)
    earlier.body = _payloads.in_old_format(earlier.body)
    handles = [*app.enqueue_many([earlier]), task.enqueue(DAY), *app.enqueue_many([task.prepare(DAY)] * 2)]
    assert len({one.id for one in handles}) == 1


@pytest.mark.parametrize(
    ("hint", "value"),
    [(Patch, Patch(name="Ann")), (None, [(1, DAY)]), (dict, {1: Created(2)}), (Login, Login(password="sesame"))],
)
def test_values_json_converts_as_0_2_0_does(released, hint, value):
    app = punctual.App(values="json")
    _, task, _ = echo_task(hint, types.SimpleNamespace(App=lambda: app), max_attempts=1)
    body = echo_task(hint, released, max_attempts=1)[1].prepare(value).body
    assert task.prepare(value).body == body
    plain = body["payload"]["given"]
    with testing.capture(app) as queue:
        app.task(name="produce")(lambda: value).enqueue()
        app.bulk_task(name="bulk")(lambda items: [value]).options(unique_by_args=True).enqueue(value)
        queue.run_all()
    assert [queue.enqueued[0].result, queue.enqueued[1].payload, queue.enqueued[1].result] == [plain] * 3


def test_mistakes_with_values_json_are_named():
    with pytest.raises(ValueError, match='values must be "typed" or "json"'):
        punctual.App(values="plain")
    with pytest.raises(TypeError, match="argument 'given'"):
        punctual.App(values="json").task(name="echo")(lambda given: None).prepare(Money(1))


@generated
@given(TYPED_VALUES)
def test_other_readers_get_the_json_that_0_2_0_stored(released, typed):
    hint, value = typed
    app, task, _ = echo_task(hint)
    with testing.capture(app) as queue:
        task.enqueue(value).result()
    try:
        expected = released._values.to_json(value)
    except (TypeError, ValueError):
        assert queue.enqueued[0].result["result_left_out"]
    else:
        # Sets are now sorted.
        assert sorted(json.dumps(queue.enqueued[0].result)) == sorted(json.dumps(expected))


@pytest.mark.parametrize(
    ("hint", "value", "earlier"),
    [
        (list[Patch], [Patch(id=UUID(int=1))], [Patch(**Patch(id=UUID(int=1)).model_dump())]),
        (dict[str, int], collections.Counter("aab"), {"a": 2, "b": 1}),
        (datetime, datetime(2030, 1, 2, 1, tzinfo=ZoneInfo("Europe/Berlin")), datetime(2030, 1, 2, tzinfo=timezone.utc)),
        (Any, (1, DAY), [1, DAY.isoformat()]),
    ],
)
def test_producers_of_both_versions_read_a_result_with_types(released, app, node, queue, hint, value, earlier):
    def produce():
        return value

    produce.__annotations__ = {"return": hint}
    task = app.task(produce)
    handle = released.App(client=released.Client(node, timeout=PATIENCE), queue=queue).task(produce).enqueue()
    with serving(app.worker()):
        assert handle.result(PATIENCE) == earlier
    assert described(task.handle(handle.id).result()) == described(value)


def test_a_result_is_read_from_the_envelope_that_an_older_server_shows():
    task = echo_task(None)[1]
    of_typescript = {"$punctual.types": {"typescript": {"shape": "Date"}}, "value": "2030", "result_left_out": True}
    for stored, value in [(task._definition.encode_result((1, DAY)), (1, DAY)), (of_typescript, "2030")]:
        with testing.running(testing.make_job(parents=[testing.make_parent(task, stored)])) as job:
            assert job.parents[0]["result"] == task.parent_result() == value
