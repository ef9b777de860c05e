"""Checks the undocumented names in Celery and kombu that this package uses.

If Celery renamed a method that we override, nothing would raise, and jobs would end with the wrong outcome.
"""

from __future__ import annotations

import logging
from concurrent.futures import Future
from typing import Any

import celery
from celery import _state, beat
from celery.concurrency import thread
from celery.worker import state
from celery.worker.consumer.mingle import Mingle
from celery.worker.request import Request
from kombu import Message, Producer
from kombu.transport import virtual

from ._config import Unsupported

log = logging.getLogger("punctual")

TESTED = ("5.5", "5.6", "5.7")


def version_warning() -> str | None:
    if f"{celery.VERSION[0]}.{celery.VERSION[1]}" in TESTED:
        return None
    return f"Celery {celery.__version__} is untested on Punctual; use {', '.join(TESTED)}, or upgrade Punctual's library"


def check(consumer: Any) -> None:
    if warning := version_warning():
        log.warning(warning)
    _require(consumer, "hub loop on_task_request on_decode_error on_unknown_message on_unknown_task on_invalid_task")
    _require(Request, "execute_using_pool send_event reject terminate on_success on_failure on_timeout _announce_cancelled")
    _require(Request, "_context store_errors acknowledged time_start worker_pid")
    _require(state, "revoked should_stop should_terminate task_ready")
    _require(_state, "_get_active_apps")
    _require(beat.Scheduler, "_do_sync")
    _require(thread.ApplyResult(Future()), "f")
    _require(Mingle, "compatible_transports")
    _require(Message(), "_decoded_cache")
    _require(Producer, "maybe_declare")
    _require(virtual.Channel, "_lookup _purge _size after_reply_message_received")


def check_pool(consumer: Any) -> None:
    """These names exist only once the pool has started."""
    pool = consumer.pool
    _require(pool, "_pool")
    if pool.is_green:
        _require(pool._pool, "size")
    elif consumer.hub and type(pool).__module__ == "celery.concurrency.prefork":
        _require(pool._pool, "_fileno_to_inq")


def _require(owner: Any, names: str) -> None:
    if missing := [name for name in names.split() if not hasattr(owner, name)]:
        raise Unsupported(
            f"Punctual needs {', '.join(missing)} in {getattr(owner, '__name__', type(owner).__name__)}, which Celery "
            f"{celery.__version__} does not have; use Celery {TESTED[-1]}, or upgrade Punctual's library"
        )
