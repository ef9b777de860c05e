"""Punctual as Celery's broker: Celery's features in each pool, and what the server shows about them."""

import contextlib
import math
import secrets
import subprocess
import sys
import uuid
from datetime import datetime, timedelta, timezone

import pytest
from celery import chord
from celery.exceptions import ChordError
from celery_site import Site
from conftest import PATIENCE, free_port, problem, until
from kombu import Connection, Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import OperationalError

import punctual
from punctual.celery import MessageTooLarge, Unsupported, _backlog

pytestmark = pytest.mark.celery
MONTH = 30 * 86_400


@pytest.fixture(scope="module", params=["prefork", "threads", "solo", "gevent"])
def site(request, node, redis_url):
    with contextlib.closing(Site(punctual.Client(node, timeout=PATIENCE), redis_url)) as site:
        site.pool = request.param
        worker = site.worker(site.pool)
        site.run("echo")
        yield site
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


def test_a_job_shows_the_name_and_the_arguments(site):
    result = site.send("echo", {"to": "Zoë"})
    assert result.get(PATIENCE) == {"to": "Zoë"}
    assert site.outcomes(result) == ["succeeded"]
    assert site.jobs(result, kind="echo")[0]["payload"]["json"][0] == [{"to": "Zoë"}]


def test_every_serializer_and_odd_value_arrives(site):
    for serializer in ("json", "pickle", "msgpack", "yaml"):
        assert site.run("echo", ["é", 1.5], serializer=serializer) == ["é", 1.5]
    deep = []
    for _ in range(70):
        deep = [deep]
    for value in (math.inf, 10**400, 2**70, "\udcff\0", deep, uuid.uuid4(), "x" * 1_000_000):
        assert site.run("echo", value) == value
    assert site.run("echo", 1, compression="gzip", headers={"at": datetime.now()}) == 1


def test_names_and_routes(site):
    assert site.run("_private name", 1, queue="Mail:High") == 1
    result = site.send("echo", 2, exchange="mail", routing_key="mail.reset")
    assert result.get(PATIENCE) == 2
    assert site.jobs(result)[0]["queue"].startswith("mail-high-")


def test_chains_groups_and_chords(site):
    add = site.app.tasks["add"]
    assert (add.s(1, 2) | chord([add.s(1), add.s(2)], add.s()) | add.s(1)).delay().get(PATIENCE) == 10


def test_a_failure_is_a_dead_letter_that_can_be_replayed(site):
    for task in ("fail", "late_fail"):
        result = site.send(task)
        assert site.outcomes(result) == ["dead: ValueError"]
        [job] = site.jobs(result)
        assert "celery_app.py" in job["attempts"][-1]["error"]["details"]["stack"]
        site.client.replay_execution(site.tenant, job["execution_id"], {})
        assert site.outcomes(result, 2) == ["dead: ValueError", "succeeded"]
        assert result.state == "SUCCESS"


def test_only_a_task_that_returned_has_succeeded(site):
    expired = site.send("echo", countdown=0.2, expires=0.1)
    for result, expected in [
        (expired, ["cancelled: expired"]),
        (site.send("fail", "retry"), ["cancelled: retried", "succeeded"]),
        (site.send("fail", "retry", 2), ["cancelled: retried", "dead: ValueError"]),
        (site.send("fail", "ignore"), ["cancelled: ignored or replaced"]),
        (site.send("late_fail", "reject"), ["dead: Reject"]),
        (site.send("fail", "requeue"), ["dead: Reject"]),
        (site.app.send_task("missing"), ["dead: NotRegistered"]),
    ]:
        assert site.outcomes(result, len(expected)) == expected
    assert (expired.state, site.starts(expired)) == ("REVOKED", [])
    assert site.run("late_fail", "requeue") is True
    if site.pool != "prefork":
        assert site.outcomes(site.send("fail", "exit")) == ["dead: WorkerLostError"]
    if site.pool in ("threads", "gevent"):
        assert site.outcomes(site.send("fail", "memory")) == ["dead: MemoryError"]


def test_a_job_without_a_valid_message_is_a_dead_letter(site):
    message = {"headers": {"task": "echo", "id": "1"}, "properties": {}, "content-type": "application/json"}
    for payload in (None, {"zlib": "AAAA"}, {**message, "text": "{"}, {**message, "json": [1]}):
        job = site.client.submit_execution(site.tenant, {"kind": "other", "queue": "celery", "payload": payload})
        assert site.client.get_execution(site.tenant, job["execution_id"], wait_ms=60_000)["state"] == "dead_lettered"


def test_a_delayed_task_waits_on_the_server(site):
    eta = datetime.now(timezone(timedelta(hours=9))).replace(microsecond=0) + timedelta(seconds=MONTH)
    result = site.send("echo", 1, eta=eta)
    [job] = site.jobs(result, state="waiting")
    assert datetime.fromisoformat(job["due_at"]) == eta
    site.client.reschedule_execution(site.tenant, job["execution_id"], {"delay": "0s"})
    assert result.get(PATIENCE) == 1


