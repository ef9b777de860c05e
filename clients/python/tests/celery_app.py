"""A Celery application that knows nothing about Punctual. Its tasks record each start in the result backend's Redis."""

import contextlib
import json
import os
import secrets
import signal
import sys
import time

from celery import Celery, signals
from celery.exceptions import Ignore, Reject
from kombu import Exchange, Queue


def record(task):
    return task.backend.client.rpush(f"starts:{task.request.id}", os.getpid())


def echo(self, value=None):
    record(self)
    self.backend.client.rpush(f"order:{self.app.main}", self.request.id)
    return value


def add(self, *terms):
    return sum(terms[0] if isinstance(terms[0], list) else terms)


def fail(self, how="error", times=1):
    if record(self) > times:
        return self.request.delivery_info["redelivered"]
    if how == "retry":
        raise self.retry(exc=ValueError("not yet"), countdown=0.01, max_retries=1)
    if how == "exit":
        sys.exit(3)
    errors = {"ignore": Ignore(), "reject": Reject("no"), "requeue": Reject("later", True), "memory": MemoryError()}
    raise errors.get(how, ValueError("bad \udcff input"))


def block(self, fails=False):
    record(self)
    while not self.backend.client.exists(f"go:{self.request.id}"):
        time.sleep(0.02)
    if fails:
        raise ValueError("failed at the end")


def noise(self, size, sends=False):
    """Returns text that does not compress, or tries to send it."""
    if not sends:
        return secrets.token_hex(size)
    with contextlib.suppress(Exception):
        self.app.tasks["echo"].delay(secrets.token_hex(size))


def compute(self, seconds):
    record(self)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pass


@signals.task_revoked.connect
def on_revoked(sender, request, **_):
    sender.backend.client.set(f"revoked:{request.id}", 1)


@signals.after_task_publish.connect
def on_sent(**_):
    if "TEST_SETTINGS" in os.environ and app.conf.get("dies_after_sending"):
        os.kill(os.getpid(), signal.SIGKILL)


def create(name, settings):
    app = Celery(name)
    app.conf.update(
        accept_content=["json", "pickle", "msgpack", "yaml"],
        task_queues=[Queue("celery"), Queue("Mail:High", Exchange("mail", "topic"), "mail.#")],
        worker_lost_wait=0.1,
    )
    app.conf.update(settings)
    for function in (echo, add, fail, block, noise, compute):
        options = {"bind": True, "shared": False}
        app.task(function, name=function.__name__, **options)
        app.task(function, name=f"late_{function.__name__}", acks_late=True, reject_on_worker_lost=True, **options)
    app.task(echo, name="_private name", bind=True, shared=False)
    return app


if "TEST_SETTINGS" in os.environ:
    app = create(*json.loads(os.environ["TEST_SETTINGS"]))
