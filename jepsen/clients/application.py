"""The Python application of a deployed chaos run. src/chaos/deployed/applications.rs describes its protocol."""

import asyncio
import contextlib
import json
import os
import signal
import sys
import threading
import time

import punctual


async def cancel_then_send(method: str, path: str, body: str) -> None:
    client = punctual.AsyncClient()
    abandoned = asyncio.ensure_future(client.call(os.environ["ABANDONED_METHOD"], path))
    await asyncio.to_thread(sys.stdin.read)
    abandoned.cancel()
    await asyncio.gather(abandoned, return_exceptions=True)
    await client.call(method, path, json.loads(body))


def interrupt_at_end_of_input() -> None:
    sys.stdin.read()
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


def request(method: str, path: str, body: str, if_none_match: str) -> None:
    """Makes one request for src/chaos/reorder."""
    abandoned = os.environ.get("ABANDONED_METHOD")
    if abandoned == "DELETE":
        asyncio.run(cancel_then_send(method, path, body))
        return
    client = punctual.Client()
    if abandoned:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with contextlib.suppress(KeyboardInterrupt):
            threading.Thread(target=interrupt_at_end_of_input, daemon=True).start()
            client.call(abandoned, path, json.loads(os.environ["ABANDONED_BODY"]))
    client.call(method, path, json.loads(body), headers={"If-None-Match": if_none_match or None})


if sys.argv[2:]:
    try:
        request(*sys.argv[1:])
        sys.stdout.write("ok")
    except punctual.Error as failure:
        sys.stdout.write(str(failure.status if isinstance(failure, punctual.Refused) else failure))
    sys.exit()

app = punctual.App(queue=sys.argv[1])


def say(line: str) -> None:
    # One write, so that the lines of two threads cannot mix.
    os.write(1, f"{line}\n".encode())


@app.task
def work(id: str) -> None:
    job = punctual.current_job()
    say(f"started {id} {job.execution_id}")
    while os.path.exists(id):
        job.check()
        time.sleep(0.1)
    if key := id.rpartition(".")[0]:
        with open(key, "a") as ledger:
            ledger.write(f"{id} {job.execution_id} {job.fencing_token}\n")
    say(f"finished {id} {job.execution_id}")


def submit(name: str) -> None:
    task = work.options(timeout=10) if name.startswith("timed") else work
    try:
        say(f"accepted {name} {task.enqueue(id=name).id}")
    except punctual.Error as error:
        say(f"failed {name} {error}")


async def submit_member(name: str) -> None:
    try:
        job = await work.options(sequence=name.rpartition(".")[0]).enqueue_async(id=name)
        say(f"accepted {name} {job.id}")
    except punctual.Error as error:
        say(f"failed {name} {error}")


async def submit_members(line: str) -> None:
    """Submits the jobs of an input line in order. It uses coroutines, which start in order, unlike threads."""
    await asyncio.gather(*map(submit_member, line.split()))


def read_names() -> None:
    loop = asyncio.new_event_loop()
    for line in sys.stdin:
        if "." in line:
            loop.run_until_complete(submit_members(line))
        else:
            threading.Thread(target=submit, args=[line.strip()], daemon=True).start()


threading.Thread(target=read_names, daemon=True).start()
app.run()
