"""Runs any Celery scheduler in the one beat replica that holds a lease. The schedules stay where they are."""

from __future__ import annotations

import logging
import time
from functools import partial
from typing import Any, Callable

from celery import beat

from ..errors import Unavailable
from . import _check, _config
from ._beat_lease import Lease

log = logging.getLogger("punctual")

_TICK_SECONDS = 1.0


class FailoverScheduler(beat.Scheduler):
    """Set `beat_scheduler = "punctual.celery:FailoverScheduler"`, and your own scheduler as `punctual_beat_scheduler`."""

    # RedBeat's handler of `beat_init` reads this.
    lock_key = None

    def __init__(self, app: Any, lazy: bool = False, **options: Any) -> None:
        self._cluster = _config.beat_cluster(app)
        self._create = partial(_check.wrapped_scheduler(app), app=app, lazy=False, **options)
        self._lease: Lease | None = None
        self._active: Any = None
        self._term: int | None = None
        self._tick_at = 0.0
        super().__init__(app, lazy=lazy, **options)

    @property
    def info(self) -> str:
        servers = ", ".join(self._cluster.client.servers)
        return f"    . punctual -> {servers} (tenant {self._cluster.tenant}), for {self._create.func.__name__}"

    def setup_schedule(self) -> None:
        """A standby must not read or write schedules."""

    def tick(self, *_: Any, **__: Any) -> float:
        if not self._lease:
            log.info("beat waits for its lease")
            self._lease = Lease(self._cluster, _config.server_name(f"celery.beat-lease.{_config.beat_name(self.app)}"))
        term = self._lease.term()
        if not term:
            return _TICK_SECONDS
        if term != self._term:
            self._start(term)
            return 0.0
        if self._tick_at <= time.monotonic():
            self._tick_at = (self._active.tick() or 0) + time.monotonic()
            if self._active.should_sync():
                self._active._do_sync()
        return min(max(self._tick_at - time.monotonic(), 0), _TICK_SECONDS)

    def close(self) -> None:
        try:
            self._stop()
        finally:
            if self._lease:
                self._lease.close()

    def _start(self, term: int) -> None:
        log.info("beat holds the lease, and sends tasks")
        # A new scheduler reads what other replicas have sent.
        self._stop()
        self._active, self._term, self._tick_at = self._create(), term, 0.0
        # By default, Celery saves the last runs every three minutes, and the next holder would repeat them.
        self._active.sync_every_tasks = 1
        self._active.apply_async = partial(self._send, self._active.apply_async)
        # This connects. Otherwise Celery would wait for the broker only after it has counted the first run.
        producer = self._active.producer
        producer.publish = partial(self._publish, producer.publish)

    def _stop(self) -> None:
        active, self._active, self._term = self._active, None, None
        if active:
            active.close()

    def _send(self, apply_async: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        # A tick can outlast the lease, for example while it waits for its database.
        if not self._lease or self._lease.term() != self._term:
            raise beat.SchedulingError("the task is not sent, because this replica has lost beat's lease")
        return apply_async(*arguments, **options)

    def _publish(self, publish: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Waits for the broker, because Celery has already counted the run. kombu's retries keep the idempotency key."""
        policy = {
            "max_retries": None,
            "interval_start": 0,
            "interval_step": 0,
            "interval_max": 0,
            "errback": self._on_outage,
        }
        return publish(*arguments, **{**options, "retry": True, "retry_policy": policy})

    def _on_outage(self, error: Exception, _interval: float) -> None:
        # One full queue must not stop the other entries.
        if isinstance(error, Unavailable) and not error.elsewhere:
            raise error
        log.warning("beat cannot reach the broker; trying again: %s", error)
        # A standby that takes over meanwhile must not send this run too.
        self._active._do_sync()
        time.sleep(_TICK_SECONDS)
