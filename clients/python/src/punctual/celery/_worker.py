"""Hooks into `celery worker`, to start each task at most once and to report how it really ended.

A task waits here until the pool has a free slot. Unless it has `acks_late`, its start is then stored as the job's
progress, and only after that does it run. A worker that receives a job with this progress makes it a dead letter.
"""

from __future__ import annotations

import contextlib
import logging
from collections import deque
from functools import lru_cache, partial
from time import monotonic
from typing import Any, Callable

from billiard.einfo import ExceptionInfo
from celery import bootsteps, signals, states
from celery.backends.base import DisabledBackend
from celery.exceptions import Ignore, Retry, Terminated, WorkerLostError, WorkerShutdown
from celery.worker import state
from celery.worker.consumer.mingle import Mingle

from .._reports import Report, _message, _stack
from ..errors import Error
from . import _check, _config, _control, _internals
from ._receiver import COMPLETE, ITEMS_MAX, STARTED, UNSTARTED, Delivery, failure

log = logging.getLogger("punctual")

_RETRY_SECONDS = 0.25
_CHILD_POLL_SECONDS = 0.02
_ACCEPT_SECONDS = 10.0
_CANCEL_POLL_SECONDS = 1.0
_LOST = (
    "the worker died or lost its lease after it had started the task, so the outcome is unknown. "
    "Without acks_late, the task does not start again"
)


def install(sender: Any, **_: Any) -> None:
    """Receives Celery's signal `worker_init`."""
    if _config.is_broker(sender.app):
        sender.app.steps["consumer"].add(Step)
        # New workers learn revoked ids from the others.
        Mingle.compatible_transports.add("punctual")


