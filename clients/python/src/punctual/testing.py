"""Test an app without a server.

    with punctual.testing.capture(app) as queue:
        sign_up("ann@example.com")
        assert queue.calls(send_mail) == [{"to": "ann@example.com"}]
        queue.run_all()

Arguments and results pass through JSON and the app's middleware, as in a worker. Delays, priorities, limits and retries are
not simulated: jobs run once, in the order in which they were enqueued, and only if their `run_if` is met.
A batch enqueues its follow-ups when it ends. A bulk
task gets the waiting jobs of its kind together. Startup and shutdown hooks do not run. Submissions that the server would
reject raise `Refused`. The schedules of `Task.schedule` are stored, but create a job only when you call `trigger`.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context
from dataclasses import dataclass
from time import monotonic
from typing import Any, Callable, Optional, cast
from urllib.parse import parse_qsl, unquote

from . import _fake_schedules, _hooks, _reports, _results
from ._bulk import Group, members_of
from ._fake_batches import FakeBatch
from ._protocol import Existing, json_text
from ._schedule_writes import schedule_id
from ._validation import check_idempotency_key, check_submission
from ._values import to_json
from .app import App
from .async_client import AsyncClient
from .batch import _WAITING
from .calls import Lease, ParentResult, Problem
from .client import Client
from .errors import Refused
from .job import Job, _current
from .schedules import TaskSchedules
from .submission import Submission
from .task import Enqueuer

_ROUTE = re.compile(r"/v1/tenants/([^/]+)/executions(?:/([^/:]+)(:cancel)?)?")
_BATCH_ROUTE = re.compile(r"/v1/tenants/([^/]+)/batches(?:/([^/:]+)(?::(seal|cancel|retry))?)?")
_KEY_ROUTE = re.compile(r"/v1/tenants/[^/]+/keys/[^/]+")
_RUNS_MAX = 10_000
_UNSTARTED = ("waiting", "ready")
_OPEN = (*_UNSTARTED, "leased")


def make_job(payload: Any = None, *, stop_reason: str | None = None, **lease: Any) -> Job:
    """Builds a `Job` for calling a handler directly. `lease` sets fields of `job.lease`, such as `batch_id`."""
    if unknown := lease.keys() - Lease.__annotations__.keys():
        raise TypeError(f"a lease has no field {min(unknown)!r}")
    fields = {
        **dict.fromkeys(Lease.__annotations__), "payload": to_json(payload), "execution_id": "test-1", "kind": "test",
        "tenant": "default", "queue": "default", "attempt": 1, "max_attempts": 15, "fencing_token": 1, "cause": "submitted",
        "labels": {}, "lateness_ms": 0, "lease_ms": 30_000, "expires_in_ms": 30_000, **lease,
    }  # fmt: skip
    job = Job(cast(Lease, fields), monotonic(), None, 5.0)
    if stop_reason is not None:
        job._stop(stop_reason)
    return job


def make_parent(task: Enqueuer[..., Any], result: Any = None, state: str = "succeeded") -> ParentResult:
    """A finished job of a task, for `make_job(parents=[...])`."""
    run = {"execution_id": f"test-{task.name}", "state": state, "result": to_json(result), "truncated": False}
    if task._definition.schedules:
        return cast(ParentResult, {"schedule_id": task._schedule_id(), **run})
    return cast(ParentResult, {"schedule_id": None, "kind": task.name, **run})


def last_progress(job: Job) -> Any:
    """The value that the handler last passed to `job.progress`."""
    return job._progress


def logged(job: Job) -> str:
    """What the handler wrote with `job.log` or through a `JobLogHandler`."""
    return job._output.text() if job._output else ""


@contextlib.contextmanager
def running(job: Job | None = None) -> Iterator[Job]:
    """Makes `punctual.current_job()` return this job, for calling a task directly."""
    job = job or make_job()
    token = _current.set(job)
    try:
        yield job
    finally:
        _current.reset(token)


@dataclass
class Enqueued(Submission):
    """A recorded submission, and what became of it."""

    execution_id: str = ""
    state: str = "ready"
    result: Any = None
    error: Any = None
    #: The job's log, after it ran.
    log: str = ""
    #: The batch that the job is a member of.
    batch_id: str | None = None

    def __post_init__(self) -> None:
        self._shown: dict[str, Any] = {}
        self._parents: list[Enqueued] = []

    def _state_after_parents(self) -> str:
        states, run_if = {one.state for one in self._parents}, self.body.get("run_if") or "succeeded"
        if run_if == "succeeded" and states - {"succeeded", *_OPEN}:
            return "dead_lettered" if self.body.get("otherwise") == "dead_letter" else "cancelled"
        if not states.isdisjoint(_OPEN):
            return "waiting"
        return "cancelled" if run_if == "failed" and states.isdisjoint(("dead_lettered", "expired")) else "ready"

    def _outcome(self) -> dict[str, Any]:
        """The fields that an execution and a parent share. A test may have assigned `result`."""
        result = self._shown if self._shown and self._shown["result"] is self.result else {"result": self.result}
        return {"execution_id": self.execution_id, "kind": self.kind, "state": self.state, **result}


class FakeClient(Client):
    """A client that records submissions, batches and tasks' schedules. Other requests raise `NotImplementedError`."""

    def __init__(self, app: App | None = None, *, inline: bool = False) -> None:
        super().__init__("http://punctual.invalid", token="unused", batching=False)
        #: Every submission, oldest first.
        self.enqueued: list[Enqueued] = []
        self._app, self._inline = app, inline
        self._batches: dict[str, FakeBatch] = {}
        self._keys: dict[str, Any] = {}
        self._dependents: list[Enqueued] = []
        self._schedules = _fake_schedules.FakeSchedules()

    def calls(self, task: Enqueuer[..., Any] | str) -> list[Any]:
        """The payloads that were enqueued for a task or kind: for a task, its arguments by name."""
        kind = task if isinstance(task, str) else task.name
        return [one.payload for one in self.enqueued if one.kind == kind]

    def trigger(self, task: TaskSchedules, key: str) -> Enqueued:
        """Enqueues the job of the task's schedule for this key, as if it were due."""
        one = self._record(task._tenant(), self._schedules.job_of(task._tenant(), schedule_id(task.name, key)), {})
        if self._inline:
            self.run_all()
        return one

    def run_all(self) -> None:
        """Runs the waiting jobs, and those that they enqueue. A job's exception propagates."""
        for one in self._waiting():
            self._run(one)

    async def run_all_async(self) -> None:
        """`run_all` for async tests. Async tasks use the running event loop."""
        for one in self._waiting():
            await self._run_async(one)

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
        once_within: Optional[float] = None,
    ) -> Any:
        due, response = self._handle(method, path, body, query or {}, headers or {})
        for one in due:
            # Waiting for a result reports a failure through the response, as a server does.
            with contextlib.suppress(Exception) if method == "GET" else contextlib.nullcontext():
                self._run(one)
        return response()

    def _handle(
        self, method: str, path: str, body: Any, query: Mapping[str, Any], headers: Mapping[str, str | None]
    ) -> tuple[Iterable[Enqueued], Callable[[], Any]]:
        """The jobs that a request runs, and its response afterwards."""
        path, _, search = path.partition("?")
        if _KEY_ROUTE.fullmatch(path) and method in ("GET", "PUT"):
            self._keys.update({path: body} if method == "PUT" else {})
            return (), lambda: self._keys.get(path, {})
        if route := _fake_schedules.ROUTE.fullmatch(path):
            response = self._schedules.respond(method, route, body, query)
            return (), lambda: response
        route = _BATCH_ROUTE.fullmatch(path)
        if route and (route[2] or method == "POST"):
            batch = self._batch(route[2]) if route[2] else self._create_batch(unquote(route[1]), body or {})
            batch.steer(route[3])
            self._settle()
            batch.submit_follow_ups()
            is_waiting = headers == _WAITING
            if is_waiting and batch.view()["state"] == "open":
                raise RuntimeError(f"batch {batch.id} would never end; call seal() before wait()")
            return self._waiting(None if self._inline else batch.members) if self._inline or is_waiting else (), batch.view
        count = len(self.enqueued)
        one, is_due = self._handle_execution(method, path, body, {**query, **dict(parse_qsl(search))}, headers)
        kind = Existing if len(self.enqueued) == count else dict
        self._settle()
        return self._waiting(None if self._inline else [one]) if is_due else [], lambda: kind(_execution(one))

    def _settle(self) -> None:
        """Readies or ends the jobs that wait for others. One pass is enough, because parents come first."""
        for one in [one for one in self._dependents if one.state == "waiting"]:
            one.state = one._state_after_parents()
            if one.batch_id and one.state not in _OPEN:
                self._batches[one.batch_id].submit_follow_ups()

    def _batch(self, batch_id: str) -> FakeBatch:
        if batch_id not in self._batches:
            raise _refused(404, "batch_not_found", f"no batch {batch_id} was created")
        return self._batches[batch_id]

    def _create_batch(self, tenant: str, body: Any) -> FakeBatch:
        batch_id, plain = f"batch-{len(self._batches) + 1}", json.loads(json_text(body))
        for name in plain.keys() & {"on_success", "on_failure", "on_end"}:
            check_submission(plain[name])
        self._batches[batch_id] = FakeBatch(batch_id, plain, lambda follow_up: self._record(tenant, follow_up, {}))
        return self._batches[batch_id]

    def _handle_execution(
        self, method: str, path: str, body: Any, query: Mapping[str, Any], headers: Mapping[str, str | None]
    ) -> tuple[Enqueued, bool]:
        """The execution that a request is about, and whether to run it now."""
        route = _ROUTE.fullmatch(path)
        if not route or method != ("GET" if route[2] and not route[3] else "POST"):
            raise NotImplementedError(f"the fake client does not support {method} {path}")
        tenant = unquote(route[1])
        if not route[2]:
            batch = self._batch(query["batch"]) if query.get("batch") else None
            if batch:
                batch.check_open(query.get("added_by"))
            one = self._record(tenant, json.loads(json_text(body)), headers, batch)
            return one, self._inline and one.state in _UNSTARTED
        found = [one for one in self.enqueued if (one.tenant, one.execution_id) == (tenant, unquote(route[2]))]
        if not found:
            raise _refused(404, "execution_not_found", f"no execution {route[2]}")
        if route[3] and found[0].state in _UNSTARTED:
            found[0].state = "cancelled"
        return found[0], bool(query.get("wait_ms")) and found[0].state in _UNSTARTED

    def _record(self, tenant: str, body: Any, headers: Mapping[str, str | None], batch: FakeBatch | None = None) -> Enqueued:
        key = headers.get("Idempotency-Key")
        check_submission(body)
        check_idempotency_key(key)
        for parent in body.get("after") or ():
            if not any((one.tenant, one.execution_id) == (tenant, parent) for one in self.enqueued):
                raise _refused(422, "dependency_not_found", f"there is no execution {parent} to run after")
        if existing := self._existing(tenant, body, key, batch):
            return existing
        execution_id = body.get("execution_id") or f"test-{len(self.enqueued) + 1}"
        one = Enqueued(tenant, body, key, headers.get("traceparent"), execution_id=execution_id)
        one.tracestate = headers.get("tracestate")
        if after := body.get("after"):
            one._parents = [
                other for name in after for other in self.enqueued if (other.tenant, other.execution_id) == (tenant, name)
            ]
            one.state = one._state_after_parents()
            self._dependents.append(one)
        self.enqueued.append(one)
        if batch:
            one.batch_id = batch.id
            batch.members.append(one)
        return one

    def _existing(self, tenant: str, body: Any, key: str | None, batch: FakeBatch | None) -> Enqueued | None:
        """The execution that is returned instead of a new one."""
        unique = body.get("unique")
        others = [one for one in self.enqueued if one.tenant == tenant] if key or unique or body.get("execution_id") else []
        for one in others:
            if key and one.idempotency_key == key and one.body != body:
                raise _refused(422, "idempotency_conflict", f"the key was used for {one.execution_id} with other content")
            if one.execution_id == body.get("execution_id") and one.body != body:
                raise _refused(409, "id_conflict", f"{one.execution_id} already exists and has different content")
            if (key and one.idempotency_key == key) or one.execution_id == body.get("execution_id"):
                return one
        for one in others if unique else ():
            held, policy = one.body.get("unique"), unique.get("on_conflict")
            if not held or held["key"] != unique["key"] or one.state not in _OPEN:
                continue
            if policy == "replace" and one.state in _UNSTARTED:
                one.state = "cancelled"
            elif policy == "buffer_one" and one.state == "leased":
                continue
            elif policy in ("return_existing", "buffer_one") and (batch is None or one.batch_id == batch.id):
                return one
            else:
                raise _refused(409, "unique_key_held", f"execution {one.execution_id} holds the unique key")
        return None

    def _waiting(self, among: list[Enqueued] | None = None) -> Iterator[Enqueued]:
        among = self.enqueued if among is None else among
        self._settle()
        limit = len(among) + _RUNS_MAX
        for index, one in enumerate(among):  # the list grows while jobs enqueue others
            if index >= limit:
                raise RuntimeError(f"the jobs have enqueued {_RUNS_MAX} more jobs; does a task enqueue itself?")
            path = [one]
            while path:  # its parents run first
                parent = next((other for other in path[-1]._parents if other.state in _UNSTARTED), None)
                if path[-1].state == "waiting" and parent:
                    path.append(parent)
                elif path[-1].state == "ready":
                    yield path.pop()
                elif path.pop().state == "waiting":  # for a job that is running
                    break

    def _run(self, one: Enqueued) -> None:
        with self._attempt(one) as (app, job):
            function, is_async = app._handlers.find(job)
            if is_async:
                one.result = _wait_for(app._handlers.call_async(job, function))
            else:
                one.result = Context().run(app._handlers.call, job, lambda job: _wait_for(function(job)))

    async def _run_async(self, one: Enqueued) -> None:
        with self._attempt(one) as (app, job):
            function, _ = app._handlers.find(job)

            async def call(job: Job) -> Any:
                result = function(job)
                return await result if inspect.isawaitable(result) else result

            one.result = await Context().run(asyncio.ensure_future, app._handlers.call_async(job, call))

    @contextlib.contextmanager
    def _attempt(self, one: Enqueued) -> Iterator[tuple[App, Job]]:
        if self._app is None:
            raise RuntimeError("this fake client has no app whose tasks it could run; use capture(app)")
        limits, taken = self._app._handlers.bulk.get(one.kind or ""), [one]
        if limits:
            others = [other for other in self.enqueued if (other.kind, other.state) == (one.kind, "ready")]
            taken += [other for other in others if other is not one][: limits.max_size - 1]
        job = Group(list(map(self._lease, taken))) if limits else self._lease(one)
        try:
            yield self._app, job
        except Exception as error:
            self._end(taken, job, _reports.failure(job, error))
            raise
        self._end(taken, job, _reports.success(job, one.result))

    def _lease(self, one: Enqueued) -> Job:
        one.state = "leased"
        return make_job(
            one.payload, execution_id=one.execution_id, kind=one.kind, tenant=one.tenant, traceparent=one.traceparent,
            queue=one.body.get("queue") or "default", labels=one.body.get("labels") or {}, **self._links(one),
            payload_types=one.body.get("payload_types"), tracestate=one.tracestate,
        )  # fmt: skip

    def _end(self, taken: list[Enqueued], job: Job, report: _reports.Report) -> None:
        for one, member, outcome in zip(taken, members_of(job), report.get("members") or [report]):
            one.state = "succeeded" if outcome["action"] == "complete" else "dead_lettered"
            one._shown = _results.shown({"result": outcome.get("result")})
            one.result, one.error, one.log = one._shown["result"], outcome.get("error"), logged(member)
            if self._app:
                response = {"status": "ok", "final_reason": outcome["action"] != "release" and one.state}
                Context().run(_hooks.call, self._app._handlers, member, outcome, response, _wait_for)
        self._settle()
        for one in taken:
            if one.batch_id:
                self._batches[one.batch_id].submit_follow_ups()

    def _links(self, one: Enqueued) -> dict[str, Any]:
        """The fields of a lease about the job's batch and parents."""
        followed = [batch.view() for batch in self._batches.values() if one in batch.follow_ups.values()]
        parents = [{"schedule_id": None, "truncated": False, **other._outcome()} for other in one._parents]
        return {"batch_id": one.batch_id, "batch": followed[0] if followed else None, "parents": parents}


