"""Hooks, errors to retry, default options, slots for each queue, and handlers that do not stop."""

import asyncio
import contextlib
import pickle
import threading

import pytest
from conftest import PATIENCE, serving, until

import punctual
from punctual import _hooks, testing

AT_ONCE = {"initial_backoff": "0s"}


class HttpError(ConnectionError):
    def __init__(self, code, body):
        super().__init__(f"status {code}")
        self.code, self.body, self.lock = code, body, threading.Lock()


@pytest.mark.parametrize("error", [HttpError(500, "a"), punctual.RetryIn(1), OSError(2, "missing", "a"), SystemExit(3)])
def test_an_error_leaves_a_child_process_with_its_class_message_and_attributes(error):
    received = pickle.loads(_hooks.pickled(error))
    assert (type(received), str(received)) == (type(error), str(error))
    assert vars(received) == {name: one for name, one in vars(error).items() if name != "lock"}


def recorded(app):
    seen = []
    app.on_succeeded(lambda job, result: seen.append(result))

    @app.on_failed
    async def record(job, error, final):
        seen.append((type(error), final))

    return seen


def test_a_hook_can_tell_which_task_ended(app):
    seen, work = [], app.task(name="work")(lambda: None)
    app.on_succeeded(lambda job, result: seen.append(job.kind))
    with testing.capture(app, inline=True):
        work.enqueue()
    assert seen == ["work"]


@pytest.mark.parametrize("is_fake", [False, True])
def test_on_enqueued_gets_each_new_job_once(app, queue, is_fake):
    seen, work = [], app.task(name="work")(lambda: None)
    unique = work.options(unique_key=queue)
    app.on_enqueued(lambda *_: 1 / 0)
    app.on_enqueued(lambda execution_id, submission: seen.append((execution_id, submission.kind)))
    with testing.capture(app) if is_fake else contextlib.nullcontext():
        handles = [unique.enqueue(), unique.enqueue(), asyncio.run(work.enqueue_async())]
        handles += app.enqueue_many([work.prepare(), unique.prepare()])
    assert seen == [(handles[at].id, "work") for at in (0, 2, 3)]


@pytest.mark.parametrize(
    ("options", "error", "finals"),
    [
        ({}, KeyError(), [False, True]),
        ({"retry_on": [OSError]}, ConnectionError(), [False, True]),
        ({"retry_on": OSError}, KeyError(), [True]),
        ({"retry_on": []}, punctual.RetryIn(0), [False, True]),
        ({"retry": {"non_retryable": ["LookupError"]}}, KeyError(), [True]),
    ],
)
def test_on_failed_says_whether_the_job_runs_again(client, queue, options, error, finals):
    app = punctual.App(client=client, defaults={"queue": queue, "max_attempts": 2, "retry": AT_ONCE})
    app.on_failed(lambda *_: 1 / 0)
    seen = recorded(app)

    @app.task(**options)
    def work():
        raise error

    with serving(app.worker(stop_grace=PATIENCE)), pytest.raises(punctual.TaskFailed):
        work.enqueue().result(PATIENCE)
    assert sorted(seen) == [(type(error), final) for final in finals]


@pytest.mark.parametrize(("error", "entry"), [(KeyError, "LookupError"), (LookupError, None), (OSError, None)])
def test_the_base_class_that_prevents_a_retry_is_named(app, caplog, error, entry):
    @app.task(max_attempts=1, retry={"non_retryable": ["LookupError"]})
    def work():
        raise error

    handle = work.enqueue()
    with serving(app.worker()), pytest.raises(punctual.TaskFailed):
        handle.result(PATIENCE)
    assert handle.execution()["attempts"][0]["error"]["details"].get("non_retryable") == entry
    assert caplog.text.count("is a subclass of LookupError") == bool(entry)


def test_the_fake_calls_hooks_for_each_job_of_a_bulk_task():
    app = punctual.App()
    seen, error = recorded(app), KeyError()
    work = app.bulk_task(name="work")(lambda items: [(1, 2), error, error])
    with testing.capture(app) as queue:
        app.enqueue_many(map(work.prepare, "abc"))
        queue.run_all()
    assert seen == [(1, 2), (KeyError, True), (KeyError, True)]


def test_options_override_defaults_and_mistakes_are_named():
    app = punctual.App(defaults={"priority": 1, "max_attempts": 2, "labels": {"a": "app"}})
    work = app.task(name="work", priority=2, labels={"b": "task"})(lambda: None)
    body = work.options(retry={"max_attempts": 3}).prepare().body
    assert (body["priority"], body["retry"], body["labels"]) == (2, {"max_attempts": 3}, {"a": "app", "b": "task"})
    for call, words in [
        (lambda: punctual.App(defaults={"delay": 1}), "unknown option 'delay'"),
        (lambda: app.task(retry_on=["KeyError"]), "exception classes"),
        (lambda: work.options(retry_on=KeyError), "where the task is defined"),
        (lambda: app.worker(queue_slots={"mail": 0}), "1 or more"),
        (lambda: app.worker(confirm="all"), "singly"),
    ]:
        with pytest.raises((TypeError, ValueError), match=words):
            call()


def test_a_queue_has_slots_of_its_own(app, queue):
    proceed, started, startups, seen = threading.Event(), [], [], recorded(app)
    app.on_startup(lambda: startups.append(1))
    slow = app.task(name="slow", queue=f"{queue}-slow")(lambda: started.append(1) or proceed.wait(PATIENCE))
    quick = app.task(name="quick")(lambda: len(started))
    app.enqueue_many(slow.prepare() for _ in range(3))
    with serving(app.worker(slots=1, queue_slots={f"{queue}-slow": 2})):
        until(lambda: len(started) == 2)
        assert quick.enqueue().result(PATIENCE) == 2
        proceed.set()
        until(lambda: len(seen) == 4)
    assert startups == [1]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_worker_is_unhealthy_until_its_overdue_handlers_return(app, is_async, caplog):
    proceed, seen = threading.Event(), recorded(app)

    async def block_the_loop():
        proceed.wait(PATIENCE)

    function = block_the_loop if is_async else lambda: proceed.wait(PATIENCE)
    handle = app.task(name="hang", timeout=0.5, max_attempts=1_000, retry=AT_ONCE)(function).enqueue()
    quick = app.task(name="quick")(lambda: 7)
    with serving(app.worker(slots=100 if is_async else 1, stop_grace=0.01)) as worker:
        assert ("event loop" if is_async else "every slot") in until(lambda: worker._health_problem("/healthz"))
        proceed.set()
        assert quick.enqueue().result(PATIENCE) == 7
        until(lambda: not worker._health_problem("/healthz") and (punctual.Stopped, False) in seen)
    assert f"hang {handle.id} is overdue" in caplog.text


def test_a_periodic_task_takes_the_options_of_its_rule_and_shows_its_warnings(app, queue, caplog):
    work = app.task(name="work")(lambda: None)
    app.periodic("0 9 1-7 * MON", name="either")(work)
    app.periodic("0 9 1-7 * MON", name="both", day_match="and", jitter=60)(work)
    for _ in ("created", "unchanged"):
        caplog.clear()
        app.sync_schedules()
        assert [line.split(":")[0] for line in caplog.messages if "day_match" in line] == [f"schedule {queue}.either"]
    assert app.client.get_schedule("default", f"{queue}.both")["rule"]["jitter"] == "1m"
