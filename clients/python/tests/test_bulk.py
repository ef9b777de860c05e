"""Bulk handlers: many jobs in one call, and an outcome for each."""

import threading
from dataclasses import dataclass
from datetime import date
from typing import Union

import pytest
from conftest import PATIENCE, serving, until
from test_worker import ended, submit

import punctual
from punctual import _bulk, _leases, testing


@dataclass
class Document:
    number: int
    day: date


def test_each_job_gets_its_own_outcome(app, client, queue):
    sizes = []

    @app.bulk_task(max_size=6, max_wait=3_600, retry={"initial_backoff": "1h"})
    async def index(documents: list[Document]) -> list[Union[date, Exception]]:
        sizes.append(len(documents))
        for document, job in zip(documents, punctual.current_jobs()):
            job.progress(document.number)
        outcomes = {1: punctual.NotRetryable("bad"), 2: KeyError("later"), 3: punctual.GiveBack(3_600)}
        return [outcomes.get(one.number, one.day) for one in documents]

    invalid = submit(client, queue, "no document", kind="index", retry={"initial_backoff": "1h"})
    handles = app.enqueue_many(index.prepare(Document(number, date(2030, 1, number + 1))) for number in range(5))
    with serving(app.worker(slots=1)):
        assert [handles[at].result(PATIENCE) for at in (0, 4)] == [date(2030, 1, 1), date(2030, 1, 5)]
    executions = [handle.execution() for handle in handles]
    assert sizes == [5]
    assert [one["state"] for one in executions[1:3]] == ["dead_lettered", "backing_off"]
    assert [(one["attempts_started"], one["progress"]) for one in executions[1:4]] == [(1, 1), (1, 2), (0, 3)]
    assert "does not match" in client.get_execution("default", invalid)["attempts"][0]["error"]["message"]


def test_a_call_takes_one_slot_and_last_attempts_do_not_wait(client, queue):
    worker, sizes, other_ran = punctual.Worker(queue, client, slots=2), [], threading.Event()
    worker.job("other")(lambda job: other_ran.set())

    @worker.bulk_job("work", max_size=50, max_wait=3_600)
    def work(jobs):
        sizes.append(len(jobs))
        assert other_ran.wait(PATIENCE)
        return [job.payload for job in jobs]

    submitted = [submit(client, queue, number) for number in range(20)]
    with serving(worker):
        until(lambda: sizes)
        submit(client, queue, kind="other")
        assert [ended(client, one)["result"] for one in submitted] == list(range(20))
    assert sizes == [20]


def test_jobs_that_arrive_later_join_and_a_drain_releases_them(client, queue):
    worker, sizes = punctual.Worker(queue, client), []
    worker.bulk_job("work", max_size=2, max_wait=3_600)(lambda jobs: sizes.append(len(jobs)))
    with serving(worker):
        submitted = []
        for _ in range(3):
            submitted.append(submit(client, queue, retry={}))
            until(lambda: client.get_execution("default", submitted[-1])["state"] != "ready")
    states = [client.get_execution("default", one) for one in submitted]
    assert sizes == [2]
    assert [(one["state"], one["attempts_started"]) for one in states] == [("succeeded", 1)] * 2 + [("ready", 0)]


def test_the_call_starts_after_max_wait_and_stops_when_all_its_jobs_do(monkeypatch):
    now, started = 1_000.0, []
    for module in (_leases, punctual.job):
        monkeypatch.setattr(module, "monotonic", lambda: now)
    leases = _leases.Leases(1, None, lambda job, *_: started.append(job), {"test": _bulk.limits(10, 0.25)})
    with leases.lock:
        leases.add([testing.make_job(execution_id=name) for name in "abc"], now)
        leases.collection_to_fill().claimed_at = now
        assert (leases.check_timers(now), started) == (now + 0.25, [])
        leases.jobs["c", 1, 1]._stop("a cancel was requested")
        now += 0.25
        leases.check_timers(now)
    [group] = started
    assert [job.execution_id for job in group.members] == ["a", "b"]
    assert [report["action"] for _, report in leases.take_reports()] == ["release"]
    group.members[0]._stop("the lease was lost")
    group.check()
    group.members[1]._stop("the lease was lost")
    assert group.stop_requested.is_set()


@pytest.mark.parametrize(
    ("returned", "words"), [([1], "1 outcomes for 2 jobs"), ("ok", "type str"), (OSError("down"), "down")]
)
def test_a_wrong_return_value_or_an_exception_fails_every_job(returned, words):
    app = punctual.App()

    @app.bulk_task()
    def work(items):
        if isinstance(returned, Exception):
            raise returned
        return returned

    with testing.capture(app):
        for handle in [work.enqueue(number) for number in range(2)]:
            with pytest.raises(punctual.TaskFailed, match=words):
                handle.result()


def test_the_fake_respects_max_size_and_items_keep_their_types():
    app, calls, wrapped = punctual.App(), [], []
    work = app.bulk_task(name="work", max_size=2)(lambda items: calls.append(items))

    @app.middleware
    def count(job):
        wrapped.append(job.execution_id)
        yield

    with testing.capture(app) as queue:
        for item in [(1, 2), {1: b"x"}, None]:
            work.enqueue(item)
        queue.run_all()
    assert (calls, wrapped) == ([[(1, 2), {1: b"x"}], [None]], ["test-1", "test-3"])


def test_mistakes_name_the_fix():
    app = punctual.App()
    for call, words in [
        (lambda: app.bulk_task(max_size=1_001), "max_size must"),
        (lambda: app.bulk_task(max_wait="1s"), "max_wait must"),
        (lambda: app.bulk_task(name="two")(lambda items, more: None), "exactly one parameter"),
        (lambda: app.bulk_task(name="one")(lambda items: None).prepare(1, 2), "one item"),
    ]:
        with pytest.raises((TypeError, ValueError), match=words):
            call()


def test_an_exception_class_is_a_failure():
    group = _bulk.Group([testing.make_job(), testing.make_job()])
    assert list(map(type, group.outcomes([punctual.NotRetryable, punctual.RetryIn]))) == [punctual.NotRetryable, TypeError]


def test_each_job_has_its_own_parent(app):
    task = app.task(name="parent")(lambda: 0)
    jobs = [testing.make_job(parents=[{**testing.make_parent(task, name), "execution_id": name}]) for name in "ab"]
    assert [task.parent_result(job) for job in jobs] == ["a", "b"]
    with testing.running(_bulk.Group(jobs)), pytest.raises(punctual.ResultUnavailable, match="different parents"):
        task.parent_result()


@pytest.mark.parametrize("language", ["python", "typescript"])
def test_a_parent_with_a_changed_result_is_marked(language):
    job = testing.make_job(parents=[{"result": 1, "result_types": {language: {"problem": "changed"}}}])
    assert job.parents[0]["result"] == {"result_left_out": True, "reason": "changed"}