class _FakeAsyncClient(AsyncClient):
    def __init__(self, fake: FakeClient) -> None:
        super().__init__(fake.servers, token="unused")
        self._fake = fake

    async def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
        once_within: Optional[float] = None,
    ) -> Any:
        due, response = self._fake._handle(method, path, body, query or {}, headers or {})
        for one in due:
            with contextlib.suppress(Exception) if method == "GET" else contextlib.nullcontext():
                await self._fake._run_async(one)
        return response()


@contextlib.contextmanager
def capture(app: App, *, inline: bool = False) -> Iterator[FakeClient]:
    """Records what the app enqueues instead of sending it. With `inline`, each job runs when it is enqueued.

    `handle.result()` runs its job if that has not happened yet.
    """
    fake = FakeClient(app, inline=inline)
    fakes = {"client": fake, "async_client": _FakeAsyncClient(fake)}
    before = {name: vars(app)[name] for name in fakes if name in vars(app)}
    vars(app).update(fakes)
    try:
        yield fake
    finally:
        for name in fakes:
            del vars(app)[name]
        vars(app).update(before)


def _refused(status: int, code: str, detail: str) -> Refused:
    return Refused(status, cast(Problem, {"code": code, "status": status, "detail": detail, "errors": []}))


def _execution(one: Enqueued) -> dict[str, Any]:
    attempts = [{"attempt": 1, "error": one.error}] if one.state in ("succeeded", "dead_lettered") else []
    return {**one.body, "tenant": one.tenant, "attempts": attempts, **one._outcome()}


def _wait_for(result: Any) -> Any:
    if not inspect.iscoroutine(result):
        return result
    # In a thread, because this one may be running an event loop already.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(copy_context().run, asyncio.run, result).result()
