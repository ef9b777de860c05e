"""The Python side of the comparison: `drivers.py SYSTEM submit SECONDS` or `drivers.py SYSTEM work`. See compare.py."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from typing import Callable

IN_FLIGHT = 64
SLOTS = int(os.environ.get("SLOTS", "16"))
TEXT = "x" * 89  # {"text": TEXT} is 100 bytes of JSON


def submit_in_threads(submit: Callable[[], object], seconds: float) -> float:
    """Keeps IN_FLIGHT submissions going, and returns their rate after a warm-up."""

    def loop(end: float) -> int:
        count = 0
        while time.monotonic() < end:
            submit()
            count += 1
        return count

    with ThreadPoolExecutor(IN_FLIGHT) as pool:
        for duration in (seconds / 4, seconds):
            start = time.monotonic()
            rate = sum(pool.map(loop, [start + duration] * IN_FLIGHT)) / (time.monotonic() - start)
    return rate


async def submit_in_tasks(submit: Callable[[], Awaitable[object]], seconds: float) -> float:
    """`submit_in_threads` for asyncio."""

    async def loop(end: float) -> int:
        count = 0
        while time.monotonic() < end:
            await submit()
            count += 1
        return count

    for duration in (seconds / 4, seconds):
        start = time.monotonic()
        counts = await asyncio.gather(*(loop(start + duration) for _ in range(IN_FLIGHT)))
        rate = sum(counts) / (time.monotonic() - start)
    return rate


# Each driver returns its submission rate, or works until it is killed if `seconds` is None.


def punctual_sync(seconds: float | None) -> float | None:
    import punctual

    app = punctual.App()

    @app.task(queue="bench")
    def noop(text: str) -> None: ...

    if seconds is not None:
        return submit_in_threads(lambda: noop.enqueue(text=TEXT), seconds)
    app.run(slots=SLOTS)
    return None


def punctual_async(seconds: float | None) -> float | None:
    import punctual

    app = punctual.App()

    @app.task(queue="bench")
    async def noop(text: str) -> None: ...

    if seconds is not None:
        return asyncio.run(submit_in_tasks(lambda: noop.enqueue_async(text=TEXT), seconds))
    app.run(slots=SLOTS)
    return None


def celery(seconds: float | None) -> float | None:
    from celery import Celery

    app = Celery("bench", broker=f"redis://127.0.0.1:{os.environ['REDIS_PORT']}")

    def noop(text: str) -> None: ...

    task = app.task(name="noop")(noop)
    if seconds is not None:
        return submit_in_threads(lambda: task.delay(text=TEXT), seconds)
    # Mingle only delays the start.
    app.worker_main(["--quiet", "worker", f"--concurrency={SLOTS}", "--without-mingle"])
    return None


def arq(seconds: float | None) -> float | None:
    from arq.connections import RedisSettings, create_pool
    from arq.worker import Worker, func

    settings = RedisSettings(host="127.0.0.1", port=int(os.environ["REDIS_PORT"]))

    async def noop(context: object, text: str) -> None: ...

    async def main() -> float | None:
        if seconds is not None:
            pool = await create_pool(settings)
            return await submit_in_tasks(lambda: pool.enqueue_job("noop", text=TEXT), seconds)
        # The default poll_delay would limit arq to 200 jobs a second.
        await Worker([func(noop, name="noop")], redis_settings=settings, max_jobs=SLOTS, poll_delay=0).async_run()
        return None

    return asyncio.run(main())


if __name__ == "__main__":
    drivers = {"punctual-sync": punctual_sync, "punctual-async": punctual_async, "celery": celery, "arq": arq}
    sys.stdout.write(f"{drivers[sys.argv[1]](float(sys.argv[3]) if sys.argv[2] == 'submit' else None)}\n")
