"""Makes a plain method that returns a coroutine look like an `async def` method.

Unlike `async def`, such a method reads its arguments when it is called, and not when its result is awaited.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import types
from typing import Any, Callable, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


class _EagerMethod(functools.partial):  # type: ignore[type-arg]
    """Makes a plain method look like a coroutine function, on Python versions older than 3.12.

    `inspect` decides whether a partial is a coroutine function by looking at its `func`, so `func` is a dummy `async
    def`. Calling this object skips the dummy and runs the real method, `__wrapped__`.
    """

    __wrapped__: Callable[..., Any]

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.__wrapped__(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__wrapped__ if instance is None else types.MethodType(self, instance)


def returns_coroutine(function: F) -> F:
    """Marks `function` as a coroutine function. Frameworks such as Starlette would otherwise not await its result."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)

    async def call(*args: Any, **kwargs: Any) -> Any:
        return await function(*args, **kwargs)

    vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return cast(F, functools.update_wrapper(_EagerMethod(call), function))
