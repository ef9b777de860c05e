"""Job logs: a handler for the `logging` module, and the loop that sends the output of running jobs."""

from __future__ import annotations

import logging
import random
import threading
from collections.abc import Iterable
from typing import Any

from ._leases import Leases
from ._protocol import BAD_CONTENT, is_foreign
from .client import Client
from .errors import Refused, Unavailable
from .job import Job, _current

__all__ = ["JobLogHandler"]

_log = logging.getLogger("punctual")
_INTERVAL_SECONDS = 0.5
_REQUEST_BYTES_MAX = 512 << 10
# Each job has up to two items, and a request takes 1,000.
_JOBS_MAX = 500


class JobLogHandler(logging.Handler):
    """Writes each record to the log of the job that emitted it, and ignores records from outside a job.

    A thread that a job starts belongs to the job only if it runs in the job's context, as with `asyncio.to_thread`.
    """

    def emit(self, record: logging.LogRecord) -> None:
        job = _current.get(None)
        # The worker's own messages are not the job's output.
        if job is None or record.name == _log.name:
            return
        try:
            job.log(self.format(record))
        except Exception:
            self.handleError(record)


def _items_of(jobs: Iterable[Job]) -> dict[str, Any]:
    """The field `logs` of a request that reports these jobs, if they have unsent output."""
    items = [item for job in jobs if job._output for item in job._output.items(job._reference())]
    return {"logs": items} if items else {}


def _stream(client: Client, worker_id: str, leases: Leases, over: threading.Event) -> None:
    """Sends the output of running jobs until `over` is set. The rest of a job's output travels with its report."""
    pause = 0.0
    while not over.wait(max(pause, _INTERVAL_SECONDS)):
        with leases.lock:
            jobs = [job for job in leases.jobs.values() if job._output and job._accepts_output and not job._is_lost]
        pause = _append(client, worker_id, random.sample(jobs, min(len(jobs), _JOBS_MAX))) if jobs else 0.0


def _append(client: Client, worker_id: str, jobs: list[Job]) -> float:
    """Returns the seconds for which the server wants no more output."""
    share = _REQUEST_BYTES_MAX // len(jobs)
    sent = [(job, output, item) for job in jobs if (output := job._output) for item in output.items(job._reference(), share)]
    body = {"worker_id": worker_id, "logs": [item for _, _, item in sent]}
    try:
        response = client.call("POST", "/v1/leases:log", body, once_within=10.0)
    except (Refused, Unavailable) as error:
        _log.debug("the output of %d jobs could not be sent: %s", len(jobs), error)
        if isinstance(error, Refused) and error.status in ((413,) if is_foreign(error) else (404, *BAD_CONTENT)):
            for _, output, _ in sent:
                output.forget()
        return 0.0
    for (job, output, _), result in zip(sent, response["results"]):
        if result["status"] == "ok":
            output.forget(result["next_offset"])
        else:
            job._accepts_output = False
            output.forget()
    return float(response.get("retry_after_ms") or 0) / 1000
