"""A worker's timer loop: renews leases, sends progress with the renewals, and tells jobs to stop when their time is over."""

from __future__ import annotations

import logging
import threading
from time import monotonic
from typing import Callable

from ._leases import PROGRESS_SECONDS, Leases
from ._protocol import BAD_CONTENT, Backoff, is_foreign
from .calls import ReportResults
from .client import Client
from .errors import Refused, Unavailable
from .job import Job

log = logging.getLogger("punctual")

# Progress values of this many leases fit into one request.
_RENEWALS_MAX = 400
# Progress that the server did not store is sent again after at most this long.
_PROGRESS_RETRY_SECONDS = 5


class Renewals:
    """`on_contact` learns whether each renewal reached Punctual."""

    def __init__(self, client: Client, worker_id: str, leases: Leases, on_contact: Callable[[bool], None]) -> None:
        self._client, self._worker_id, self._leases, self._on_contact = client, worker_id, leases, on_contact
        self._backoff = Backoff()
        self._has_warned = False

    def run(self, over: threading.Event) -> None:
        leases = self._leases
        while True:
            with leases.lock:
                if over.is_set():
                    return
                now = monotonic()
                leases.timer_at = leases.check_timers(now)
                if leases.timer_at > now:
                    leases.timers_changed.wait(min(leases.timer_at - now, 3_600))
                    continue
                # Leases that are due soon travel along, and so does all unsent progress.
                due = [
                    job
                    for job in leases.jobs.values()
                    if job._wants_renewal(now) and (job._renew_at <= now + job._length / 10 or job._has_unsent_progress())
                ]
            if due:
                self._renew(sorted(due, key=Job._next_renewal)[:_RENEWALS_MAX])

    def _renew(self, due: list[Job], with_progress: bool = True) -> None:
        # The count is read first, so a value that is set meanwhile is sent again.
        counts = [job._progress_count if with_progress else job._sent_progress_count for job in due]
        progress = [job._progress if count != job._sent_progress_count else None for job, count in zip(due, counts)]
        items = [{**job._reference(), "progress": value} for job, value in zip(due, progress)]
        sent = monotonic()
        # A sixth of the lease leaves time for several tries.
        within = max(min(job._length for job in due) / 6, 0.15)
        try:
            body = {"worker_id": self._worker_id, "leases": items}
            response: ReportResults = self._client.call("POST", "/v1/leases:renew", body, once_within=within)
        except (Refused, Unavailable) as error:
            self._on_contact(False)
            log.warning("cannot renew the leases of %d jobs; trying again: %s", len(due), error)
            pause = self._backoff.next(getattr(error, "retry_after", None))
            for job in due:
                job._renew_at = job._progress_at = monotonic() + min(pause, job._length / 6)
            if isinstance(error, Refused) and any(one is not None for one in progress):
                self._isolate_progress(due, counts, error)
            return
        self._on_contact(True)
        self._backoff.failures = 0
        # The warning does not name the jobs, so all progress of this request is sent again.
        dropped = [one for one in response.get("warnings") or [] if one["code"] == "progress_not_stored"]
        if dropped and not self._has_warned:
            self._has_warned = True
            log.warning("%s; running jobs will send it again", dropped[0]["detail"])
        with self._leases.lock:
            for job, count, result in zip(due, counts, response["results"]):
                if result["status"] == "ok":
                    job._renewed(sent, response["server_time"])
                    resends = dropped and job._accepts_progress and count != job._sent_progress_count
                    if not resends:
                        job._sent_progress_count = count
                    if job._accepts_progress or not with_progress:
                        job._progress_at = sent + (_PROGRESS_RETRY_SECONDS if resends else PROGRESS_SECONDS)
                    self._leases.confirm(job, monotonic())
                    if result.get("cancel_requested"):
                        job._stop("a cancel was requested")
                elif not job._is_reporting:
                    job._is_lost, job._lost_at = True, monotonic()
                    job._stop(f"the lease was lost ({result.get('reason')})")

    def _isolate_progress(self, due: list[Job], counts: list[int], error: Refused) -> None:
        """One progress value may have caused the rejection. It must not cost any job its lease."""
        is_ours = not is_foreign(error)
        if len(due) > 1 and (error.status in BAD_CONTENT if is_ours else error.status == 413):
            self._renew(due[: len(due) // 2])
            self._renew(due[len(due) // 2 :])
        elif is_ours and error.status in BAD_CONTENT:
            due[0]._sent_progress_count = counts[0]
            self._renew(due)
        elif not is_ours and 400 <= error.status < 500:
            # A proxy's rejection may pass, so the values are kept for the next renewal.
            self._renew(due, with_progress=False)