class Step(bootsteps.StartStopStep):
    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        if refused := [text for verdict, text in _check.broker(consumer.app) if verdict == _check.REFUSED]:
            raise _config.Unsupported("; ".join(refused))
        _internals.check(consumer)
        self._consumer = consumer
        self._fails_lost_tasks = _config.options(consumer.app.conf.broker_transport_options).fail_lost_tasks
        self._channel: Any = None
        self._waiting: deque[Any] = deque()
        self._running: dict[Delivery, Any] = {}
        # How many tasks each child process has run.
        self._served: dict[int, int] = {}
        self._is_paused = self._has_timer = False
        self._wake: Callable[[], None] = lambda: None
        self._execute, consumer.on_task_request = consumer.on_task_request, self._enqueue
        self._is_leaving = False
        self._cancel_timer: Any = None
        if consumer.hub:
            consumer.loop = partial(self._run_loop, consumer.loop)
        # By the position of the message among their arguments.
        for name, position, error in (
            ("on_decode_error", 0, "DecodeError"),
            ("on_unknown_message", 1, "InvalidMessage"),
            ("on_unknown_task", 1, "NotRegistered"),
            ("on_invalid_task", 1, "InvalidTaskError"),
        ):
            setattr(consumer, name, partial(_discard, getattr(consumer, name), position, error))
        signals.task_revoked.connect(self._on_revoked, dispatch_uid=id(self))

    def start(self, consumer: Any) -> None:
        _internals.check_pool(consumer)
        self._end_cancelled()
        transport = consumer.connection.transport
        self._channel, self._wake = consumer.task_consumer.channel, transport.call_soon
        self._resume()
        if self._cancel_timer:
            self._cancel_timer.cancel()
        self._cancel_timer = consumer.timer.call_repeatedly(_CANCEL_POLL_SECONDS, self._terminate_revoked)
        self._channel.on_task, transport.on_wake = self._receive, self._start_tasks

    def stop(self, consumer: Any) -> None:
        # Other workers can take the prefetched tasks while this one finishes its running tasks.
        self._waiting.clear()
        if self._channel and self._channel.receiver:
            self._channel.receiver.release_unstarted()

    def shutdown(self, consumer: Any) -> None:
        self._end_cancelled()

    def info(self, consumer: Any) -> dict[str, Any]:
        """Celery would put the URLs with their token into `inspect stats`, which Flower shows."""
        if not consumer.connection:
            return {}
        broker = consumer.connection.info()
        del broker["password"]
        broker.update(
            hostname=_config.masked(broker["hostname"]), alternates=list(map(_config.masked, broker["alternates"]))
        )
        return {"broker": broker}

    def _end_cancelled(self) -> None:
        """The pool has stopped or was flushed, so no other outcome will arrive for these tasks."""
        for delivery, request in self._running.copy().items():
            if request.punctual_cancelled:
                self.end(delivery, request.punctual_cancelled)

    def _run_loop(self, loop: Callable[..., None], *arguments: Any) -> None:
        try:
            loop(*arguments)
        except WorkerShutdown:
            # A stopping pool forgets the tasks whose start it has not heard of, although a child may be running them.
            self._is_leaving = True
            until, turns = monotonic() + _ACCEPT_SECONDS, self._consumer.hub.create_loop()
            while monotonic() < until and not all(request.time_start for request in self._running.copy().values()):
                self._wake_after(_CHILD_POLL_SECONDS)
                next(turns, None)
            raise

    def end(self, delivery: Delivery, report: Report, cancel_reason: str | None = None) -> None:
        delivery.end(report, cancel_reason)
        if (request := self._running.pop(delivery, None)) and request.worker_pid in self._served:
            self._served[request.worker_pid] += 1
        if self._waiting:
            self._wake()

    def _receive(self, message: Any, callback: Callable[[Any], None]) -> None:
        delivery: Delivery = message.punctual
        if delivery.lease["progress"] == STARTED:
            log.error("task %s[%s]: %s", delivery.lease["kind"], message.headers.get("id"), _LOST)
            if not self._fails_lost_tasks:
                return delivery.end(failure("WorkerLostError", _LOST))
            # Celery builds the request for `_enqueue`. The task did start, so it must not count as expired.
            message.headers["expires"] = None
        if delivery.lease["kind"] == _control.REVOKED:
            state.revoked.add(message.headers.get("id") or message.properties.get("correlation_id"))
            if not message.body:
                message._decoded_cache = [], {}, {}
            delivery.end(COMPLETE)
        try:
            callback(message)
        except Exception as error:
            # Celery would crash, and so would each worker that gets the message next.
            log.exception("cannot handle the message of job %s", delivery.lease["execution_id"])
            delivery.end(failure(type(error).__name__, _message(error), _stack(error)))

    def _enqueue(self, request: Any) -> None:
        request.__class__ = _reporting(request.__class__)
        request.punctual_end = partial(self.end, request.message.punctual)
        if request.message.punctual.lease["progress"] == STARTED:
            return _fail_lost(request)
        self._waiting.append(request)
        self._wake()

    def _free_slots(self) -> int:
        pool = self._consumer.pool
        # In Celery 5.5, `num_processes` of a gevent pool is the number of running tasks.
        size: int = pool._pool.size if pool.is_green else pool.num_processes
        if hasattr(pool._pool, "_fileno_to_inq"):
            # A prefork child that is starting, or is about to be replaced, cannot take a task.
            self._served = {child.pid: self._served.get(child.pid, 0) for child in pool._pool._fileno_to_inq.values()}
            limit = pool.options.get("maxtasksperchild")
            if (ready := sum(not limit or count < limit for count in self._served.values())) < size:
                size = ready
                self._wake_after(_CHILD_POLL_SECONDS)
        return min(size - len(self._running), ITEMS_MAX)

    def _start_tasks(self) -> None:
        receiver = self._channel.receiver
        if receiver and receiver.is_drained and state.should_stop is None:
            log.warning("an operator drained this worker; it stops when its running tasks have finished")
            state.should_stop = 0
        if not self._waiting or self._is_paused or self._is_leaving or _is_stopping():
            return
        batch = [self._waiting.popleft() for _ in range(min(self._free_slots(), len(self._waiting)))]
        once = [one.message.punctual for one in batch if not (one.task.acks_late or one.message.punctual.report)]
        if once and not receiver.record_starts(once):
            self._waiting.extendleft(reversed(batch))
            self._is_paused = True
            self._wake_after(_RETRY_SECONDS)
            return
        for request in batch:
            delivery = request.message.punctual
            if delivery.is_lost or delivery.report or _is_stopping():
                state.task_ready(request)
                self.end(delivery, UNSTARTED)
                continue
            if delivery.is_cancelled:
                state.revoked.add(request.id)
            delivery.has_started = True
            self._running[delivery] = request
            self._execute(request)

    def _terminate_revoked(self) -> None:
        """A limit or a pause can hold back the broadcast of `revoke`, but not the cancellation of the task's job."""
        for delivery, request in self._running.copy().items():
            if delivery.is_cancelled and not delivery.is_cancel_handled:
                # The threads and solo pools cannot terminate a task.
                with contextlib.suppress(Error, NotImplementedError):
                    reason = delivery.receiver.reason_for_cancelling(delivery)
                    delivery.is_cancel_handled = True
                    if reason.startswith(_control.TERMINATE) and request.id not in state.revoked:
                        state.revoked.add(request.id)
                        signal = reason.removeprefix(_control.TERMINATE)
                        request.terminate(self._consumer.pool, int(signal) if signal.isdigit() else signal)

    def _wake_after(self, seconds: float) -> None:
        if not self._has_timer:
            self._has_timer = True
            self._consumer.timer.call_after(seconds, self._resume)

    def _resume(self) -> None:
        self._is_paused = self._has_timer = False
        self._wake()

    def _on_revoked(self, request: Any, terminated: bool, expired: bool, **_: Any) -> None:
        receiver, tag = self._channel and self._channel.receiver, (request.properties or {}).get("delivery_tag")
        delivery = receiver and receiver.held.get(tag)
        # A running task may be from before a reconnection.
        if delivery := delivery or next((one for one in self._running.copy() if one.tag == tag), None):
            reason = "expired" if expired else "terminated" if terminated else "revoked"
            self.end(delivery, failure("TaskRevokedError", reason), reason)


