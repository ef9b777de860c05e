"""The Tasks API that the project uses: the `django-tasks` package if it is an installed app, else Django's own."""

from __future__ import annotations

import importlib
import importlib.util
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


PACKAGE = _package()
tasks: Any = importlib.import_module(PACKAGE)
base: Any = importlib.import_module(f"{PACKAGE}.base")
signals: Any = importlib.import_module(f"{PACKAGE}.signals")
exceptions: Any = importlib.import_module(f"{PACKAGE}.exceptions")
BaseTaskBackend: Any = importlib.import_module(f"{PACKAGE}.backends.base").BaseTaskBackend

Status: Any = base.TaskResultStatus
if not hasattr(Status, "SUCCESSFUL") or "metadata" in base.TaskResult.__dataclass_fields__:
    raise ImproperlyConfigured(_NEEDED)
InvalidTask: type[Exception] = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
normalize_json: Any = base.normalize_json
