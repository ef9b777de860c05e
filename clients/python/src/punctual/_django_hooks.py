"""What every worker does in a Django project. In any other program, nothing here imports Django."""

from __future__ import annotations

import importlib
import importlib.util
import logging
import os
import sys
from collections.abc import Awaitable
from types import ModuleType
from typing import Any

log = logging.getLogger("punctual")


def import_tasks(name: str) -> ModuleType:
    """Imports a module of tasks. With DJANGO_SETTINGS_MODULE, it also sets Django up and imports each app's `tasks`.

    The module goes first, because it may prepare the environment or set Django up itself.
    """
    try:
        module = importlib.import_module(name)
    except Exception as error:
        if type(error).__name__ != "AppRegistryNotReady" or not _set_up():
            raise
        return importlib.import_module(name)
    _set_up()
    return module


def refresh_connections() -> None:
    """Closes this thread's broken and expired database connections, as Django does around a request."""
    if not _is_in_use():
        return
    for connection in _open_connections():
        try:
            connection.queries_log.clear()
            connection.close_if_unusable_or_obsolete()
            # A connection that was idle during a restart of the database would otherwise fail one job.
            connection.health_check_enabled = True
        except Exception:
            log.exception("cannot refresh Django's database connection %r", connection.alias)


def with_own_connections(work: Awaitable[Any]) -> Awaitable[Any]:
    """Gives an async job a thread of its own for the ORM, as Django does for an ASGI request."""
    return _in_own_thread(work) if _is_in_use() else work


async def _in_own_thread(work: Awaitable[Any]) -> Any:
    asgiref = importlib.import_module("asgiref.sync")
    async with asgiref.ThreadSensitiveContext():
        try:
            return await work
        finally:
            await asgiref.sync_to_async(_close_connections)()


def _close_connections() -> None:
    for connection in _open_connections():
        try:
            connection.close()
        except Exception:
            log.exception("cannot close Django's database connection %r", connection.alias)


def _open_connections() -> list[Any]:
    # Not `all()`, which would load the driver of every database, used or not.
    connections = sys.modules["django.db"].connections
    return [connections[alias] for alias in connections if hasattr(connections._connections, alias)]


def _is_in_use() -> bool:
    # Another thread may be in the middle of the import.
    return hasattr(sys.modules.get("django.db"), "connections") and sys.modules["django.conf"].settings.configured


def _set_up() -> bool:
    if not os.environ.get("DJANGO_SETTINGS_MODULE") or not importlib.util.find_spec("django"):
        return False
    if importlib.import_module("django.apps").apps.ready:
        return False
    importlib.import_module("django").setup()
    importlib.import_module("django.utils.module_loading").autodiscover_modules("tasks")
    return True
