"""The app that test_command_line.py runs. NOTES names a directory in which tasks and hooks leave files."""

import os
import re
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
