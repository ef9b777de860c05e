"""The OPTIONS of a backend in the TASKS setting."""

from __future__ import annotations

import bisect
import functools
from collections.abc import Mapping
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from ..app import App
from ..client import Client
from . import _handler
from ._declarations import check_options

_MODES = ("immediately", "on_commit", "outbox")
_DEFAULTS: dict[str, Any] = {
    "SERVER": None,
    "TOKEN": None,
    "TENANT": None,
    # Shorter than the client's default, because a web request waits for it.
    "TIMEOUT": 10.0,
    "STRICT_SEQUENCES": False,
    "NAME": None,
    "ENQUEUE": "immediately",
    "DATABASE": "default",
    "TASK_OPTIONS": {},
    "IMPORTS": (),
    # The lowest Django priority of Punctual's levels 1 to 9. The steps are finest near 0, where most priorities are.
    "PRIORITY_STEPS": (-99, -49, -9, -1, 0, 1, 2, 10, 50),
}
_cache: dict[str, Config] = {}


class Config:
    """A backend's checked options, and the `App` that holds its client and tasks."""

    def __init__(self, alias: str, given: Mapping[str, Any]) -> None:
        if unknown := given.keys() - _DEFAULTS.keys():
            raise ValueError(f"unknown option {min(unknown)!r}; the options are {', '.join(_DEFAULTS)}")
        self.given, values = dict(given), {**_DEFAULTS, **given}
        self.mode: str = values["ENQUEUE"]
        if self.mode not in _MODES:
            raise ValueError(f"ENQUEUE is {self.mode!r}, but must be one of {', '.join(_MODES)}")
        self.database: str = values["DATABASE"]
        if self.mode != "immediately" and self.database not in settings.DATABASES:
            raise ValueError(f"DATABASE is {self.database!r}, which is not in DATABASES")
        if isinstance(values["IMPORTS"], str):
            raise ValueError("IMPORTS must be a list of module names")
        self.imports: list[str] = list(values["IMPORTS"])
        self._steps: list[int] = list(values["PRIORITY_STEPS"])
        if len(self._steps) != 9 or self._steps != sorted(self._steps) or any(type(one) is not int for one in self._steps):
            raise ValueError("PRIORITY_STEPS must be nine whole numbers in ascending order")
        if not isinstance(values["TIMEOUT"], (int, float)) or not values["TIMEOUT"] > 0:
            raise ValueError("TIMEOUT must be a number of seconds above 0")
        self.task_options: dict[str, Any] = dict(values["TASK_OPTIONS"])
        check_options(self.task_options)
        # Django's own backends do not retry, so a task may not be safe to repeat.
        if "max_attempts" not in (self.task_options.get("retry") or {}):
            self.task_options.setdefault("max_attempts", 1)
        name = values["NAME"] or ("django" if alias == "default" else f"django-{alias.lower()}")
        self.app = BackendApp(name, values)
        #: Whether this process has searched the project for tasks.
        self.is_loaded = False
        #: Whether the next enqueue inside a transaction logs a warning.
        self.warns_in_transaction = "ENQUEUE" not in given

    def priority(self, django_priority: int) -> int:
        return bisect.bisect_right(self._steps, django_priority)


class BackendApp(App):
    """Reads the token on first use, so that commands such as `collectstatic` run without one."""

    def __init__(self, name: str, values: Mapping[str, Any]) -> None:
        super().__init__(name, tenant=values["TENANT"])
        self._values = values
        _handler.add_hooks(self)

    @functools.cached_property
    def client(self) -> Client:
        values = self._values
        return Client(
            values["SERVER"], token=values["TOKEN"], timeout=values["TIMEOUT"], strict_sequences=values["STRICT_SEQUENCES"]
        )


def config_of(alias: str, given: Mapping[str, Any]) -> Config:
    """Django creates a backend for each thread and each ASGI request. They share one `Config`, and so one client."""
    if alias not in _cache or _cache[alias].given != given:
        try:
            _cache[alias] = Config(alias, given)
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f'TASKS["{alias}"]["OPTIONS"]: {error}') from error
    return _cache[alias]
