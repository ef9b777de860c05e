"""Warnings and errors about values concern the value that was sent, and name a fix that works."""

import threading
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pydantic
import pytest
from conftest import PATIENCE, serving

import punctual
from punctual import _models, testing

if TYPE_CHECKING:
    from decimal import Decimal


@dataclass
class Customer:
    id: int


@dataclass
class Invoice:
    total: "Decimal"


def test_an_unknown_annotation_is_logged_only_when_its_class_is_sent(caplog):
    task = punctual.App().task(name="work")(lambda given: None)
    task.prepare(Customer(1))
    assert caplog.text == ""
    task.prepare(Invoice(1))
    assert caplog.text.count("'total' of Invoice stays plain JSON") == 1


def test_the_error_for_a_url_suggests_sending_its_text():
    task = punctual.App().task(name="work")(lambda given: None)
    with pytest.raises(TypeError, match=r"str\(value\) for a URL"):
        task.prepare(pydantic.HttpUrl("https://example.com"))


def test_validate_call_applies_field_types_to_parameters():
    app, seen = punctual.App(), []

    @app.task(name="work")
    @pydantic.validate_call
    def work(count: pydantic.PositiveInt, url: pydantic.HttpUrl):
        seen.append((count, url.host))

    with testing.capture(app, inline=True):
        work.enqueue(1, "https://example.com")
        with pytest.raises(pydantic.ValidationError, match="greater than 0"):
            work.enqueue(-1, "https://example.com")
    assert seen == [(1, "example.com")]


@dataclass
class Box:
    content: Any


def deliver(hint, value, before_run=lambda: None, worker_hint=None):
    def work(given):
        seen.append(given)

    _models.warn_once.cache_clear()
    app, seen = punctual.App(), []
    work.__annotations__ = {"given": hint}
    task = app.task(work)
    with testing.capture(app) as queue:
        task.enqueue(value), task.enqueue(value)
        before_run()
        task._definition.types["given"] = worker_hint or hint
        queue.run_all()
    return seen[0]


@pytest.mark.parametrize("is_declared_by_producer", [True, False])
@pytest.mark.parametrize(
    ("hint", "value", "arrives", "change"),
    [
        (dict[str, Any], {7: 15}, {"7": 15}, "int is converted to str"),
        (list[str], ["a", Path("b")], ["a", "b"], "PosixPath is converted to str"),
        (dict, Customer(1), {"id": 1}, "Customer is converted to dict"),
        (Customer, {"id": 1}, Customer(1), None),
        (Box, Box(timedelta.max), Box(timedelta.max), None),
        (dict, {7: {1, "a"}}, {7: {1, "a"}}, None),
    ],
)
def test_a_converted_argument_is_logged_once(hint, value, arrives, change, is_declared_by_producer, caplog):
    assert deliver(hint if is_declared_by_producer else Any, value, worker_hint=hint) == arrives
    expected = [f"in argument 'given' of work, a value of type {change}"] if change else []
    assert [line.split(";")[0] for line in caplog.messages] == expected


def test_a_converted_result_is_logged(caplog):
    def locate() -> str:
        return Path("a")

    app = punctual.App()
    with testing.capture(app, inline=True):
        assert app.task(locate).enqueue().result() == "a"
    assert "in the result of locate, a value of type PosixPath is converted to str" in caplog.text


PRICES = {"item": 10}


class Quote(pydantic.BaseModel):
    total: int = pydantic.Field(0, alias="sum")
    at: datetime = datetime(2027, 1, 1)
    valid_for: timedelta = timedelta(hours=1)

    @pydantic.model_validator(mode="after")
    def price(self):
        self.total = PRICES["item"]
        return self


@dataclass
class Line:
    total: int = 0

    def __post_init__(self):
        self.total = PRICES["item"]


@pytest.mark.parametrize("price", [10, 12])
@pytest.mark.parametrize(
    ("kind", "value"),
    [(Quote, Quote()), (Quote, Quote(at=0, valid_for=1)), (Quote, {"sum": 10, "at": 0, "valid_for": 1}), (Line, Line())],
)
def test_a_field_that_changes_in_the_worker_is_logged_once(kind, value, price, monkeypatch, caplog):
    assert deliver(list[kind], [value], lambda: monkeypatch.setitem(PRICES, "item", price))[0].total == price
    assert [f"changed {kind.__name__}.total after" in line for line in caplog.messages] == [True] * (price != 10)


@dataclass
class ComputedLine(Line):
    total: int = field(init=False)
    unit: str = field(init=False, default="EUR")
    cache: dict = field(init=False, default_factory=dict)
    lock: Any = field(init=False, default_factory=threading.Lock)


def test_a_field_that_is_computed_again_is_logged_once(monkeypatch, caplog):
    assert deliver(list[ComputedLine], [ComputedLine()], lambda: monkeypatch.setitem(PRICES, "item", 12))[0].total == 12
    assert [line.split(",")[0] for line in caplog.messages] == ["ComputedLine.total has init=False"]


def test_bytes_in_a_dict_reach_a_plain_worker(app, client, queue):
    def store(files: dict): ...

    worker = punctual.Worker(queue, client)
    worker.job("store")(lambda job: job.payload)
    with serving(worker):
        assert app.task(store).enqueue({"a": b"hi"}).result(PATIENCE) == {"files": {"a": "aGk="}}
