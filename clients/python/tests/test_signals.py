"""SIGTERM for a worker that is part of a larger program, and for the processes that its jobs fork."""

import signal
import sys

import pytest
from conftest import PATIENCE, until
from test_worker import ended, submit

PROGRAM = """
import asyncio, multiprocessing, os, signal, threading, time, punctual
punctual._signals.EXIT_SECONDS = 0.01
worker = punctual.Worker(os.environ["QUEUE"])

@worker.job("work")
def work(job):
    os.kill(os.getpid(), signal.SIGTERM)
    while not worker._leases.is_draining:
        time.sleep(0.01)

@worker.job("fork")
def fork(job):
    codes = set()
    for _ in range(5):
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[60])
        child.start()
        child.terminate()
        child.join()
        codes.add(child.exitcode)
    return codes

def in_thread():
    # As if the thread had created the worker, which then cannot call `signal.signal`.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    threading.Thread(target=worker.run).start()
    time.sleep(600)

async def in_background():
    task = asyncio.ensure_future(worker.run_async())
    await asyncio.Event().wait()

async def with_own_handler():
    handled = []
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, lambda: (handled.append(1), worker.drain()))
    await worker.run_async()
    await asyncio.sleep(0.1)
    raise SystemExit(len(handled) + 40)
"""


@pytest.fixture
def start(spawn, node, queue):
    return lambda last_line: spawn(sys.executable, "-c", PROGRAM + last_line, PUNCTUAL_SERVER=node, QUEUE=queue)


@pytest.mark.parametrize(
    ("last_line", "exit_code"),
    [
        ("asyncio.run(in_background())", -signal.SIGTERM),
        ("threading.Thread(target=worker.run).start()\nwhile True: time.sleep(0.1)", -signal.SIGTERM),
        ("in_thread()", -signal.SIGTERM),
        ("asyncio.run(with_own_handler())", 41),
    ],
    ids=["background task", "background thread", "created in a thread", "own handler"],
)
def test_a_job_finishes_and_then_the_signal_has_its_usual_effect(start, client, queue, last_line, exit_code):
    execution_id = submit(client, queue)
    assert start(last_line).wait(PATIENCE) == exit_code
    assert client.get_execution("default", execution_id)["state"] == "succeeded"


def test_a_worker_that_does_not_run_leaves_sigterm_fatal(start):
    assert start("os.kill(os.getpid(), signal.SIGTERM)\ntime.sleep(60)").wait(PATIENCE) == -signal.SIGTERM


@pytest.mark.parametrize("last_line", ["worker.run()", "in_thread()", "asyncio.run(with_own_handler())"])
def test_a_forked_child_ends_on_an_immediate_sigterm(start, client, queue, last_line):
    program = start(last_line)
    assert ended(client, submit(client, queue, kind="fork"))["result"] == [-signal.SIGTERM]
    assert program.poll() is None
    program.terminate()
    until(lambda: program.poll() is not None)
