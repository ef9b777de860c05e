"""Tasks against a real node: arguments, options, handles, middleware."""

import asyncio
import enum
import sys
import threading
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Literal, NamedTuple, NewType, Optional, TypedDict, Union
from uuid import UUID

import pydantic
import pytest
from conftest import PATIENCE, serving, until

import punctual
from punctual import testing

NOON = datetime(2030, 1, 2, 12, 0, 0, 123456, timezone(timedelta(hours=2)))


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 2


@dataclass
class Line:
    price: Decimal
    tags: set[str] = field(default_factory=set)
    parts: Optional[list["Line"]] = None


@dataclass
class Refund:
    reason: str


class Customer(pydantic.BaseModel, strict=True):
    name: str = pydantic.Field(alias="fullName")
    since: datetime


class Point(NamedTuple):
    x: int
    day: date


class Window(TypedDict):
    start: datetime


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int, 2**63 + 1),
        (str, "\u00e9\U0001f600\0"),
        (datetime, NOON),
        (timedelta, timedelta(days=1, milliseconds=5)),
        (UUID, UUID(int=7)),
        (Path, Path("/a/b")),
        (Colour, Colour.RED),
        (Literal[Colour.RED], Colour.RED),
        (NewType("Day", date), date(2030, 1, 2)),
        (Line, Line(Decimal("1.10"), {"a"}, [Line(Decimal(2))])),
        (list[Customer], [Customer(fullName="Ann", since=NOON)]),
        (Point, Point(1, date(2030, 1, 2))),
        (Window, {"start": NOON}),
        (dict[int, tuple[date, Level]], {1: (date(2030, 1, 2), Level.HIGH)}),
        (dict[Level, tuple[UUID, ...]], {Level.HIGH: (UUID(int=1),)}),
        (Optional[datetime], None),
        (Union[Line, Refund], Refund("late")),
        (Union[int, datetime, None], NOON),
        ("datetime | None", NOON),
        ("NotImportedAtRunTime", {"a": [1]}),
    ],
)
def test_arguments_and_results_keep_their_types(hint, value):
    app, received = punctual.App(), []

    def echo(given, day=None):
        received.extend([given, day])
        return given

    echo.__annotations__ = {"given": hint, "day": date, "return": hint}
    task = app.task(echo)
    with testing.capture(app):
        result = task.enqueue(value, day=NOON.date()).result()
    assert [*received, result] == [value, NOON.date(), value]
    assert type(received[0]) is type(result) is type(value)


@pytest.mark.python314
@pytest.mark.skipif(sys.version_info < (3, 14), reason="annotations are evaluated lazily from Python 3.14 on")
def test_a_lazy_annotation_may_be_unknown():
    app = punctual.App()

    @app.task
    def work(day: date, other: OnlyForTypeCheckers) -> int:  # noqa: F821
        return day.year + other

    with testing.capture(app):
        assert work.enqueue(date(2030, 1, 1), 1).result() == 2031


def test_mistakes_are_reported_where_they_are_made():
    app = punctual.App()

    @app.task
    def greet(name, polite=True):
        pass

    for call, words in [
        (lambda: greet.prepare(), "missing a required argument: 'name'"),
        (lambda: greet.prepare(name="a", nmae="b"), "unexpected keyword argument 'nmae'"),
        (lambda: greet.prepare(object()), "cannot enqueue greet: a value of type object"),
        (lambda: greet.options(dely=1), "unknown option 'dely'"),
        (lambda: greet.options(run_at=datetime(2030, 1, 1)), "no time zone"),
        (lambda: app.task(name="greet")(lambda: None), "already a task"),
        (lambda: app.task(lambda: None), "not a valid task name"),
        (lambda: app.task(name="many")(lambda *names: None), r"\*args"),
        (lambda: app.periodic(greet), "cron expression"),
        (lambda: app.periodic("@daily")(greet), "missing a required argument"),
    ]:
        with pytest.raises((TypeError, ValueError), match=words):
            call()


def test_options_reach_the_server(app, queue, monkeypatch):
    @app.task(max_attempts=5, timeout=timedelta(minutes=2), labels={"team": "a"}, retry={"initial_backoff": "7s"})
    def work(number: int, **more) -> None: ...

    first = work.options(run_at=NOON, unique_key=queue, priority=9, labels={"customer": "42"}).enqueue(1, self=2)
    stored = first.execution()
    assert (stored["kind"], stored["queue"], stored["payload"]) == ("work", queue, {"number": 1, "self": 2})
    assert (stored["due_at"], stored["priority"]) == ("2030-01-02T10:00:00.123Z", 9)
    assert (stored["retry"]["max_attempts"], stored["retry"]["initial_backoff"]) == (5, "7s")
    assert (stored["timeouts"]["attempt"], stored["labels"]) == ("2m", {"team": "a", "customer": "42"})
    assert work.options(unique_key=queue).enqueue(2).id == first.id
    assert work.options(retry={"max_attempts": 2}).prepare(2).body["retry"] == {"initial_backoff": "7s", "max_attempts": 2}
    assert work.options(after=[first]).enqueue(3).execution()["after"] == [first.id]
    later = work.options(delay=timedelta(days=3_000)).enqueue(4)
    assert later.execution()["state"] == "waiting"
    monkeypatch.setattr("punctual._deadline._RESPONSE_SECONDS_MIN", PATIENCE)
    with pytest.raises(TimeoutError, match="still waiting"):
        later.result(timeout=0)
    later.cancel()
    with pytest.raises(punctual.TaskFailed, match="cancelled"):
        work.handle(later.id).result()


