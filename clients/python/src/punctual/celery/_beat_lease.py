"""A lease that at most one beat replica holds. It is the lease of a job with a unique key.

The server reports a job that runs for six hours, or loses three leases, as a problem. So the holder replaces its job
before that. A standby waits until it has twice seen no holder, so that it does not take over at such a moment.
"""

from __future__ import annotations

import contextlib
import logging
import secrets
import threading
from time import monotonic
from typing import Any

from ..errors import Error, Refused
from ..worker import _new_worker_id
from . import _check, _control, _messages
from ._config import Cluster
from ._receiver import COMPLETE, reference

log = logging.getLogger("punctual")

_KIND = "celery.beat-lease"
_LEASE_SECONDS = 30.0
_POLL_SECONDS = 3.0
_JOB_SECONDS_MAX = 5 * 3_600
_STUCK_SECONDS = 300


class Lease:
    def __init__(self, cluster: Cluster, queue: str) -> None:
        self._cluster, self._queue, self._id = cluster, queue, _new_worker_id()
        self._held: dict[str, Any] | None = None
        self._was_vacant = True
        self._replace_at = 0.0
        self._max_leased: int | None = None
        # The term's number, and when the term ends unless the lease is renewed.
        self._term = 0, 0.0
        self._asked_at = monotonic()
        self._replacing = threading.Lock()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True, name="punctual-beat-lease")
        self._thread.start()

    def term(self) -> int | None:
        """None without the lease. The number changes whenever another replica may have held the lease in between.

        If nobody asks for five minutes, the scheduler is stuck, and the lease is left to expire.
        """
        with self._replacing:
            self._asked_at, (number, ends_at) = monotonic(), self._term
        return number if self._asked_at < ends_at else None

    def close(self) -> None:
        self._closed.set()
        self._thread.join(self._cluster.try_seconds)

    def _run(self) -> None:
        while not self._closed.is_set():
            try:
                if monotonic() < self._asked_at + _STUCK_SECONDS:
                    self._poll()
            except Error as error:
                level = logging.ERROR if isinstance(error, Refused) else logging.WARNING
                log.log(level, "cannot get or renew beat's lease, which it needs to send tasks; trying again: %s", error)
            self._closed.wait(_POLL_SECONDS)
        with contextlib.suppress(Error):  # the lease expires instead
            self._give_up()
            self._cluster.client.sign_off_worker(self._id)

    def _poll(self) -> None:
        if self._held:
            self._renew()
        else:
            was_vacant, self._was_vacant = self._was_vacant, self._is_vacant()
            if was_vacant and self._was_vacant:
                self._acquire(self._term[0] + 1)
        if self._held and self._replace_at <= monotonic():
            # The term continues, because restarting a scheduler can reset its intervals.
            with self._replacing:
                self._give_up()
                self._acquire(self._term[0])
        if self._held:
            with contextlib.suppress(Error):  # the lease does not depend on it
                self._warn_about_limit()

    def _warn_about_limit(self) -> None:
        before, self._max_leased = self._max_leased, self._cluster.limits().get("max_leased")
        if self._max_leased not in (None, before):
            log.warning("the tenant %s has max_leased = %d: %s", self._cluster.tenant, self._max_leased, _check.LEASE_SLOT)

    def _is_vacant(self) -> bool:
        try:
            tenants = self._cluster.client.queue_stats(self._queue)["tenants"]
        except Refused as error:
            if error.code != "queue_not_found":
                raise
            return True
        return not any(one["backlog"]["leased"] for one in tenants if one["tenant"] == self._cluster.tenant)

    def _acquire(self, number: int) -> None:
        cluster = self._cluster
        job = {
            "queue": self._queue, "kind": _KIND, "labels": _control.UNLISTED, "requires": cluster.labels, "priority": 9,
            "retry": _messages.REDELIVERY, "unique": {"key": self._queue, "on_conflict": "return_existing"},
        }  # fmt: skip
        submitted = cluster.client.call("POST", f"/v1/tenants/{cluster.tenant}/executions", job)
        if submitted["state"] == "ready" and submitted["waiting_for"] not in (None, "a worker"):
            log.warning("beat sends no tasks, because its lease has to wait for %s", submitted["waiting_for"])
        claim = {
            "request_id": secrets.token_hex(16), "queues": [self._queue], "kinds": [_KIND], "labels": cluster.labels,
            "max": 1, "lease_ms": int(_LEASE_SECONDS * 1000), "wait_ms": int(_POLL_SECONDS * 1000),
        }  # fmt: skip
        began = monotonic()
        for lease in self._call("claim", claim)["leases"]:
            self._held, self._was_vacant = reference(lease), False
            self._replace_at = began + (_JOB_SECONDS_MAX if lease["attempt"] == 1 else 0)
            self._extend(number, began)

    def _renew(self) -> None:
        began = monotonic()
        [result] = self._call("renew", {"leases": [self._held]})["results"]
        if result["status"] == "ok" and not result.get("cancel_requested"):
            self._extend(self._term[0], began)
        else:
            self._give_up()

    def _extend(self, number: int, began: float) -> None:
        # The last third is left for a task that is just being sent.
        self._term = number, began + _LEASE_SECONDS * 2 / 3

    def _give_up(self) -> None:
        held, self._held, self._term = self._held, None, (self._term[0], 0.0)
        if held:
            self._call("report", {"leases": [{**COMPLETE, **held}]})

    def _call(self, action: str, body: dict[str, Any]) -> Any:
        return self._cluster.client.call("POST", f"/v1/leases:{action}", {"worker_id": self._id, **body})
