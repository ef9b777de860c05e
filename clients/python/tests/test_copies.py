"""Public objects can be copied and pickled, and the fakes print the same in each run. Private members must not end that."""

import asyncio
import copy
import pickle
import time

import pytest
from conftest import PATIENCE

import punctual
from punctual import testing

WAYS = {"copy": copy.copy, "deepcopy": copy.deepcopy, "pickle": lambda value: pickle.loads(pickle.dumps(value))}
# The classes that no release could copy or pickle, because they hold locks or closures.
FAILING = {
    "copy": set(),
    "deepcopy": {"Worker", "JobLogHandler"},
    "pickle": {"Worker", "JobLogHandler", "AsyncTask"},
}
# Python copies an error by passing its message to the constructor, which these have never accepted.
NOT_COPIED = {"BatchError", "Refused", "SchedulesRejected", "TaskFailed"}


def add(a: int, b: int) -> int:
    return a + b


async def wait() -> None: ...


def index(numbers: list[int]) -> None: ...


def samples():
    """An instance of each public class. Decorated tasks cannot be pickled, because they replace their function."""
    app = punctual.App("shop")
    task = app.task(add)
    app.client = fake = testing.FakeClient(app)
    handle, other = task.enqueue(1, 2), punctual.App()
    with testing.capture(app):
        async_handle = asyncio.run(task.enqueue_async(1, 2))
    batch, async_batch = other.batch("a"), other.async_batch("a")
    return [
        punctual.App().task(wait), punctual.App().bulk_task()(index),
        app, task, task.options(priority=1), task.prepare(1, 2), fake, fake.enqueued[0],
        handle, async_handle, batch, async_batch, task.schedule("ann", cron="@daily", args=[1, 2]), task.get_schedule("ann"),
        punctual.Client(token="secret"), punctual.AsyncClient(token="secret"), app.worker(), punctual.JobLogHandler(),
        testing.make_job(), punctual.Error("a"), punctual.Unavailable("a"), punctual.ResultUnavailable("a"),
        punctual.GiveBack(1), punctual.RetryIn(1), punctual.NotRetryable("a"), punctual.Stopped("a"),
    ]  # fmt: skip


def test_every_public_class_has_a_sample():
    public = {name for name in punctual.__all__ if isinstance(getattr(punctual, name), type)}
    sampled = {kind.__name__ for one in samples() for kind in type(one).__mro__}
    assert public - sampled == NOT_COPIED


@pytest.mark.parametrize("way", WAYS)
def test_public_objects_can_be_copied(way):
    failed = {}
    for one in samples():
        try:
            assert type(WAYS[way](one)) is type(one)
        except Exception as error:
            failed[type(one).__name__] = error
    assert failed.keys() == FAILING[way], failed


@pytest.mark.parametrize("way", ["deepcopy", "pickle"])
def test_a_copy_of_a_fake_records_its_own_jobs(way):
    app = punctual.App("shop")
    task = app.task(add)
    app.client = fake = testing.FakeClient(app)
    task.options(sequence="a").enqueue(1, 2)
    other = WAYS[way](task)
    assert other.options(sequence="a").enqueue(3, 4).result() == 7
    assert [one.state for one in fake.enqueued] == ["ready"]


@pytest.mark.parametrize("way", WAYS)
def test_a_copy_of_a_used_client_works_and_only_a_shallow_one_shares_the_write_epoch(way, app, queue):
    def submit(client):
        return client.submit_execution("default", {"kind": "k", "queue": queue, "sequence": {"key": queue}})

    submit(app.client)
    asyncio.run(submit(app.async_client))
    other = WAYS[way](app.client)
    assert submit(other)["queue"] == queue and other.timeout == PATIENCE
    assert (other._epochs.current().header == app.client._epochs.current().header) == (way == "copy")
    twin = WAYS[way](app)
    assert asyncio.run(submit(twin.async_client))["queue"] == queue
    assert twin.async_client._failover.epochs is twin.client._failover.epochs


def test_the_fakes_print_the_same_in_each_run():
    def snapshot():
        app = punctual.App("shop")
        task = app.task(add)
        with testing.capture(app) as queue:
            first = task.options(delay=60, unique_key="a", keep_latest=True, max_wait=90).enqueue(1, 2)
            with app.create_batch(on_success=task.prepare(0, 0)) as batch:
                task.options(batch=batch, after=[first]).enqueue(3, 4)
            task.options(sequence="a").enqueue(5, 6)
            scheduled = task.schedule("ann", cron="@daily", args=[7, 8])
            queue.trigger(task, "ann")
            queue.run_all()
            assert queue.enqueued[0].due_at.timestamp() > time.time() - PATIENCE
            return repr([queue.enqueued, first, first.execution(), batch.get(), scheduled, task.get_schedule("ann")])

    assert snapshot() == snapshot()
