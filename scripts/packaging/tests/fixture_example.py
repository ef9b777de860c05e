"""Tests as a user of the `punctual_node` fixture writes them. test_files.py runs them against the installed wheels."""

from datetime import timedelta

import punctual
import pytest

from punctual_server import NodeError

app = punctual.App("shop")


@app.task
def remind() -> None:
    pass


def test_a_daily_schedule_fires_seven_times_a_week(punctual_node):
    punctual_node.run("schedule", "put", "report", "--cron", "0 9 * * *", "--overlap", "allow")
    punctual_node.advance("7d")
    assert len(punctual_node.run("execution", "list")["items"]) == 7


@pytest.mark.parametrize("hours", [1, 48])
def test_each_test_has_an_empty_node_that_a_shared_app_reaches(punctual_node, hours):
    assert punctual_node.run("execution", "list")["items"] == []
    handle = remind.options(delay=timedelta(hours=hours)).enqueue()
    before = punctual_node.advance(timedelta(hours=hours, seconds=-1))
    assert handle.execution()["state"] == "waiting"
    assert punctual_node.advance("1s", until_idle=False) - before == timedelta(seconds=1)
    assert handle.execution()["state"] == "ready"


def test_a_rejected_request_raises_with_the_reason(punctual_node):
    with pytest.raises(NodeError, match="duration"):
        punctual_node.advance("soon")
    with pytest.raises(NodeError, match="absent"):
        punctual_node.run("schedule", "get", "absent")
