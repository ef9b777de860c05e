"""The Tasks API that the project uses: the `django-tasks` package if it is an installed app, else Django's own."""

from __future__ import annotations

import functools
import importlib
import importlib.util
import sys
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

_NEEDED = "Punctual's backend needs Django 6.0 or later, or django-tasks 0.12 or later: pip install -U django-tasks"


def _package() -> str:
    is_built_in = importlib.util.find_spec("django.tasks") is not None
    if importlib.util.find_spec("django_tasks") is None:
        if not is_built_in:
            raise ImproperlyConfigured(_NEEDED)
        return "django.tasks"
    if is_built_in and not any(name.partition(".")[0] == "django_tasks" for name in settings.INSTALLED_APPS):
        return "django.tasks"
    return "django_tasks"


def is_supported(package: str) -> bool:
    if importlib.util.find_spec(f"{package}.base") is None:
        return False
    base = importlib.import_module(f"{package}.base")
    status = getattr(base, "TaskResultStatus", None)
    return hasattr(status, "SUCCESSFUL") and "metadata" not in base.TaskResult.__dataclass_fields__


def modules(name: str) -> list[Any]:
    """This module of each Tasks API in use. A project has both if it uses Django's and a dependency uses the package."""
    return _modules(name, tuple(package for package in ("django.tasks", "django_tasks") if package in sys.modules))


@functools.cache
def _modules(name: str, packages: tuple[str, ...]) -> list[Any]:
    return [importlib.import_module(f"{package}.{name}") for package in packages if is_supported(package)]


def does_not_exist(message: str) -> Exception:
    bases = tuple(one.TaskResultDoesNotExist for one in modules("exceptions"))
    error: Exception = (bases[0] if len(bases) == 1 else type("TaskResultDoesNotExist", bases, {}))(message)
    return error


def checked_task(**fields: Any) -> Any:
    """Stands for the task class while an old django-tasks, whose `@task` passes other fields, is in use beside Django's."""
    if "enqueue_on_commit" in fields:
        raise ImproperlyConfigured(f"{fields['func'].__module__} uses an old django-tasks. {_NEEDED}")
    return base.Task(**fields)


PACKAGE = _package()
if not is_supported(PACKAGE):
    raise ImproperlyConfigured(_NEEDED)
tasks: Any = importlib.import_module(PACKAGE)
base: Any = importlib.import_module(f"{PACKAGE}.base")
exceptions: Any = importlib.import_module(f"{PACKAGE}.exceptions")
BaseTaskBackend: Any = importlib.import_module(f"{PACKAGE}.backends.base").BaseTaskBackend

Status: Any = base.TaskResultStatus
InvalidTask: type[Exception] = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
normalize_json: Any = base.normalize_json
