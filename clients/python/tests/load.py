"""Submits jobs through whatever happens to the nodes, and prints their ids: load.py QUEUE COUNT WORK_MS."""

import sys
from concurrent.futures import ThreadPoolExecutor

import punctual

client = punctual.Client()
queue, count, work_ms = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])


def submit(_: int) -> str:
    job: punctual.calls.SubmitExecution = {"kind": "work", "queue": queue, "payload": {"work_ms": work_ms}}
    return client.submit_execution("default", job, prefer="return=minimal")["execution_id"]


with ThreadPoolExecutor(4) as callers:
    for execution_id in callers.map(submit, range(count)):
        print(execution_id, flush=True)
