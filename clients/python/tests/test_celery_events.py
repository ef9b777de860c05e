"""Celery's events reach listeners in batches, and cost nothing without one."""

import contextlib
import secrets
import socket

import pytest
from conftest import until

from punctual.celery import _config, _events, _messages

pytestmark = pytest.mark.celery


@pytest.fixture
def site(celery_site):
    celery_site.configure(broker_transport=None)
    return celery_site


@contextlib.contextmanager
def listening(site, **options):
    """Yields a function that returns the events so far."""

    def received():
        with contextlib.suppress(socket.timeout):
            while True:
                connection.drain_events(timeout=0.01)
        return events

    events = []
    receiver = site.app.events.Receiver(site.app.connection(), {"*": events.append}, **options)
    with receiver.consumer_context() as (connection, _, _):
        yield received


def batches(site, state=None):
    return site.jobs(kind=_events.KIND, state=state)


def test_a_listener_sees_workers_and_tasks(site):
    site.configure(task_send_sent_event=True, event_exchange="shop.events")
    site.settings["broker_transport"] = "punctual.celery:Transport"  # the worker's library is not installed
    with listening(site) as everything, listening(site, routing_key="worker.#") as workers:
        worker, result = site.worker("prefork", 1, "-E", "--without-mingle"), site.send("fail")
        wanted = ["task-failed", "task-received", "task-sent", "task-started"]
        until(lambda: sorted(one["type"] for one in everything() if one.get("uuid") == result.id) == wanted)
        worker.terminate()
        until(lambda: "worker-offline" in str(workers()))
        assert {one["type"] for one in workers()} - {"worker-heartbeat"} == {"worker-online", "worker-offline"}
    assert [job["kind"] for job in site.jobs()] == ["fail"]


@pytest.mark.parametrize("serializer", ["json", "msgpack"])
def test_events_arrive_in_order_and_in_batches(site, serializer, caplog, monkeypatch):
    unpacked, decompress = [], _messages.decompress
    monkeypatch.setattr(_messages, "decompress", lambda text: unpacked.append(text) or decompress(text))
    site.configure(event_serializer=serializer)
    with listening(site) as received, site.app.events.default_dispatcher() as dispatcher:
        for number in range(300):
            dispatcher.send("task-custom", number=number, text=secrets.token_hex(300_000 if number == 0 else 700))
        until(lambda: len(received()) >= 299)
        assert [one["number"] for one in received()] == list(range(1, 300))
    assert 1 < len(unpacked) < 100
    assert batches(site) == []
    assert "the limit is 256 KiB" in caplog.text


def test_a_slow_listener_drops_events(site, monkeypatch, caplog):
    monkeypatch.setattr(_events, "BUFFER_MAX", 3)
    with listening(site) as received, site.app.events.default_dispatcher() as dispatcher:
        until(lambda: dispatcher.send("task-custom") or "too slow" in caplog.text)
        assert received()


def test_a_dead_listener_gets_a_few_batches_that_expire(site, monkeypatch):
    def send_from_new_processes():
        for _ in range(8):
            sender = _events._Sender(cluster, "celeryev")
            sender.new.append({})
            sender.flush(is_last=True)
            assert len(batches(site, "ready,leased")) <= 4

    cluster = _config.cluster(site.url)
    send_from_new_processes()
    assert batches(site) == []
    monkeypatch.setattr(_events, "_EXPIRY", "2s")
    monkeypatch.setattr(_events.Listener, "_run", lambda _: None)
    received = []
    listener = _events.Listener(cluster, "celeryev", received.append)
    # It freezes just after a claim.
    until(lambda: send_from_new_processes() or (listener._receive(0), received)[1])
    assert batches(site, "leased") == []
    send_from_new_processes()
    until(lambda: batches(site) == [])
    monkeypatch.setattr(_events, "_SILENCE_SECONDS_MAX", 0)
    send_from_new_processes()
    assert batches(site) == site.jobs() == []
    assert site.tenant not in str(site.client.call("GET", "/v1/problems"))
