"""Warnings and errors about values concern the value that was sent, and name a fix that works."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import pydantic
import pytest

import punctual
from punctual import testing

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
