"""Warnings and errors about values concern the value that was sent, and name a fix that works."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import pydantic
import pytest

import punctual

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
