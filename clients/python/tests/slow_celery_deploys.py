"""Runs each deploy on Redis and on Punctual, and compares how often each task ran and what the application saw.

Run it with `celery-acceptance/run deploys`, which installs the library. The two runs differ only in the broker's URL.
"""

import contextlib
import os
import signal
import subprocess

import pytest
from celery_site import Site
from conftest import PATIENCE, until


def warm(site, worker, running):
    worker.terminate()
    assert any(b"Warm shutdown" in line for line in worker.stdout)
    for result in running:
        site.unblock(result)
    worker.communicate(timeout=PATIENCE)


def soft(site, worker, running):
    site.stop_softly(worker, running)


def soft_but_too_short(site, worker, running):
    site.stop_softly(worker, [])


def cold(site, worker, running):
    worker.send_signal(signal.SIGQUIT)
    worker.communicate(timeout=PATIENCE)


def killed(site, worker, running):
    site.kill(worker)


def killed_children(site, worker, running):
    for result in running:
        os.kill(site.starts(result)[0], signal.SIGKILL)
        site.unblock(result)
    until(lambda: all(result.ready() for result in running))
    warm(site, worker, [])


def deploy(site, url, pool, stop):
    site.configure(
        broker_transport=None,
        broker_url=url,
        broker_transport_options={"global_keyprefix": site.tenant, "lease": 15},
        task_track_started=True,
        worker_soft_shutdown_timeout=8 if stop in (soft, soft_but_too_short) else 0,
    )
    worker = site.worker(pool, 2, "--without-mingle", stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    once, late = site.blocked(), site.blocked("late_block")
    until(lambda: len(site.app.control.inspect(["w0@test"], timeout=PATIENCE).active()["w0@test"]) == 2)
    results = {"once": once, "late": late, "waiting": site.send("late_echo"), "delayed": site.send("late_echo", countdown=5)}
    if url.startswith("redis") and stop is killed:
        # Redis loses a task if its worker is killed after fetching it, but before recording it as unacknowledged.
        sent = [results["waiting"].id, results["delayed"].id]
        until(lambda: all(task in str(site.redis.hvals(f"{site.tenant}unacked")) for task in sent))
    stop(site, worker, [once, late])
    site.unblock(once), site.unblock(late)
    if url.startswith("redis"):
        # As if the visibility timeout had passed.
        with site.app.connection() as connection:
            channel = connection.default_channel
            for tag in site.redis.hkeys(f"{site.tenant}unacked"):
                channel.qos.restore_by_tag(tag)
    site.worker("solo", 1, "--without-mingle")
    until(lambda: all(results[name].ready() for name in ("late", "waiting", "delayed")))
    until(lambda: all(job["finished_at"] for job in site.jobs()))
    site.run("echo")
    seen = {name: (len(site.starts(one)), one.state, type(one.result).__name__) for name, one in results.items()}
    for result in results.values():
        assert all((job["state"] == "succeeded") == result.successful() for job in site.jobs(result)), seen
    return seen


@pytest.mark.parametrize(
    "pool, stop",
    [
        *(("prefork", stop) for stop in (warm, soft, soft_but_too_short, cold, killed, killed_children)),
        ("threads", warm),
        ("gevent", warm),
    ],
)
def test_a_deploy_ends_as_on_redis(client, redis_url, pool, stop):
    seen = []
    for url in (redis_url, None):
        with contextlib.closing(Site(client, redis_url)) as site:
            seen.append(deploy(site, url or site.url, pool, stop))
    print(f"{pool}, {stop.__name__}: {seen[1]}")
    assert seen[1] == seen[0]
