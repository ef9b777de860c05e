"""Makes Punctual report a problem when the outbox is stuck.

A schedule creates a check job every five minutes, which only a relay claims. The job fails if rows are stuck, and stays
unclaimed if no relay can read the table. Punctual reports both cases.
"""

from __future__ import annotations

import logging
import re
import secrets
import time
from typing import Any

from . import _settings
from .calls import _part
from .client import Client
from .errors import Error, Refused, Unavailable

log = logging.getLogger("punctual")

_KIND = "punctual.outbox-check"
_POLL_SECONDS = 5
_TRY_SECONDS = 5.0


class Monitor:
    def __init__(self, client: Client, tenant: str | None, name: str, table: str) -> None:
        if not re.fullmatch(r"[a-z0-9][a-z0-9_-]{0,39}", name):
            raise ValueError(
                f"{name!r} is not a valid name for the monitor: use up to 40 characters of a-z, 0-9, '_' and '-'"
            )
        self._client, self._tenant, self._table = client, _settings.tenant(tenant), table
        self._id = f"outbox-relay-{name}"
        self._worker_id = f"{self._id}-{secrets.token_hex(4)}"
        self._has_schedule, self._poll_at = False, 0.0

    def poll(self, connection: Any) -> None:
        """Runs the outbox check if it is due.

        Raises if the server rejects the monitor's schedule, because the outbox would otherwise go unmonitored without
        anyone noticing.
        """
        if time.monotonic() < self._poll_at:
            return
        try:
            self._has_schedule = self._has_schedule or self._create_schedule()
            claim = {"worker_id": self._worker_id, "queues": [self._id], "kinds": [_KIND], "wait_ms": 0}
            for lease in self._post("/v1/leases:claim", claim)["leases"]:
                report = {name: lease[name] for name in ("execution_id", "attempt", "fencing_token")}
                report.update(self._check(connection))
                self._post("/v1/leases:report", {"worker_id": self._worker_id, "leases": [report]})
        except Error as error:
            if not self._has_schedule and not isinstance(error, Unavailable):
                raise
            log.warning("cannot run the check %s: %s", self._id, error)
        self._poll_at = time.monotonic() + _POLL_SECONDS

    def _create_schedule(self) -> bool:
        schedule = {
            "schedule_id": self._id,
            "description": f"Checks the outbox {self._table}. If this job has no worker, start the relay.",
            "rule": {"every": "5m"},
            "queue": self._id,
            "kind": _KIND,
            # This label marks the schedule as defined in application code, so that an export of the cluster's schedules
            # can leave it out.
            "labels": {"punctual.app": self._id},
            # Retry the check before it counts as failed. Just after an outage, even a healthy outbox briefly has rows
            # with errors.
            "retry": {"max_attempts": 3, "initial_backoff": "20s"},
            "timeouts": {"start": "5m"},
        }
        try:
            self._post(f"/v1/tenants/{_part(self._tenant)}/schedules", schedule)
        except Refused as error:
            if error.status != 409:
                raise
        return True

    def _check(self, connection: Any) -> dict[str, Any]:
        with connection.cursor() as cursor:
            cursor.execute(
                f"select count(*), min(error) from {self._table} "
                "where error is not null or send_at < now() - interval '5 min'"
            )
            count, error = cursor.fetchone()
        connection.commit()
        if not count:
            return {"action": "complete"}
        cause = error or "they have waited for more than five minutes"
        return {
            "action": "fail",
            "error": {"message": f"correct or delete the stuck rows of {self._table} ({count}): {cause}"},
        }

    def _post(self, path: str, body: dict[str, Any]) -> Any:
        return self._client.call("POST", path, body, once_within=_TRY_SECONDS)