def test_a_revoked_task_never_starts(site):
    delayed, unsent = site.send("echo", countdown=MONTH), site.app.AsyncResult(str(uuid.uuid4()))
    delayed.revoke()
    site.app.control.revoke(unsent.id, reply=True, limit=1, timeout=PATIENCE)
    site.send("echo", task_id=unsent.id)
    for result in (delayed, unsent):
        assert site.outcomes(result) == ["cancelled: revoked"]
        until(lambda result=result: site.redis.exists(f"revoked:{result.id}"))
        assert (result.state, site.starts(result)) == ("REVOKED", [])


def test_inspect_and_ping(site):
    assert site.app.control.ping(limit=1, timeout=PATIENCE) == [{"w0@test": {"ok": "pong"}}]
    assert "echo" in site.app.control.inspect(["w0@test"], timeout=PATIENCE).registered()["w0@test"]
    assert site.jobs(queue="celery.control")
    assert "celery.control" not in {job["queue"] for job in site.jobs()}


@pytest.mark.extended
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_time_limits_and_termination(celery_site, pool):
    celery_site.worker(pool)
    running = celery_site.blocked()
    assert celery_site.outcomes(celery_site.send("block", time_limit=0.5)) == ["dead: TimeLimitExceeded"]
    celery_site.app.control.revoke(running.id, destination=["w0@test"], terminate=True)
    assert celery_site.outcomes(running) == ["cancelled: terminated"]
    assert celery_site.run("echo", 1) == 1


def test_priorities_protocol_1_and_revoking_without_a_worker(celery_site):
    site = celery_site
    member = site.app.tasks["echo"].s().set(task_id=str(uuid.uuid4()))
    joined = chord([member], site.app.tasks["add"].s()).delay()
    site.app.control.revoke(member.id)
    low, first, second = site.send("echo", priority=9), site.send("echo"), site.send("echo", priority=0)
    site.configure(task_protocol=1, broker_transport_options={"priority_order": "rabbitmq"})
    third = site.send("echo", priority=8)
    site.worker("solo")
    low.get(PATIENCE)
    assert site.echoed() == [first.id, second.id, third.id, low.id]
    assert site.outcomes(third) == ["succeeded"]
    assert isinstance(joined.get(PATIENCE, propagate=False), ChordError)


def test_purge(celery_site):
    result = celery_site.send("echo")
    assert celery_site.app.control.purge() == 1
    assert celery_site.outcomes(result) == ["cancelled: purged"]


@pytest.mark.parametrize("labels", [{}, {"task_id": "1"}])
def test_a_large_purge_cancels_only_celerys_jobs(celery_site, labels, monkeypatch):
    site = celery_site
    monkeypatch.setattr(_backlog, "_BULK_MIN", 3)
    # Otherwise another test's worker would take the job that requires no labels.
    site.client.pause_tenant(site.tenant, {})
    results = [site.send("echo"), site.send("echo"), site.send("echo", countdown=MONTH)]
    site.client.submit_execution(site.tenant, {"kind": "other", "queue": "celery", "labels": labels})
    site.send("add", queue="other")
    with site.app.connection() as connection:
        connection.Producer().publish({}, routing_key="celery")
        assert connection.default_channel.queue_purge("celery") == 4
    assert {job["kind"] for job in site.jobs() if not job["finished_at"]} == {"other", "add"}
    assert [site.outcomes(result) for result in results] == [["cancelled: purged"]] * 3
    assert (site.tenant in str(site.client.list_operations())) == (not labels)


def length(site, queue="celery", **options):
    with site.app.connection() as connection:
        return connection.default_channel.queue_declare(queue, **options).message_count


def test_a_declaration_counts_the_tenants_ready_tasks(celery_site, caplog):
    site = celery_site
    site.send("echo"), site.send("echo"), site.send("echo", countdown=MONTH), site.send("echo", queue="Mail:High")
    Site(site.client, site.settings["result_backend"]).send("echo")
    for passive in (False, True):
        assert [length(site, queue, passive=passive) for queue in ("celery", "Mail:High", "unused")] == [2, 1, 0]
    assert "cannot count" not in caplog.text
    site.client.submit_execution(site.tenant, {"kind": "other", "queue": "celery", "requires": {"gpu": "yes"}})
    [own] = site.client.queue_stats("celery", tenant=site.tenant, requires=f"celery.tenant={site.tenant}")["tenants"]
    assert length(site, passive=True) == own["backlog"]["ready"] == 2


