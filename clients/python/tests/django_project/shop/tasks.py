import asyncio
import os
import time
from pathlib import Path

from asgiref.sync import sync_to_async
from django.db import connection
from django.dispatch import receiver
from mysite.api import signals, task

import punctual
from punctual.django import options, periodic

VERSION = "first"


class Declined(Exception):
    pass


def select_one(then_break=False):
    with connection.cursor() as cursor:
        cursor.execute("select 1")
        [value] = cursor.fetchone()
    if then_break:
        connection.connection.close()
    return value


@receiver([signals.task_started, signals.task_finished])
def write_to_job_log(signal, sender, task_result, **_):
    name = "started" if signal is signals.task_started else "finished"
    punctual.current_job().log(sender.__name__, name, task_result.status, task_result.attempts, len(task_result.errors))
    if task_result.args == ["break the receiver"]:
        raise KeyError("receiver")
    if "signals_file" in task_result.kwargs:
        with open(task_result.kwargs["signals_file"], "a") as file:
            print(task_result.status, file=file)


@task
def crash(signals_file):
    os._exit(7)


@options(sequence=lambda account, event: f"account:{account}", sequence_on_failure="continue")
@task
def apply_event(account, event):
    return event


@options(max_attempts=2, retry={"non_retryable": ["Exception"]})
@task
def decline_for_good():
    raise Declined("no funds")


@task
def echo(*args, **kwargs):
    return args, kwargs


@task
async def echo_async(*args, **kwargs):
    await asyncio.sleep(0)
    return args, kwargs


@task
def decline():
    raise Declined("no funds")


@task
async def decline_async():
    raise Declined("no funds")


@options(max_attempts=3, retry={"initial_backoff": "0s"})
@task(takes_context=True)
def succeed_in_second_attempt(context):
    if context.attempt == 1:
        raise Declined("not yet")
    result = context.task_result
    return result.id, result.worker_ids[-1], result.task.priority, result.enqueued_at <= result.started_at


@options(unique_by_args=True)
@task(queue_name="unserved")
def once(value):
    pass


@task
def produce(name):
    return {"object": object(), "number keys": {1: 2}, "nan": float("nan"), "large": "x" * 70_000}[name]


@task
def query(then_break=False):
    return select_one(then_break)


@task
async def query_async(then_break=False):
    return await sync_to_async(select_one)(then_break)


@task
def version(wait_for=None):
    while wait_for and not Path(wait_for).exists():
        time.sleep(0.02)
    return VERSION, os.getpid()


@periodic("0 9 1 1 *", args=[1], kwargs={"unit": "year"})
@task(priority=10)
def extract(count, unit):
    return f"{count} {unit}"


@periodic(after=[extract])
@task
def report():
    return punctual.current_job().parents[0]["result"]
