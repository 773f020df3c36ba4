"""Gives workflow code the fixes of later Python versions for cancellations that asyncio loses."""

import asyncio
import functools
import sys
from collections.abc import Awaitable
from typing import Any

from .loop import running


def install() -> None:
    if sys.version_info < (3, 12):
        _backport_wait_for(asyncio)
    if sys.version_info < (3, 13):
        _backport_task_group(asyncio.TaskGroup)


def _backport_wait_for(module: Any) -> None:
    """That of Python 3.11 swallows a cancellation that comes together with the result."""

    async def wait_for(fut: Awaitable[object], timeout: float | None) -> object:
        if timeout is not None and timeout <= 0:
            return await original(fut, timeout)
        async with asyncio.timeout(timeout):
            return await fut

    class WaitFor(functools.partial[Any]):
        """It still counts as async, and adds no frame to the stacks that plain jobs inspect."""

        def __call__(self, /, *args: Any, **options: Any) -> Any:
            return (wait_for if running() else original)(*args, **options)

    original = module.wait_for
    module.wait_for = functools.wraps(original)(WaitFor(original))
    module.wait_for.__code__ = original.__code__  # for unittest.mock


def _backport_task_group(group_class: Any) -> None:
    """Before Python 3.13, a group that fails miscounts its cancellation, and swallows others."""
    original = group_class.__aexit__

    async def leave(group: Any, *details: object) -> None:
        task, counted = group._parent_task, group._parent_cancel_requested
        try:
            await original(group, *details)
        except Exception:
            if group._parent_cancel_requested and not counted:
                task.uncancel()
            if task.cancelling():
                task.uncancel()
                task.cancel()
            raise

    group_class.__aexit__ = lambda *args: (leave if running() else original)(*args)