def test_a_count_is_one_request_and_its_failure_fails_no_declaration(celery_site, mock, caplog):
    stats = 200, {"backlog": {}, "tenants": [{"tenant": "default", "backlog": {"ready": 10**6}}]}
    page = 200, {"items": [{"requires": {"celery.tenant": "default"}}], "next_cursor": None}
    server = mock(lambda request: stats if "/stats" in request.path else page)
    celery_site.configure(broker_url=server.url.replace("http", "punctual"))
    assert length(celery_site, passive=True) == 10**6
    assert [one.path.split("?")[0] for one in server.requests if "/schedules" not in one.path] == ["/v1/queues/celery/stats"]
    for status in (403, 503):
        stats = status, problem(status, "failed")
        assert (length(celery_site), length(celery_site, passive=True)) == (0, 1)
    assert "cannot count the tasks in the queue celery" in caplog.text


def test_request_timeout_limits_the_retries_of_delay(celery_site, mock):
    busy = 503, problem(503, "overloaded"), {"Retry-After": "6"}
    server = mock(lambda request: busy if request.body else (200, {"items": []}))
    celery_site.configure(broker_url=server.url.replace("http", "punctual"), broker_transport_options={"request_timeout": 5})
    with pytest.raises(OperationalError):
        celery_site.send("echo", retry=False)
    assert len([request for request in server.requests if request.body]) == 1


def test_the_channel_is_no_redis_client(celery_site):
    with celery_site.app.connection() as connection, pytest.raises(AttributeError, match=r"not Redis.*queue_declare"):
        connection.default_channel.client.llen("celery")


def test_unsupported_things_raise(celery_site):
    site = celery_site
    with pytest.raises(MessageTooLarge, match=r"echo .* after compression .*256 KiB"):
        site.send("echo", secrets.token_hex(300_000))
    with pytest.raises(Unsupported, match="no queue is bound"):
        site.send("echo", exchange="mail", routing_key="other")
    with pytest.raises(Unsupported, match="Flower"), site.app.connection() as connection:
        site.app.events.Receiver(connection).capture(limit=1, timeout=PATIENCE)
    for settings, error, text in [
        ({"task_queues": [Broadcast("all")], "task_default_queue": "all"}, Unsupported, "Broadcast"),
        ({"result_backend": "rpc://"}, Unsupported, "rpc://"),
        ({"broker_transport_options": {"lease": "1m"}}, Unsupported, "lease"),
        ({"broker_url": site.settings["result_backend"]}, Unsupported, "remove the setting broker_transport"),
        ({"broker_url": f"{site.url}-missing"}, punctual.Refused, "tenant_not_found"),
        ({"broker_url": f"punctual://127.0.0.1:{free_port()}"}, OperationalError, "cannot reach Punctual"),
    ]:
        before = dict(site.settings)
        site.configure(**settings)
        with pytest.raises(error, match=text):
            site.send("echo")
        site.settings = before
    assert site.jobs() == []


def test_a_publish_that_celery_retries_keeps_its_idempotency_key(celery_site, mock):
    replies = [(201, {"execution_id": "e"}), (429, problem(429, "overloaded"), {"Retry-After": "60"})]
    server = mock(lambda request: replies.pop() if request.body else (200, {"items": []}))
    celery_site.configure(broker_url=server.url.replace("http", "punctual"))
    celery_site.send("echo", countdown=0.001)
    first, second = [(request.headers["Idempotency-Key"], request.body) for request in server.requests if request.body]
    assert first == second


def test_only_our_producers_skip_a_queue_that_they_have_declared(celery_site, monkeypatch):
    copies, bind = [], Queue.bind
    monkeypatch.setattr(Queue, "bind", lambda queue, channel: copies.append(queue) or bind(queue, channel))

    def count_copies(connection, **options):
        copies.clear()
        queue = Queue("letters", Exchange("post", "topic"), "letter.#", **options)
        with connection:
            for _ in range(3):
                connection.Producer().publish({}, exchange="post", routing_key="letter.a", declare=[queue], retry=True)
        return len(copies)

    assert count_copies(celery_site.app.connection()) == 1
    assert count_copies(celery_site.app.connection(), auto_delete=True) == 3
    assert len(celery_site.jobs()) == 6
    assert count_copies(Connection("memory://")) == 3


CHECKED = """
from celery import Celery
from celery.schedules import crontab
app = Celery("shop", backend="rpc://")
app.conf.broker_transport_options = {"visibility_timeout": 1}
app.conf.task_routes = {"a": {"queue": "Mail"}}
app.conf.beat_schedule = {"report": {"task": "a", "schedule": crontab(0, 9)}}
"""


def test_the_check_command(tmp_path):
    def check(*words):
        command = [sys.executable, "-m", "punctual.celery", "check", *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    (tmp_path / "shop.py").write_text(CHECKED)
    done = check("shop")
    assert done.returncode == 1
    for line in (
        "refused  the result backend rpc://",
        "differs  broker_transport_options: visibility_timeout is ignored",
        "differs  priority counts only within a queue",
        "differs  messages in chains and chords contain results",
        "differs  queue Mail is listed as mail-",
        "works    beat entry 'report': 0 9 * * * in UTC",
    ):
        assert line in done.stdout
    assert check("shop", "--only", "beat").returncode == 0
    assert "cannot load the Celery application missing" in check("missing").stderr