def _fail_lost(request: Any) -> None:
    """Has Celery handle the task as if the pool's child had died, unless the task stored its result first."""
    try:
        raise WorkerLostError(_LOST)
    except WorkerLostError:
        info = ExceptionInfo()
    try:
        backend = request.task.backend
        if isinstance(backend, DisabledBackend) or backend.get_state(request.id) not in states.READY_STATES:
            if request.task.acks_late and request.task.reject_on_worker_lost:
                # A deploy has added these options since the start. Celery would store nothing, and expect another run.
                backend.mark_as_failure(request.id, _unwrapped(info), None, request._context, request.store_errors)
            else:
                request.on_failure(info)
    except Exception:
        log.exception("cannot store the failure of the lost task %s[%s]", request.name, request.id)
    state.task_ready(request)
    request.punctual_end(failure("WorkerLostError", _LOST))


def _is_stopping() -> bool:
    """Celery's shutdown flags hold an exit code, which may be 0."""
    return any(flag is not None and flag is not False for flag in (state.should_stop, state.should_terminate))


def _discard(handler: Callable[..., Any], position: int, name: str, *arguments: Any) -> Any:
    """Wraps a method with which Celery drops a message that it cannot run."""
    cause = arguments[-1] if isinstance(arguments[-1], BaseException) else "it is not a task"
    arguments[position].punctual.end(failure(name, f"the worker cannot run the message: {cause}"))
    return handler(*arguments)


def _unwrapped(info: Any) -> BaseException:
    error: BaseException = (
        info.exception.exc if type(info.exception).__name__ == "ExceptionWithTraceback" else info.exception
    )
    return error


