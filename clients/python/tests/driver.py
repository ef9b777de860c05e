"""Carries out the command in PUNCTUAL_COMMAND for clients/tests/test_rules.py, which describes the commands."""

import asyncio
import contextlib
import json
import logging
import os
import runpy
import signal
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


@app.task
def probe(act: str, ms: int) -> int:
    if ms:
        time.sleep(ms / 1000)
    if act == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    if act == "fail":
        raise RuntimeError("as the payload wants it")
    return ms


def serve():
    app.on_succeeded(lambda job, result: say(hook="succeeded", id=job.execution_id, result=result))
    app.on_failed(lambda job, error, final: say(hook="failed", id=job.execution_id, final=final))
    app.run(command["queue"], slots=command["slots"], lease=command["lease_ms"] / 1000, confirm=command["confirm"])


def dependencies():
    ran, handles = set(), {}
    logging.disable()

    @app.task(queue=command["queue"])
    def step(name: str, fails: bool) -> None:
        ran.add(name)
        if fails:
            raise punctual.NotRetryable

    with testing.capture(app) if command["fake"] else contextlib.nullcontext():
        for is_late in (False, True):
            jobs = [job for job in command["jobs"] if job["late"] == is_late]
            for job in jobs:
                after = [handles[name] for name in job["after"]]
                one = step.options(after=after, run_if=job["run_if"]).prepare(job["name"], job["fails"])
                one.body["otherwise"] = job["otherwise"]
                [handles[job["name"]]] = app.enqueue_many([one])
            for job in (job for job in jobs if job["cancel"]):
                handles[job["name"]].cancel()
            if not command["fake"] and not is_late:
                threading.Thread(target=app.run, args=[command["queue"]], daemon=True).start()
            for handle in reversed(handles.values()):
                with contextlib.suppress(punctual.TaskFailed):
                    handle.result()
        for name, handle in handles.items():
            say(name=name, state=handle.execution()["state"], ran=name in ran)


def enqueue():
    if command.get("hooks"):
        app.on_enqueued(lambda execution_id, _: say(hook="enqueued", id=execution_id))
    with testing.capture(app) if command.get("fake") else contextlib.nullcontext():
        for job in command["jobs"]:
            try:
                task = app.tasks[job["task"]].options(**job.get("options", {}))
                say(id=task.enqueue(job["text"] * job.get("repeat", 1)).id)
            except Exception as error:
                say(error=str(error))


def enqueue_lines():
    async def on_event_loop():
        for line in sys.stdin:
            say(id=(await first.enqueue_async(line.strip())).id)

    if "--asyncio" in sys.argv:
        asyncio.run(on_event_loop())
    for line in sys.stdin:
        say(id=first.enqueue(line.strip()).id)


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
        "enqueue_lines": enqueue_lines,
        "result": result,
        "serve": serve,
        "dependencies": dependencies,
        "entry_points": lambda: say(names=list(ENTRY_POINTS)),
        "work": lambda: ENTRY_POINTS[command["entry_point"]](),
    }[command["do"]]()
