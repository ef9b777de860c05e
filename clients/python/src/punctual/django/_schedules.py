"""Lets a Django task have many schedules, each identified by a key such as a user id."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..schedules import TaskSchedules


class _DjangoSchedules(TaskSchedules):
    def __init__(self, task: Any) -> None:
        # Imported late, because `punctual.django` is imported before the settings are complete.
        from django.conf import settings
        from django.core.exceptions import ImproperlyConfigured

        from .backend import PunctualBackend

        if not hasattr(task, "module_path"):
            raise TypeError("schedules() takes a Django task; a task of a punctual.App has these methods itself")
        backend = task.get_backend()
        if not isinstance(backend, PunctualBackend):
            raise ImproperlyConfigured(
                f"cannot schedule {task.module_path}, because its backend is not PunctualBackend; in tests, keep that "
                "backend and use punctual.testing.capture(default_task_backend.app)"
            )
        if task.run_after:
            raise TypeError(f"cannot schedule {task.module_path} with run_after; pass at= to schedule()")
        backend.validate_task(task)
        self._task, self._placed = task, backend._register(task).options(**backend._placement(task))
        self.name, self._app, self._options = self._placed.name, backend.app, self._placed._options
        self._default_zone = settings.TIME_ZONE

    def _body(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        from ._results import normalized

        return self._placed._body((), normalized(args, kwargs, self._task))

    def _tenant(self) -> str:
        return self._placed._tenant()


def schedules(task: Any) -> TaskSchedules:
    """Returns an object that manages the schedules of a Django task.

    Example: `schedules(send_digest).schedule("user:7", cron="0 8 * * MON", args=[7])`. ¶ `time_zone` defaults to
    Django's TIME_ZONE setting. Changes are sent at once, even if the backend's ENQUEUE option defers jobs until the
    transaction commits.
    """
    return _DjangoSchedules(task)
