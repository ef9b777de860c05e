"""All of a project's tasks as one app: its Django tasks, and those of every `punctual.App` that it defines."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .._runner import Handlers
from ..app import App
from ..errors import Unavailable
from ..worker import Worker
from . import _api, _declarations, _discovery, _handler, _results
from ._config import BackendApp
from .backend import _NAME, PunctualBackend

log = logging.getLogger("punctual")


class Project(App):
    """The app that the management commands run. Each of its parts keeps its own schedules."""

    def __init__(self, alias: str) -> None:
        backend = _api.tasks.task_backends[alias]
        if not isinstance(backend, PunctualBackend):
            raise ImproperlyConfigured(
                f'TASKS["{alias}"]["BACKEND"] is not "punctual.django.backend.PunctualBackend"; change it, or pass --backend'
            )
        super().__init__(client=backend.app.client, tenant=backend.app.tenant)
        self.backend = backend
        self._queues = sorted(backend.queues)
        self._add_django_tasks()
        self._parts: list[App] = []
        self._add(backend.app)
        for app in _discovery.instances_of(App):
            if not app.tasks or isinstance(app, (BackendApp, Project)):
                continue
            if set(app.client.servers) & set(self.client.servers):
                self._add(app)
                self._queues += [task._fields["queue"] for task in app.tasks.values()]
            else:
                log.warning("skipping the tasks %s, whose punctual.App uses another server", ", ".join(app.tasks))
        self._queues += [schedule["queue"] for schedule in self._schedules.values()]

    def worker(self, queues: str | Sequence[str] | None = None, *, sync: bool = True, **options: Any) -> Worker:
        if not self.tasks:
            raise ValueError("the project has no tasks; define them in an installed app, or list their modules in IMPORTS")
        worker = super().worker(queues or list(dict.fromkeys(self._queues)), sync=False, **options)
        worker._rotates_queues = not queues
        for app in self._parts:
            app._workers.add(worker)
        for app in self._parts if sync else ():
            app._sync_in_background(worker)
        return worker

    def sync_schedules(self, *, prune: bool = False, force: bool = False, cancel: bool = False) -> dict[str, str]:
        outcomes, low_disk = {}, None
        for app in self._parts:
            # An app without a name cannot tell its schedules from others.
            pruning = {"prune": prune, "cancel": cancel} if app.name else {}
            try:
                outcomes.update(app.sync_schedules(force=force, **pruning))
            except Unavailable as error:
                # The removed tasks of the other apps must still stop.
                if not (prune and error._is_low_disk):
                    raise
                low_disk = error
        if low_disk:
            raise low_disk
        return outcomes

    def _add(self, app: App) -> None:
        if shared := (app.tasks.keys() & self.tasks.keys()) | (app._schedules.keys() & self._schedules.keys()):
            raise ImproperlyConfigured(
                f"two punctual.App objects have a task named {min(shared)!r}; pass name= to one of them"
            )
        if app.name and any(part.name == app.name for part in self._parts):
            raise ImproperlyConfigured(f"two punctual.App objects are named {app.name!r}; rename one of them")
        self._parts.append(app)
        self.tasks.update(app.tasks)
        self._schedules.update(app._schedules)
        self._handlers.extend(app._handlers)

    def _add_django_tasks(self) -> None:
        backend = self.backend
        for path, task in list(backend._discover().items()):
            # A task of another backend may have a name that Punctual cannot store.
            if _NAME.fullmatch(path):
                backend._register(task)
            if task.backend == backend.alias:
                self._queues.append(task.queue_name)
        if not backend.app._schedules:
            for declared in _declarations.periodic_tasks:
                if declared.task.backend == backend.alias:
                    self._add_periodic(declared)

    def _add_periodic(self, declared: _declarations.Periodic) -> None:
        backend, task, schedule = self.backend, declared.task, dict(declared.schedule)
        if declared.cron:
            schedule.setdefault("time_zone", settings.TIME_ZONE)
        if isinstance(after := schedule.get("after"), (list, tuple)):
            schedule["after"] = [backend._register(one) if hasattr(one, "module_path") else one for one in after]
        try:
            arguments = _results.normalized(declared.args, declared.kwargs, task)
            declare = backend.app.periodic(declared.cron, arguments=arguments, **backend._placement(task), **schedule)
            declare(backend._register(task))  # type: ignore[call-overload]
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"periodic task {task.module_path}: {error}") from error


class Loader:
    """Prepares a process to run tasks. With `--processes`, each child gets a copy and calls it."""

    def __init__(self, alias: str, verbosity: int) -> None:
        self._alias, self._verbosity = alias, verbosity
        self.worker_id = ""

    def __call__(self) -> Handlers:
        check_pooled_connections()
        django.setup()
        _handler.worker_id = self.worker_id
        return self.project()._handlers

    def project(self) -> Project:
        if not log.hasHandlers():
            handler = logging.StreamHandler()
            handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
            log.addHandler(handler)
        if log.level == logging.NOTSET:
            log.setLevel({0: logging.WARNING, 1: logging.INFO}.get(self._verbosity, logging.DEBUG))
        return Project(self._alias)


def check_pooled_connections() -> None:
    """Django's connection pool hands out connections that a restart has broken, unless this is set before its first use."""
    for database in connections.settings.values():
        database["CONN_HEALTH_CHECKS"] = True
