"""An application's ordinary calls. scripts/checks/next-server runs them against a server with unknown fields."""

import asyncio
import threading

import punctual
from punctual import App, Refused, TaskFailed

WAIT = 120
app = App("python", queue="python", client=punctual.Client(timeout=WAIT))


@app.task(concurrency_key="python", key_limit=2)
def double(number: int) -> int:
    job = punctual.current_job()
    job.log("working")
    job.progress({"page": 1})
    if number < 0:
        raise punctual.NotRetryable("negative")
    return 2 * number


@app.task
def follow() -> int:
    return double.parent_result()


@app.periodic("0 9 * * MON")
def weekly() -> None: ...


def raised(call) -> Exception | None:
    try:
        call()
    except Exception as error:
        return error
    return None


def jobs() -> None:
    first = double.enqueue(21)
    assert first.result(WAIT) == follow.options(after=[first]).enqueue().result(WAIT) == 42
    assert isinstance(raised(lambda: double.enqueue(-1).result(WAIT)), TaskFailed)
    assert isinstance(raised(double.handle("missing").execution), Refused)
    later = double.options(delay=3600, unique_key="python").enqueue(1)
    later.cancel()
    assert later.execution()["state"] == "cancelled"
    with app.create_batch(on_success=double.prepare(0)) as batch:
        handles = app.enqueue_many(double.options(batch=batch).prepare(number) for number in (1, 2))
    assert batch.wait(WAIT)["state"] == "succeeded"
    assert [one.result(WAIT) for one in handles] == [2, 4]
    assert first.id in [one["execution_id"] for one in punctual.pages(app.client.list_executions, "default", page_size=3)]


async def async_jobs() -> None:
    handles = await asyncio.gather(*(double.options(sequence="python").enqueue_async(number) for number in (1, 2, 3)))
    assert [await one.result(WAIT) for one in handles] == [2, 4, 6]
    assert (await double.schedule_async("async", cron="0 8 * * MON", args=[1])).outcome == "created"


def schedules() -> None:
    app.sync_schedules()
    assert set(app.sync_schedules().values()) == {"unchanged"}
    assert double.schedule("user", cron="0 8 * * MON", args=[1]).outcome == "created"
    assert double.schedule_many([{"key": "user", "cron": "0 8 * * MON", "args": [1]}])["unchanged"] == 1
    assert (double.pause_schedule("user").state, double.resume_schedule("user").state) == ("paused", "active")
    assert {one.key for one in double.list_schedules()} == {"async", "user"}
    assert double.unschedule("user") and double.get_schedule("user") is None
    app.client.put_schedule("default", "python", {"rule": {"cron": "0 9 * * *"}})
    read = app.client.get_schedule("default", "python")
    assert app.client.put_schedule("default", "python", {**read, "priority": 7})["priority"] == 7


worker = app.worker()
running = threading.Thread(target=worker.run, daemon=True)
running.start()
jobs()
asyncio.run(async_jobs())
schedules()
worker.drain()
running.join(WAIT)
assert not running.is_alive()