@lru_cache(maxsize=4_096)
def _reporting(base: Any) -> Any:
    """Extends a task's request class. Celery generates that class, and overrides some methods of `Task.Request` in it."""

    class Request(base):
        # What Celery decided while it handled a failure.
        _punctual_requeued = False
        _punctual_event = ""
        _punctual_is_green = False
        #: The outcome of a task that Celery has cancelled, unless the pool still delivers the task's own.
        punctual_cancelled: Report | None = None

        def execute_using_pool(self, pool: Any, **options: Any) -> Any:
            self._punctual_is_green = pool.is_green
            result = super().execute_using_pool(pool, **options)
            # The threads and gevent pools have no callback for an error that escapes Celery's tracer, like MemoryError.
            if hasattr(result, "f"):
                result.f.add_done_callback(
                    lambda future: self._punctual_escaped(None if future.cancelled() else future.exception())
                )
            elif hasattr(result, "link_exception"):
                result.link_exception(lambda greenlet: self._punctual_escaped(greenlet.exception))
            return result

        def _punctual_escaped(self, error: BaseException | None) -> None:
            if error is not None:
                self.punctual_end(failure(type(error).__name__, _message(error), _stack(error)))

        def send_event(self, type: str, **fields: Any) -> None:
            self._punctual_event = type
            super().send_event(type, **fields)

        def reject(self, requeue: bool = False) -> None:
            self._punctual_requeued |= bool(requeue and self.task.acks_late and not self.acknowledged)
            super().reject(requeue)

        def on_success(self, outcome: Any, **options: Any) -> Any:
            # Pools without child processes pass only the error if a task calls `sys.exit`.
            if not isinstance(outcome, (tuple, list)):
                return self.on_failure(outcome)
            try:
                return super().on_success(outcome, **options)
            finally:
                if outcome[0]:
                    self._punctual_failed(outcome[1])
                else:
                    self.punctual_end(COMPLETE)

        def terminate(self, pool: Any, signal: Any = None) -> None:
            # The gevent pool reports a killed task as a success, and may do so before Celery announces the revocation.
            if pool.is_green and self.time_start:
                self.punctual_end(failure("TaskRevokedError", "terminated"), "terminated")
            super().terminate(pool, signal)

        def on_failure(self, exc_info: Any, *more: Any, **options: Any) -> Any:
            try:
                return super().on_failure(exc_info, *more, **options)
            finally:
                self._punctual_failed(exc_info)

        def _punctual_failed(self, info: Any) -> None:
            error, reason = _unwrapped(info), None
            if self._punctual_event == "task-succeeded":  # the child died after it had stored the result
                self.punctual_end(COMPLETE)
                return
            if self.punctual_cancelled and isinstance(error, (Terminated, WorkerLostError, SystemExit, KeyboardInterrupt)):
                self.punctual_end(self.punctual_cancelled)
                return
            if isinstance(error, Retry) or self._punctual_event == "task-retried":
                reason = "retried"
            elif isinstance(error, Ignore):
                reason = "ignored or replaced"
            self.punctual_end(failure(info.type.__name__, _message(error), info.traceback, self._punctual_requeued), reason)

        def on_timeout(self, soft: bool, timeout: float) -> None:
            try:
                super().on_timeout(soft, timeout)
            finally:
                if not soft:
                    text = f"the task exceeded its time limit of {timeout} s"
                    self.punctual_end(failure("TimeLimitExceeded", text, retryable=self._punctual_requeued))

        def _announce_cancelled(self, *more: Any, **options: Any) -> None:
            text = "the worker stopped the task, because of a cold shutdown or a lost connection"
            # A soft shutdown cancels first, and only then reads the results of the children that have finished.
            self.punctual_cancelled = failure("Terminated", text, retryable=bool(self.task.acks_late))
            if self._punctual_is_green:  # these pools report a killed task as a success
                self.punctual_end(self.punctual_cancelled)
            super()._announce_cancelled(*more, **options)

    return Request
