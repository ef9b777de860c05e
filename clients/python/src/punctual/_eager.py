"""Methods that read their arguments at once and return a coroutine."""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import types
from typing import Any, Callable, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


class _EagerMethod(functools.partial):  # type: ignore[type-arg]
    """Calls `__wrapped__`. Before Python 3.12, `inspect` can only be convinced by the `func` of a partial."""

    __wrapped__: Callable[..., Any]

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.__wrapped__(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__wrapped__ if instance is None else types.MethodType(self, instance)


def returns_coroutine(function: F) -> F:
    """Frameworks such as Starlette await only what looks like a coroutine function."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)

    async def call(*args: Any, **kwargs: Any) -> Any:
        return await function(*args, **kwargs)

    vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return cast(F, functools.update_wrapper(_EagerMethod(call), function))
