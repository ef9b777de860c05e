"""`punctual.testing` needs no server."""

import asyncio

import pytest

import punctual
from punctual import testing

app = punctual.App()


@app.task(queue="maths")
def divide(a: int, b: int) -> float:
    return a / b


@app.task
async def fan_out(count: int) -> str:
    for number in range(count):
        await divide.enqueue_async(number, 1)
    return punctual.current_job().execution_id


def test_capture_records_without_running_and_restores_the_client():
    real = app.client
    with testing.capture(app) as queue:
        divide.options(delay=60).enqueue(1, b=0)
        app.enqueue_many(divide.prepare(number, 2) for number in (2, 3))
    assert queue.calls(divide) == [{"a": 1, "b": 0}, {"a": 2, "b": 2}, {"a": 3, "b": 2}]
    assert (queue.enqueued[0].body["queue"], queue.enqueued[0].body["delay"]) == ("maths", "60000ms")
    assert app.client is real


def test_run_all_includes_new_jobs_and_skips_cancelled_ones():
    with testing.capture(app) as queue:
        divide.enqueue(1, 0).cancel()
        handle = fan_out.enqueue(2)
        queue.run_all()
        assert handle.result() == handle.id
    assert [one.state for one in queue.enqueued] == ["cancelled", "succeeded", "succeeded", "succeeded"]


def test_exceptions_reach_the_test():
    with testing.capture(app) as queue:
        with pytest.raises(punctual.TaskFailed, match="ZeroDivisionError"):
            divide.enqueue(1, 0).result()
        divide.enqueue(1, 0)
        with pytest.raises(ZeroDivisionError):
            queue.run_all()
    with testing.capture(app, inline=True), pytest.raises(ZeroDivisionError):
        divide.enqueue(1, 0)


def test_async_tests_are_supported():
    async def main():
        with testing.capture(app) as queue:
            await fan_out.enqueue_async(2)
            await queue.run_all_async()
            assert await (await divide.enqueue_async(6, 3)).result() == 2
        with testing.capture(app, inline=True) as inline:
            fan_out.enqueue(1)
        return [one.state for one in queue.enqueued + inline.enqueued]

    assert asyncio.run(main()) == ["succeeded"] * 6


def test_keys_prevent_duplicates():
    with testing.capture(app) as queue:
        for options in [{"unique_key": "u"}, {"idempotency_key": "i"}, {"execution_id": "e"}] * 2:
            divide.options(**options).enqueue(1, 1)
        with pytest.raises(punctual.Refused, match="unique_key_held"):
            divide.options(unique_key="u", on_conflict="reject").enqueue(1, 1)
    assert len(queue.enqueued) == 3


def test_the_fake_client_stands_in_for_a_plain_client():
    client = testing.FakeClient()
    client.submit_execution("default", {"kind": "mail", "payload": {"to": "ann"}})
    assert client.calls("mail") == [{"to": "ann"}]
    with pytest.raises(NotImplementedError):
        client.list_executions("default")


def test_make_job_builds_a_working_job():
    with testing.running(testing.make_job({"a": 1}, attempt=3, stop_reason="deploy")) as job:
        punctual.current_job().progress({"page": 2})
    assert (job.payload, job.attempt, testing.last_progress(job)) == ({"a": 1}, 3, {"page": 2})
    with pytest.raises(punctual.Stopped, match="deploy"):
        job.check()
    with pytest.raises(RuntimeError, match="no job"):
        punctual.current_job()
