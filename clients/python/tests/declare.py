"""Declares the jobs in PUNCTUAL_COMMAND, as periodic tasks or with Celery's beat, for clients/tests/test_writers.py."""

import contextlib
import json
import os
import signal
import sys
import threading

import punctual

command = json.loads(os.environ["PUNCTUAL_COMMAND"])


def sync() -> None:
    app = punctual.App("shop", client=punctual.Client(timeout=command["timeout"]))
    if command["delete"]:
        app.client.delete_schedule("default", "shop.b", if_match=command["delete"])
    for name, cron in command["jobs"].items():
        app.periodic(cron, notify=command["notify"])(app.task(name=name)(lambda: None))
    app.sync_schedules(prune=command["prune"])


def beat() -> None:
    from celery import Celery, schedules

    from punctual.celery import Scheduler, _beat

    _beat._BUSY_SYNC_SECONDS = 0
    app, stopped = Celery("shop", broker="memory://"), threading.Event()
    app.conf.punctual_url = "punctual://"
    app.conf.result_expires = None
    app.conf.beat_schedule = {
        name: {"task": name, "schedule": schedules.crontab.from_string(cron)} for name, cron in command["jobs"].items()
    }
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    with contextlib.closing(Scheduler(app)) as scheduler:
        scheduler.tick()
        print("loaded", flush=True)
        while not stopped.wait(0.2):
            scheduler.tick()


if __name__ == "__main__":
    beat() if sys.argv[1:] == ["beat"] else sync()
