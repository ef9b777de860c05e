"""The app that test_command_line.py runs. NOTES names a directory in which tasks and hooks leave files."""

import multiprocessing
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import punctual

app = punctual.App(os.environ.get("QUEUE"), queue=os.environ.get("QUEUE", "default"))


def note(what):
    Path(os.environ["NOTES"], f"{what}-{os.getpid()}").touch()


@app.on_startup
def startup():
    if "BROKEN" in os.environ:
        raise RuntimeError("no database")
    note("startup")


@app.on_shutdown
async def shutdown():
    note("shutdown")


@app.on_succeeded
def succeeded(job, result):
    note(f"succeeded.{type(result).__name__}")


@app.on_failed
def failed(job, error, final):
    note(f"failed.{type(error).__name__}.{final}")


@app.periodic("@yearly")
async def pid() -> int:
    return os.getpid()


@app.task(max_attempts=1)
def crash():
    os._exit(7)


@app.task(max_attempts=1)
def spin():
    note("spin")
    punctual.current_job().progress("spinning")
    re.match(r"(a+)+b", "a" * 100)  # never ends, and never releases the GIL


@app.task(max_attempts=1)
def cooperate():
    note("cooperate")
    punctual.current_job().stop_requested.wait()
    punctual.current_job().check()


@app.task(max_attempts=1)
def last_words():
    punctual.current_job().log("about to crash")
    os._exit(7)


kept = []


@app.task(max_attempts=1)
def leak() -> int:
    kept.append(b"x" * (150 << 20))
    return os.getpid()


@app.task(max_attempts=1)
def fork() -> int:
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[60])
    child.start()
    child.terminate()
    child.join()
    return child.exitcode


@app.bulk_task(max_size=2, max_wait=3_600)
def invert(numbers: list[int]) -> list:
    punctual.current_job().progress("inverting")
    return [1 / number if number else punctual.NotRetryable("zero") for number in numbers]


@app.task(max_attempts=1)
def terminate_all() -> str:
    """Signals the worker and this child, as systemd does."""
    for process in (os.getppid(), os.getpid()):
        os.kill(process, signal.SIGTERM)
    return "finished"


@app.task(max_attempts=1)
def run_program() -> None:
    subprocess.run(["timeout", "300", "sh", "-c", 'touch "$NOTES/program-$$"; exec sleep 300'], check=True)
