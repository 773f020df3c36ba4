"""The event loop of `Worker.run`."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from .._runtime import io

_CANCEL_SECONDS = 5.0


def run(main: Coroutine[Any, Any, None]) -> None:
    """Like `asyncio.run`, which would wait for ever for a task that ignores its cancellation."""
    if asyncio._get_running_loop():
        asyncio.run(main)  # raises, unless nest_asyncio has replaced it
        return
    loop = asyncio.new_event_loop()
    _outlive_main_thread(loop)
    asyncio.set_event_loop(loop)
    try:
        loop.run_until_complete(main)
    finally:
        try:
            loop.run_until_complete(_shut_down())
        finally:
            asyncio.set_event_loop(None)
            loop.close()


async def _shut_down() -> None:
    loop = asyncio.get_running_loop()
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    if tasks:
        _, tasks = await asyncio.wait(tasks, timeout=_CANCEL_SECONDS)
    if tasks:
        threading.Thread(target=_hold, args=[tasks], name="holdfast-stuck", daemon=True).start()
        io.log.warning("%d tasks ignore their cancellation: re-raise CancelledError", len(tasks))
        return
    await loop.shutdown_asyncgens()
    await loop.shutdown_default_executor()


def _hold(tasks: object) -> None:
    """Collecting a task would resume it without a loop. Unlike a global, this outlasts the exit."""
    threading.Event().wait()


def _outlive_main_thread(loop: Any) -> None:
    """Executors stop with the main thread, but handlers need one for `to_thread` and host names."""
    original = loop.run_in_executor

    def run_in_executor(executor: object, func: Callable[..., Any], *args: object) -> Any:
        try:
            return original(executor, func, *args)
        except RuntimeError:
            if executor is not None or loop.is_closed():
                raise
            return io.run_in_new_thread(loop, func, *args)

    loop.run_in_executor = run_in_executor
