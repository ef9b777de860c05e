"""Finds a project's tasks.

A worker claims only the tasks that it knows, so a worker with older code leaves a new task to newer workers. It therefore
has to know them all at startup, also those outside a `tasks` module. A job's name is never used to import anything.
"""

from __future__ import annotations

import importlib
import logging
import os
import re
import sys
import sysconfig
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from django.apps import apps
from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from . import _api

log = logging.getLogger("punctual")

_STANDARD_LIBRARY = os.path.realpath(sysconfig.get_path("stdlib"))
_TASKS_API = re.compile(rb"^(?:from|import) django(?:[._]tasks\b| import .*\btasks\b)", re.M)
_TASK = re.compile(rb"@[\w.]*\btask\b|\btask\(|\btask as ")
_DECORATOR = re.compile(rb"^@[\w.]*\b(?:task|periodic)\b", re.M)
_SKIPPED = re.compile(r"tests?|tests?_.*|.*_tests?|conftest|migrations|node_modules|__main__|__pycache__")

#: The tasks that the backend has validated, by module path.
known: dict[str, Any] = {}
#: The modules that defined tasks while Django started, which they do in a worker too.
imported_at_startup: set[str] = set()


def discover(imports: Sequence[str]) -> dict[str, Any]:
    """Imports the modules that define tasks, and returns the Django tasks by module path."""
    autodiscover_modules("tasks")
    for name in imports:
        importlib.import_module(name)
    for package, directory in packages().items():
        for name, path in modules(package, directory):
            if name not in sys.modules:
                _import_if_it_has_tasks(name, path)
    # A task of another backend may be enqueued with `using(backend=...)`.
    for task in instances_of(_api.base.Task):
        known.setdefault(task.module_path, task)
    return known


def is_discoverable(module: str, imports: Sequence[str]) -> bool:
    """Whether `discover` searches this module. If not, it finds the module only if another one imports it."""
    if module in imports or module in imported_at_startup:
        return True
    inner = [module[len(package) + 1 :] for package in packages() if f"{module}.".startswith(f"{package}.")]
    return any(not any(map(_SKIPPED.fullmatch, name.split("."))) for name in inner)


def instances_of(kind: type) -> list[Any]:
    """The module-level objects of this class in all imported modules."""
    found = {}
    for module in list(sys.modules.values()):
        # Not `isinstance`, which would evaluate lazy objects.
        for value in list(vars(module).values()) if issubclass(type(module), type(sys)) else ():
            if issubclass(type(value), kind):
                found[id(value)] = value
    return list(found.values())


def packages() -> dict[str, Path]:
    """The directories of the installed apps and of the package that holds the settings."""
    found = {one.name: Path(one.path) for one in apps.get_app_configs()}
    project = sys.modules.get((getattr(settings, "SETTINGS_MODULE", None) or "").partition(".")[0])
    if project and (paths := list(getattr(project, "__path__", ()))):
        found[project.__name__] = Path(paths[0])
    return {name: path for name, path in found.items() if not name.startswith(("django.", "django_tasks", "punctual."))}


def modules(package: str, directory: Path) -> Iterator[tuple[str, Path]]:
    """The names and files of a package's modules, without tests and migrations."""
    for place, directories, files in os.walk(directory):
        directories[:] = sorted(name for name in directories if _is_searched(name) and not _is_venv(Path(place, name)))
        parts = [package, *Path(place).relative_to(directory).parts]
        for stem in sorted(name[:-3] for name in files if name.endswith(".py") and _is_searched(name[:-3])):
            yield ".".join(parts if stem == "__init__" else [*parts, stem]), Path(place, f"{stem}.py")


def _is_searched(name: str) -> bool:
    return name.isidentifier() and not _SKIPPED.fullmatch(name)


def _is_venv(directory: Path) -> bool:
    return os.path.exists(directory / "pyvenv.cfg")


def _import_if_it_has_tasks(name: str, path: Path) -> None:
    try:
        source = path.read_bytes().removeprefix(b"\xef\xbb\xbf")
    except OSError:  # such as a dangling link, which Python could not import either
        return
    if _TASKS_API.search(source) and _TASK.search(source):
        importlib.import_module(name)
    elif _DECORATOR.search(source) and not is_installed(path):
        try:
            importlib.import_module(name)
        except ModuleNotFoundError as error:
            # Development tools have a `@task` too, and may be missing in production.
            log.warning("skipping the module %s, which may define tasks: %s", name, error)


def is_installed(path: Path) -> bool:
    """Whether the file or directory is not the project's own."""
    return "site-packages" in path.parts or "dist-packages" in path.parts or str(path).startswith(_STANDARD_LIBRARY)
