"""Carries out the command in PUNCTUAL_COMMAND for clients/tests/test_rules.py, which describes the commands."""

import asyncio
import contextlib
import json
import os
import runpy
import sys
import threading
import time

import punctual
from punctual import testing

command = json.loads(os.environ["PUNCTUAL_COMMAND"])
timeout = command.get("timeout_ms", 30_000) / 1000
app = punctual.App(client=punctual.Client(timeout=timeout) if command["do"] == "enqueue" else None, queue="rules")


@app.task
def first(text: str) -> None: ...


@app.task
def second(text: str) -> None: ...


@app.task(queue="conformance")
def conformance(work_ms: int, **_) -> None:
    time.sleep(work_ms / 1000)


def say(**fields):
    print(json.dumps(fields), flush=True)


def enqueue():
    with testing.capture(app) if command.get("fake") else contextlib.nullcontext():
        for job in command["jobs"]:
            try:
                task = app.tasks[job["task"]].options(**job.get("options", {}))
                say(id=task.enqueue(job["text"] * job.get("repeat", 1)).id)
            except Exception as error:
                say(error=str(error))


def result():
    handle = first.enqueue("x")
    say(id=handle.id)
    sys.stdin.readline()
    try:
        say(result=handle.result(timeout))
    except TimeoutError as error:
        say(error=str(error))


def in_a_thread():
    thread = threading.Thread(target=app.run, args=["conformance"], kwargs={"slots": 1})
    thread.start()
    thread.join()


def command_line():
    sys.argv[1:] = ["worker", "__main__:app", "--queue", "conformance", "--slots", "1"]
    runpy.run_module("punctual", run_name="__main__")


ENTRY_POINTS = {
    "run": lambda: app.run("conformance", slots=1),
    "run_async": lambda: asyncio.run(app.worker("conformance", slots=1).run_async()),
    "thread": in_a_thread,
    "cli": command_line,
}

if __name__ == "__main__":
    {
        "enqueue": enqueue,
        "result": result,
        "entry_points": lambda: say(names=list(ENTRY_POINTS)),
        "work": lambda: ENTRY_POINTS[command["entry_point"]](),
    }[command["do"]]()
