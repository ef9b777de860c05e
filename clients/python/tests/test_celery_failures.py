"""Celery's delivery rules hold when workers, pool children and the leader die."""

import contextlib
import os
import runpy
import secrets
import signal
import ssl
import subprocess

import pytest
from celery import chord
from celery.exceptions import ChordError, WorkerLostError
from celery_site import Site
from conftest import HERE, PATIENCE, free_port, until

import punctual
from punctual.celery._receiver import STARTED, reference

pytestmark = [pytest.mark.celery, pytest.mark.extended]
LEASE = 5


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_a_killed_worker(celery_site, pool):
    site = celery_site
    site.configure(broker_transport_options={"lease": LEASE})
    worker = site.worker(pool, 2, "--without-mingle")
    late = [] if pool == "solo" else [site.blocked("late_block")]
    once = site.blocked()
    prefetched = [site.send("echo") for _ in range(3)]
    until(lambda: len(site.jobs(kind="echo", state="leased")) == 3)
    site.kill(worker)
    for result in (once, *late):
        site.unblock(result)
    site.configure(broker_transport_options={})
    site.worker(pool)
    assert (site.outcomes(once), len(site.starts(once))) == (["dead: WorkerLostError"], 1)
    for result in (*late, *prefetched):
        assert (site.outcomes(result), len(site.starts(result))) == (["succeeded"], 2 if result in late else 1)


def test_killed_pool_children(celery_site):
    site = celery_site
    site.worker()
    once, late = site.blocked(), site.blocked("late_block")
    for result in (once, late):
        os.kill(site.starts(result)[0], signal.SIGKILL)
        site.unblock(result)
    assert (site.outcomes(once), len(site.starts(once))) == (["dead: WorkerLostError"], 1)
    assert (site.outcomes(late), len(site.starts(late))) == (["succeeded"], 2)


def test_a_task_that_never_yields_outlasts_its_lease(celery_site):
    site = celery_site
    site.configure(broker_transport_options={"lease": LEASE})
    results = []
    for pool in ("solo", "gevent"):
        site.worker(pool, 1, "-Q", pool, "--without-mingle")
        results.append(site.send("late_compute", LEASE * 1.5, queue=pool))
    for result in results:
        assert (site.outcomes(result), len(site.starts(result))) == (["succeeded"], 1)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_warm_shutdown_returns_prefetched_tasks_and_reports_running_ones(celery_site, pool):
    site = celery_site
    worker = site.worker(pool, 1, "--without-mingle")
    running, prefetched = site.blocked(), site.send("echo")
    until(lambda: site.jobs(prefetched, state="leased"))
    worker.terminate()
    until(lambda: site.jobs(prefetched, state="ready"))
    site.unblock(running)
    assert worker.wait(PATIENCE) == 0
    assert site.outcomes(running) == ["succeeded"]
    assert site.starts(prefetched) == []


def test_stopping_a_busy_worker_loses_no_task(celery_site):
    site = celery_site
    results = [site.send("echo") for _ in range(100)]
    for _ in range(3):
        wanted, worker = min(len(site.echoed()) + 5, 100), site.worker("prefork", 2, "--without-mingle")
        until(lambda wanted=wanted: len(site.echoed()) >= wanted)
        worker.terminate()
        worker.wait(PATIENCE)
    site.worker("prefork", 2, "--without-mingle", "--max-tasks-per-child=20")
    assert [site.outcomes(result) for result in results] == [["succeeded"]] * 100
    assert sorted(site.echoed()) == sorted(result.id for result in results)


def test_a_cold_shutdown(celery_site):
    site = celery_site
    worker = site.worker()
    once, late = site.blocked(), site.blocked("late_block")
    worker.send_signal(signal.SIGQUIT)
    assert site.outcomes(once) == ["dead: Terminated"]
    until(lambda: site.jobs(late, state="ready"))


