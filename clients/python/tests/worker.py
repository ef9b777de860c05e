"""The worker that tests start: works for as long as the payload says, as `punctual worker test --help` asks for.

PUNCTUAL_JOURNAL names a file that gets a line when a job begins and when it ends.
"""

import asyncio
import logging
import os
import time

import punctual

logging.basicConfig(level=logging.INFO)
worker = punctual.Worker(
    os.environ.get("PUNCTUAL_QUEUE", "conformance"),
    slots=int(os.environ.get("PUNCTUAL_SLOTS", "1")),
    lease=float(os.environ.get("PUNCTUAL_LEASE", "30")),
)


def note(what: str, job: punctual.Job) -> None:
    if "PUNCTUAL_JOURNAL" in os.environ:
        with open(os.environ["PUNCTUAL_JOURNAL"], "a") as journal:
            journal.write(f"{what} {job.execution_id} {job.attempt} {worker.worker_id}\n")


@worker.job("async")
async def work_async(job: punctual.Job) -> None:
    await asyncio.sleep(job.payload["work_ms"] / 1000)
    if job.payload.get("fail"):
        raise RuntimeError("as the payload wants it")


@worker.job()
def work(job: punctual.Job) -> dict[str, int]:
    note("begin", job)
    job.progress("working")
    if "progress" in job.payload:
        job.progress(job.payload["progress"])
    seconds = job.payload["work_ms"] / 1000
    is_stopped = time.sleep(seconds) if job.payload.get("block") else job.stop_requested.wait(seconds)
    note("stop" if is_stopped else "end", job)
    job.check()
    if job.payload.get("give_back"):
        raise punctual.GiveBack
    if job.payload.get("fail"):
        raise RuntimeError("as the payload wants it")
    return {"worked_ms": job.payload["work_ms"]}


worker.run()