def test_a_busy_queue_does_not_starve_the_apps_other_queues(app, queue):
    order = []
    busy = app.task(name="busy")(lambda: order.append("busy"))
    other = app.task(name="other", queue=f"{queue}-other")(lambda: order.append("other"))
    app.enqueue_many([*(busy.prepare() for _ in range(5)), other.prepare()])
    with serving(app.worker(slots=1, prefetch=0)):
        until(lambda: len(order) == 6)
    assert order.index("other") < 3


def test_handles_give_results_and_failures(app):
    @app.task(max_attempts=1)
    def total(lines: list[Line]) -> Decimal:
        return sum(line.price for line in lines) / len(lines)

    @app.task
    async def opaque():
        return object()

    async def from_asyncio():
        handles = await asyncio.gather(*(total.enqueue_async([Line(Decimal(n))]) for n in range(5)))
        return [await handle.result(PATIENCE) for handle in handles]

    with serving(app.worker()):
        assert total.enqueue([Line(Decimal("0.10"))]).result(PATIENCE) == Decimal("0.10")
        assert asyncio.run(from_asyncio()) == list(map(Decimal, range(5)))
        with pytest.raises(punctual.TaskFailed, match="ZeroDivisionError") as failure:
            total.enqueue([]).result(PATIENCE)
        assert "in total" in failure.value.error["details"]["stack"]
        foreign = app.client.submit_execution("default", {**total.prepare([]).body, "payload": {"lines": "no list"}})
        with pytest.raises(punctual.TaskFailed, match="argument 'lines' of total"):
            total.handle(foreign["execution_id"]).result(PATIENCE)
        with pytest.raises(punctual.ResultUnavailable, match="type object"):
            opaque.enqueue().result(PATIENCE)


def test_a_state_from_a_later_server_is_understood(mock):
    execution = {
        "execution_id": "e",
        "kind": "k",
        "state": "archived",
        "finished_at": "2030-01-01T00:00:00Z",
        "attempts": [],
    }
    app = punctual.App(client=punctual.Client(mock(lambda _: (200, execution)).url))
    with pytest.raises(punctual.TaskFailed, match="archived"):
        punctual.Handle(app, "default", "e").result()


def test_cancelling_stops_a_running_async_task(app):
    started = threading.Event()

    @app.task
    async def endless():
        started.set()
        await asyncio.Event().wait()

    with serving(app.worker(lease=6)):
        handle = endless.enqueue()
        assert started.wait(PATIENCE)
        handle.cancel()
        with pytest.raises(punctual.TaskFailed, match="cancelled"):
            handle.result(PATIENCE)


def test_enqueue_many_reports_each_failure(app, client, queue):
    work = app.task(name="work")(lambda number: None)
    handles = app.enqueue_many(work.prepare(number) for number in range(30))
    assert [handle.execution()["payload"]["number"] for handle in handles] == list(range(30))
    with pytest.raises(punctual.BatchError, match="1 of 3") as failure:
        app.enqueue_many([work.prepare(1), work.options(priority=99).prepare(2), work.prepare(3)])
    assert [type(one) for one in failure.value.results] == [punctual.Handle, punctual.Refused, punctual.Handle]
    assert len(client.list_executions("default", queue=queue)["items"]) == 32


def test_middleware_and_hooks_run_in_order(app):
    events = []

    for name in ("outer", "inner"):

        @app.middleware
        def wrap(job, name=name):
            events.append(f"enter {name}")
            try:
                yield
            finally:
                events.append(f"leave {name}")

    @app.task
    async def concurrent():
        events.append(punctual.current_job().lease["labels"])

    plain = app.task(name="plain", labels={"a": "b"})(lambda: events.append("plain"))
    app.before_enqueue(lambda submission: submission.body.setdefault("labels", {}).update(by="hook"))
    app.on_startup(lambda: events.append("startup"))
    app.on_shutdown(lambda: events.append("shutdown"))
    with serving(app.worker()):
        plain.enqueue().result(PATIENCE)
        concurrent.enqueue().result(PATIENCE)
    before, after = ["enter outer", "enter inner"], ["leave inner", "leave outer"]
    assert events == ["startup", *before, "plain", *after, *before, {"by": "hook"}, *after, "shutdown"]
    assert plain._fields["labels"] == {"a": "b"}