def test_a_soft_shutdown_reports_the_tasks_that_finished(celery_site):
    site = celery_site
    site.configure(worker_soft_shutdown_timeout=3)
    worker = site.worker("prefork", 5, "--without-mingle", stderr=subprocess.PIPE)
    once, late = site.blocked(), site.blocked("late_block")
    finished = [site.blocked(), site.blocked("late_block"), site.blocked("late_block", True)]
    site.stop_softly(worker, finished)
    assert [job["state"] for result in finished for job in site.jobs(result)] == ["succeeded", "succeeded", "dead_lettered"]
    assert site.outcomes(once) == ["dead: Terminated"]
    until(lambda: site.jobs(late, state="ready"))


@pytest.mark.parametrize("is_on", [True, False])
def test_the_application_learns_of_a_lost_task_if_it_asks(celery_site, is_on):
    site, tasks = celery_site, celery_site.app.tasks
    errback = tasks["echo"].si("told")
    told, joined = errback.freeze(), chord([tasks["echo"].s()], tasks["add"].s()).delay()
    lost = [site.send("echo", link_error=errback), site.send("echo", expires=0.001), site.send("late_echo")]
    stored = site.send("echo", link_error=errback)
    site.app.backend.mark_as_done(stored.id, 7)
    # A worker records the starts, and dies.
    claim = {"worker_id": site.tenant, "queues": ["celery"], "labels": {"celery.tenant": site.tenant}, "max": 9}
    leases = [{**reference(one), "progress": STARTED} for one in site.client.claim(claim)["leases"]]
    site.client.renew_leases({"worker_id": site.tenant, "leases": leases})
    site.client.sign_off_worker(site.tenant)
    site.configure(broker_transport_options={"fail_lost_tasks": True} if is_on else {})
    site.worker("solo", 1, "--without-mingle")
    for result in (*lost, stored, *joined.parent.results):
        assert (site.outcomes(result), site.starts(result)) == (["dead: WorkerLostError"], [])
    assert (stored.result, len(site.jobs(told))) == (7, is_on)
    assert {result.state for result in (*lost, joined)} == {"FAILURE" if is_on else "PENDING"}
    assert isinstance(lost[0].result, WorkerLostError) == is_on


def test_only_a_callback_that_is_too_large_is_a_dead_letter(celery_site):
    site = celery_site
    noise, echo = site.app.tasks["noise"], site.app.tasks["echo"]
    site.worker("solo", 1, "--without-mingle")
    joined = chord([noise.s(150_000), noise.s(150_000)], echo.s()).delay()
    assert isinstance(joined.get(PATIENCE, propagate=False), ChordError)
    # Result backends without a counter poll for the chord's end.
    polled = (callback := echo.s()).freeze()
    site.app.backend.fallback_chord_unlock(joined.parent, callback, countdown=0)
    chained = (noise.s(300_000) | echo.s()).delay().parent
    for result in (joined, polled, chained):
        assert site.outcomes(result) == ["dead: MessageTooLarge"]
    assert chord([noise.s(300_000, sends=True)], echo.s()).delay().get(PATIENCE) == [None]
    assert len(site.jobs(state="dead_lettered,ready")) == 3


def test_a_ping_to_a_dead_worker_raises_no_problem(celery_site):
    site = celery_site
    dead, _ = site.worker("solo"), site.worker("solo")
    until(lambda: len(site.app.control.ping(limit=2)) == 2)
    # The surplus reply to one ping must not count for the next.
    assert [len(site.app.control.ping(limit=1, timeout=PATIENCE)) for _ in range(5)] == [1] * 5
    site.kill(dead)
    assert site.app.control.ping(limit=1, timeout=PATIENCE) == [{"w1@test": {"ok": "pong"}}]
    until(lambda: not site.jobs(queue="celery.control", state="ready"))
    assert not site.jobs(queue="celery.control", state="expired,dead_lettered")
    assert site.tenant not in str(site.client.call("GET", "/v1/problems"))


