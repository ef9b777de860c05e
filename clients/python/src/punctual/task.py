"""Tasks: functions that can be enqueued with type-checked arguments."""

from __future__ import annotations

import functools
import inspect
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Callable, Generic, TypeVar, cast

from ._values import from_json, hints, signature, to_json
from .calls import SubmitExecution
from .handle import AsyncHandle, Handle, ResultUnavailable, _restored
from .job import Job, current_job
from .submission import EnqueueOptions, Submission, _check_names, _fields

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    from .app import App

    P = ParamSpec("P")
else:
    # Python 3.9 has no ParamSpec, and at run time any type variable will do.
    import typing

    P = getattr(typing, "ParamSpec", TypeVar)("P")
R = TypeVar("R")


class Definition:
    """A task's name and function, and the conversion between its arguments and a payload."""

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}", name):
            raise ValueError(
                f"{name!r} is not a valid task name: pass name= with up to 128 letters, digits and ._:/-, "
                "starting with a letter or digit"
            )
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"task {name} is a generator, so calling it would not run its body")
        self.name, self.function = name, function
        #: The ids of the schedules that `App.periodic` declared for the task.
        self.schedules: list[str] = []
        self.signature = signature(function)
        parameters = self.signature.parameters.values()
        if any(one.kind in (one.POSITIONAL_ONLY, one.VAR_POSITIONAL) for one in parameters):
            raise TypeError(f"task {name} has *args or positional-only parameters, but arguments are stored by name")
        self._extra = next((one.name for one in parameters if one.kind is one.VAR_KEYWORD), None)
        self._names = {one.name for one in parameters} - {self._extra}
        self._required = {one.name for one in parameters if one.default is one.empty} - {self._extra}

    @functools.cached_property
    def types(self) -> dict[str, Any]:
        # Resolved on first use, when the names that the annotations refer to exist.
        return hints(inspect.unwrap(self.function))

    @property
    def result_type(self) -> Any:
        return self.types.get("return", Any)

    def payload(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Any:
        try:
            if args or not self._required <= kwargs.keys() <= self._names:
                named = self.signature.bind(*args, **kwargs).arguments
                extra = named.pop(self._extra, {}) if self._extra else {}
                kwargs = {**named, **extra}
            return to_json(kwargs)
        except TypeError as error:
            raise TypeError(f"cannot enqueue {self.name}: {error}") from None

    def arguments(self, job: Job) -> dict[str, Any]:
        payload = {} if job.payload is None else job.payload
        if not isinstance(payload, dict):
            raise TypeError(f"the payload of {self.name} must be a JSON object with the arguments by name")
        types, arguments = self.types, {}
        for name, value in payload.items():
            try:
                arguments[name] = from_json(value, types.get(name if name in self._names else self._extra or "", Any))
            except (TypeError, ValueError, ArithmeticError) as error:
                raise TypeError(f"argument {name!r} of {self.name} does not match its annotation: {error}") from error
        return arguments

    def handler(self) -> Callable[[Job], Any]:
        async def call_async(job: Job) -> Any:
            return await self.function(**self.arguments(job))

        def call(job: Job) -> Any:
            return self.function(**self.arguments(job))

        return call_async if inspect.iscoroutinefunction(self.function) else call


class Enqueuer(Generic[P, R]):
    """A task with options, as `Task.options` returns it."""

    def __init__(self, app: App, definition: Definition, options: Mapping[str, Any]) -> None:
        #: The task's name, which is the `kind` of its executions.
        self.name = definition.name
        self._app, self._definition, self._options = app, definition, options
        self._fields = {"kind": self.name, **_fields(options)}

    def options(self, **options: Unpack[EnqueueOptions]) -> Enqueuer[P, R]:
        """Returns the task with these options on top of its defaults. `labels`, `requires` and `retry` are merged."""
        _check_names(options, EnqueueOptions)
        given: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        merged = {**self._options, **given}
        for name in given.keys() & self._options.keys() & {"labels", "requires", "retry"}:
            merged[name] = {**(self._options[name] or {}), **given[name]}
        if "max_attempts" in given.get("retry", ()) and "max_attempts" not in given:
            merged.pop("max_attempts", None)
        return Enqueuer(self._app, self._definition, merged)

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Stores the call on the server and returns when it is durable."""
        one = self.prepare(*args, **kwargs)
        response = self._app.client.call("POST", one._path(), one.body, None, one._headers())
        return Handle(self._app, one.tenant, response["execution_id"], self._definition.result_type)

    async def enqueue_async(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncHandle[R]:
        """`enqueue` for asyncio."""
        one = self.prepare(*args, **kwargs)
        response = await self._app.async_client.call("POST", one._path(), one.body, None, one._headers())
        return AsyncHandle(self._app, one.tenant, response["execution_id"], self._definition.result_type)

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> Submission:
        """Returns the call without sending it, for `App.enqueue_many`, `punctual.outbox.add` or a batch's follow-up."""
        body = {**self._fields, "payload": self._definition.payload(args, kwargs)}
        hooks = self._app._before_enqueue
        # A hook may change nested fields, which must not be the task's defaults.
        body = to_json(body, -1) if hooks else body
        submission = Submission(self._tenant(), cast(SubmitExecution, body), self._options.get("idempotency_key"))
        submission.batch = self._options.get("batch")
        for hook in hooks:
            hook(submission)
        return submission

    def handle(self, execution_id: str) -> Handle[R]:
        """The handle of an execution that was enqueued earlier."""
        return Handle(self._app, self._tenant(), execution_id, self._definition.result_type)

    def async_handle(self, execution_id: str) -> AsyncHandle[R]:
        """`handle` for asyncio."""
        return AsyncHandle(self._app, self._tenant(), execution_id, self._definition.result_type)

    def parent_result(self) -> R:
        """In a periodic task that runs `after` this one: this task's result in the same run."""
        job = current_job()
        parent = next((one for one in job.parents if one["schedule_id"] in self._definition.schedules), None)
        if parent is None:
            raise ResultUnavailable(f"job {job.execution_id} did not run after the periodic task {self.name}")
        name = f"{self.name} {parent['execution_id']}"
        if parent["state"] != "succeeded":
            raise ResultUnavailable(f"{name} has no result, because it is {parent['state'] or 'no longer in history'}")
        if parent["truncated"]:
            raise ResultUnavailable(
                f"the results of the parents are too large together; get {name} with handle(id).result()"
            )
        return cast(R, _restored(name, parent["result"], self._definition.result_type))

    def _schedule_id(self) -> str:
        if len(ids := self._definition.schedules) != 1:
            problem = f"has several schedules; give one of their ids: {', '.join(ids)}" if ids else "is not periodic"
            raise ValueError(f"cannot run after the task {self.name}, because it {problem}")
        return ids[0]

    def _tenant(self) -> str:
        batch = self._options.get("batch")
        return self._options.get("tenant") or (batch.tenant if batch else self._app.tenant)


class Task(Enqueuer[P, R]):
    """A function registered with `App.task`. Calling it runs the function here and now."""

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, self._definition.function(*args, **kwargs))


class AsyncTask(Enqueuer[P, R]):
    """A coroutine function registered with `App.task`. Awaiting a call runs the function here and now."""

    async def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, await self._definition.function(*args, **kwargs))
