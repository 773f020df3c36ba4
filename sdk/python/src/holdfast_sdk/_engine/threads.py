"""Lets the thread of a sync function call back into the worker's event loop."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from .._runtime.threads import adopt_asgiref_locals, current_inbox, new_inbox, waiting_tasks
from .tasks import Tasks


class _Relay(NamedTuple):
    """The thread for which a task makes a call."""

    thread: int
    owner: int | None
    """The `id` of the task that waits for the thread, unless the handler has started it."""


_relays: WeakKeyDictionary[asyncio.Task[Any], _Relay] = WeakKeyDictionary()
# By thread, the task of its latest call.
_latest_relays: WeakValueDictionary[int, asyncio.Task[Any]] = WeakValueDictionary()


def caller_of(task: asyncio.Task[Any]) -> int | None:
    """Returns the thread for which a task has made a call, unless that has moved on since."""
    if (relay := _relays.get(task)) is None:
        return None
    latest = _latest_relays.get(relay.thread, task)
    in_call = latest is not task and not latest.done()
    returned = relay.owner is not None and relay.owner != id(waiting_tasks.get(relay.thread))
    return None if in_call or returned else relay.thread


def on_loop[T](
    loop: asyncio.AbstractEventLoop, tasks: Tasks, call: Callable[[], Awaitable[T]]
) -> T:
    """Makes a call on the event loop, and runs its sync steps in this thread until it returns."""
    inbox = new_inbox()
    thread = threading.get_ident()
    owner = waiting_tasks.get(thread)
    outcome: list[Any] = [None, asyncio.CancelledError("the worker has stopped")]

    async def relay() -> None:
        current_inbox.set(inbox)
        adopt_asgiref_locals()
        tasks.branches.note_relay(owner)
        try:
            with tasks.parked(owner, loop.create_future()):
                outcome[:] = await call(), None
        except BaseException as error:
            outcome[1] = error

    def start() -> None:
        task = _latest_relays[thread] = loop.create_task(relay())
        _relays[task] = _Relay(thread, id(owner) if owner else None)
        task.add_done_callback(lambda _: inbox.put(None))

    loop.call_soon_threadsafe(start)
    while work := inbox.get():
        work.run()
        work.report()
    value: T
    value, error = outcome
    if error is not None:
        raise error
    return value