def test_every_task_runs_once_while_leaders_die(tmp_path, redis_url, monkeypatch):
    cluster = runpy.run_path(str(HERE.parents[1] / "tests/test_nodes.py"))["Cluster"](tmp_path / "cluster")
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.run, "stop", "--signal", "KILL")
        monkeypatch.setenv("PUNCTUAL_TOKEN", cluster.environment["PUNCTUAL_TOKEN"])
        site = stack.enter_context(contextlib.closing(Site(cluster.new_client(), redis_url)))
        site.worker(), site.worker("threads")
        results = [site.blocked()]
        for _ in range(2):
            results += [site.send(task, countdown=n / 30) for n in range(30) for task in ("echo", "late_echo")]
            killed = cluster.kill_leader()
            results += [site.send("echo") for _ in range(20)]
            cluster.run("start", str(killed))
        site.unblock(results[0])
        until(lambda: not site.jobs(queue="celery", state="waiting,ready,leased,backing_off"))
        jobs = sorted((job["labels"]["task_id"], job["state"]) for job in site.jobs(queue="celery"))
        assert jobs == sorted((result.id, "succeeded") for result in results)
        assert {len(site.starts(result)) for result in results} == {1}
        until(lambda: len(site.app.control.ping(limit=2)) == 2)


def test_tls_and_a_token_for_one_tenant(tmp_path, redis_url, spawn):
    options = (
        "req -x509 -newkey rsa:2048 -nodes -keyout key -out certificate -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(["openssl", *options.split()], cwd=tmp_path, check=True, capture_output=True)
    address, admin, ca_file = f"127.0.0.1:{free_port()}", f"punctual_{secrets.token_hex(32)}", str(tmp_path / "certificate")
    (tmp_path / "admin").touch(0o600)
    (tmp_path / "admin").write_text(admin)
    (tmp_path / "node.toml").write_text(
        f'listen = "{address}"\napi_url = "https://{address}"\ndata_dir = "data"\nadmin_token_file = "admin"\n'
        '[tls]\ncertificate_file = "certificate"\nkey_file = "key"\n'
    )
    spawn(os.environ["PUNCTUAL_BIN"], "serve", "--config", "node.toml", cwd=tmp_path)
    client = punctual.Client(
        f"https://{address}", token=admin, timeout=PATIENCE, ssl_context=ssl.create_default_context(cafile=ca_file)
    )

    def is_ready():
        with contextlib.suppress(punctual.Refused):
            return client.get_cluster()

    until(is_ready)
    with contextlib.closing(Site(client, redis_url)) as site:
        token = client.create_token({"token": "app", "roles": ["producer", "worker"], "tenants": [site.tenant]})["secret"]
        site.configure(
            broker_url=f"punctuals://:{token}@{address}/{site.tenant}",
            broker_use_ssl={"ca_certs": ca_file},
            beat_scheduler="punctual.celery:Scheduler",
            beat_schedule={"tick": {"task": "echo", "schedule": 1}},
        )
        assert token not in site.app.connection().as_uri()
        revoked = site.send("echo", countdown=3_600)
        revoked.revoke()
        site.worker("prefork", 1, "--beat")
        until(site.echoed)
        assert site.outcomes(site.send("fail", "retry"), 2) == ["cancelled: retried", "succeeded"]
        assert site.app.control.ping(limit=1, timeout=PATIENCE)
        stats = site.app.control.inspect(limit=1, timeout=PATIENCE).stats()
        assert address in str(stats) and token not in str(stats)
        until(lambda: revoked.state == "REVOKED")


def test_a_worker_starts_and_drains_a_full_quota(celery_site):
    site = celery_site
    site.worker("solo", 1, "-Q", "other", "--without-mingle")
    site.run("echo", queue="other")
    results = [site.send("echo") for _ in range(2)]
    site.client.put_tenant(site.tenant, {"open_executions_max": 2})
    with pytest.raises(punctual.Error, match="cannot send a control message"):
        site.app.control.ping()
    site.worker()
    for result in results:
        assert site.outcomes(result) == ["succeeded"]


def test_a_task_is_terminated_although_a_limit_blocks_the_broadcast(celery_site, caplog):
    site = celery_site
    site.configure(broker_transport_options={"lease": LEASE * 2})
    site.worker("prefork", 1, "--without-mingle")
    running = site.blocked()
    site.client.put_tenant(site.tenant, {"max_leased": 1})
    site.app.control.heartbeat()
    assert "a control message is dropped" in caplog.text
    site.app.control.revoke(running.id, terminate=True)
    assert site.outcomes(running) == ["cancelled: revoked and terminated with SIGTERM"]
