"""Holds, lists and observes distributed locks. Spec 20."""

import asyncio
import contextlib
import dataclasses
import math
import socket
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self, TypedDict

from .._engine.tasks import anyio_shield
from .._errors import ClusterError, LockLostError
from .._jobs.amounts import valid_flag
from .._jobs.options import check_options
from .._leasing.lock_holder import Holder
from .._leasing.lock_wait import LockRequest
from .._runtime import io
from .._runtime.io import log
from .._transport.registry import Listing, Registry
from .._transport.transport import TRANSIENT
from .._values.codec import Duration, Message, seconds, time_of

_MAX_SLOTS = 256
_OBSERVE_MS = 25_000
"""It is below the idle timeout of common proxies."""
_CLEANUP_SECONDS = 5

_entered: ContextVar[tuple[Lock, ...]] = ContextVar("holdfast_locks", default=())
"""The context tells apart the requests that a web framework serves on one pooled thread."""


class LockOptions(TypedDict, total=False):
    """The options of `lock`."""

    ttl: Duration
    """How long the lock outlasts a dead holder, by default 30 s. A failover needs at least 5 s."""
    max_wait: Duration | None
    """Ends the wait with LockBusyError, or during an outage with ClusterError. 0 tries once."""
    owner: str | None
    """What observers and other waiters see, such as an address. The default is the host name."""
    kind: str | None
    """The kind of a lock that is created, for a token that is restricted to kinds."""
    slots: int | None
    """Makes it a semaphore with up to 256 holders. Fencing tokens compare only within a slot.

    The name then has at most this many holders, whatever number its other users ask for.
    """
    temporary: bool
    """Unless it is False, a lock that is created is deleted once it has been free for 10 s."""
    reclaim: bool
    """Takes the lock at once from a dead holder on this Linux host that had the option too."""


def _request_of(name: str, options: LockOptions) -> LockRequest:
    check_options(options, LockOptions)
    owner, kind, slots = options.get("owner"), options.get("kind"), options.get("slots")
    if not isinstance(name, str):
        raise TypeError(f"the name of a lock is a str, not {name!r}")
    if not name:
        raise ValueError("the name of a lock must not be empty")
    ttl = seconds(options.get("ttl", 30))
    if not 0.1 <= ttl <= 86400:
        raise ValueError(f"ttl must be between 0.1 s and a day, got {options['ttl']}")
    limit = options.get("max_wait")
    max_wait = math.inf if limit is None else seconds(limit)
    if not max_wait >= 0:
        raise ValueError(f"max_wait must not be negative, got {limit}: use 0 to try once")
    if slots is not None and (type(slots) is not int or not 1 <= slots <= _MAX_SLOTS):
        raise ValueError(f"slots must be between 1 and {_MAX_SLOTS}, got {slots!r}")
    temporary = valid_flag("temporary", options.get("temporary", True))
    reclaim = valid_flag("reclaim", options.get("reclaim"))
    owner = owner or socket.gethostname() or "unknown"
    return LockRequest(name, ttl, max_wait, owner, kind or "", slots or 0, temporary, reclaim)


class Lock:
    """A distributed lock, from `Holdfast.lock`. It serves for one `async with` or `with` block.

    The lock renews itself, and is released when its block has ended. If it is lost, an `async with`
    block is canceled before another owner can get the lock. After a loss, leaving either kind of
    block raises LockLostError, whether its code has finished normally or raised an error of its
    own. Only exceptions that do not derive from `Exception`, such as KeyboardInterrupt or a
    cancellation from elsewhere, pass through unchanged.

    Nothing interrupts a `with` block, code that blocks the event loop, or a thread that the block
    has started. Such code must call `check` before each effect, or pass on the `fencing_token`.
    """

    def __init__(self, registry: Callable[[], Registry], name: str, options: LockOptions) -> None:
        self._registry, self._request = registry, _request_of(name, options)
        self._holder: Holder | None = None
        self._lease: Message = {}
        self._task: asyncio.Task[Any] | None = None
        """It runs the `async with` block."""
        self._user: object = None
        """The task or thread that has entered the block, until the block ends."""
        self._timer: asyncio.TimerHandle | None = None
        self._interrupted = False
        self._earlier_cancels = 0

    @property
    def name(self) -> str:
        return self._request.name

    @property
    def fencing_token(self) -> int:
        """It exceeds that of every earlier holder, so a store can reject their late writes."""
        return int(self._granted()["fencing_token"])

    @property
    def slot(self) -> int:
        """The slot of a semaphore, from 0. It is 0 for any other lock."""
        process_id = self._granted()["process_id"]
        return int(process_id.rpartition("-")[2]) if self._request.slots else 0

    def check(self) -> None:
        """Raises LockLostError if the lock is lost or its block has ended. Any thread may call it.

        It makes no request, but reads the clock, and so notices a loss right after a pause.
        """
        self._granted()
        if self._holder and (reason := self._holder.loss()):
            raise LockLostError(self.name, reason)

    def _granted(self) -> Message:
        if not self._lease:
            raise RuntimeError(f"lock {self.name!r} was not acquired: use `async with` or `with`")
        return self._lease

    def __enter__(self) -> Self:
        holder = self._begin(lambda: None)
        with contextlib.suppress(RuntimeError):
            asyncio.get_running_loop()
            log.warning(
                "lock %s: `with` blocks the event loop, and waits for ever if another task on "
                "that loop holds the lock: use `async with`",
                self.name,
            )
        try:
            io.block_on(holder.acquire())
            self._lease = holder.waiter.lease
            self.check()
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(self, _type: object, error: BaseException | None, /, *_: object) -> None:
        try:
            self._check_at_exit(error)
        finally:
            self._end()

    async def __aenter__(self) -> Self:
        loop = asyncio.get_running_loop()

        def on_loss() -> None:
            with contextlib.suppress(RuntimeError):  # the loop is already closed
                loop.call_soon_threadsafe(self._interrupt)

        holder = self._begin(on_loss)
        try:
            await io.call(holder.acquire())
            self._lease = holder.waiter.lease
            self.check()
        except BaseException:
            await self._end_async()
            raise
        self._task = asyncio.current_task()
        if self._task:
            self._task.add_done_callback(self._warn_of_ended_task)
            self._earlier_cancels = self._task.cancelling()
            self._watch_clock(holder)
        return self

    async def __aexit__(self, _type: object, error: BaseException | None, /, *_: object) -> None:
        task, self._task = self._task, None
        only_interrupted = self._interrupted
        if self._timer:
            self._timer.cancel()
        if task:
            task.remove_done_callback(self._warn_of_ended_task)
        if task and self._interrupted:
            # The cancellation of a timeout or a shutdown must still reach whoever has asked for it.
            only_interrupted = task.uncancel() <= self._earlier_cancels
        try:
            if only_interrupted and isinstance(error, asyncio.CancelledError):
                self.check()
            self._check_at_exit(error)
        finally:
            await self._end_async()

    def _check_at_exit(self, error: BaseException | None) -> None:
        """A loss has many disguises, such as a task group's ExceptionGroup or a store's error."""
        if isinstance(error, LockLostError) and error.name == self.name:
            return
        if error is None or isinstance(error, Exception):
            self.check()

    def _watch_clock(self, holder: Holder) -> None:
        """Runs on the block's own loop, and so notices a loss even if the I/O thread is stuck."""
        if holder.loss():
            self._interrupt()
        else:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(holder.next_check(), self._watch_clock, holder)

    def _interrupt(self) -> None:
        """Cancels only once, because another cancellation would abort the block's cleanup."""
        if self._task and not self._interrupted:
            self._interrupted = self._task.cancel()
            self._task.get_loop().call_later(_CLEANUP_SECONDS, self._report_running_block)

    def _report_running_block(self) -> None:
        if self._task:
            log.error(
                "lock %s: its block still runs %g s after the loss, beside any new holder: call "
                "check() before each effect, since asyncio.wait_for can swallow a cancellation",
                self.name,
                _CLEANUP_SECONDS,
            )

    def _warn_of_ended_task(self, _: object) -> None:
        log.warning(
            "lock %s: the task that acquired it has ended, so a loss will cancel nothing: acquire "
            "it in the task that does the work, and limit the wait with max_wait, not wait_for",
            self.name,
        )

    def _begin(self, on_loss: Callable[[], None]) -> Holder:
        """The holder exists before its wait, so a grant that crosses a cancellation is released."""
        sys.audit("holdfast.lock")  # for the guards of workflows
        if self._holder:
            raise RuntimeError(f"this Lock has been used: call lock({self.name!r}) for each block")
        task = asyncio.current_task() if asyncio._get_running_loop() else None
        user = task or threading.current_thread()
        # A task also blocks a sync block that has started its loop, as with `asyncio.run`.
        users = user, threading.current_thread()
        entered = [lock for lock in _entered.get() if lock._user in users]
        if self._request.max_wait == math.inf and self._is_blocked_by(entered):
            raise RuntimeError(
                f"lock `{self.name}` is already held by this {'task' if task else 'thread'}, which "
                "would wait for itself forever: a lock is not reentrant, so pass the held lock "
                "down, or set max_wait"
            )
        self._holder, self._user = Holder(self._registry(), self._request, on_loss), user
        _entered.set((*entered, self))
        return self._holder

    def _is_blocked_by(self, entered: list[Lock]) -> bool:
        """A lock without a lease counts too: a signal handler has interrupted its wait."""
        held = [
            lock
            for lock in entered
            if lock._request.name == self._request.name
            and lock._registry().transport.same_cluster(self._registry().transport)
            and not (lock._lease and lock._holder and lock._holder.loss())
        ]
        return len(held) >= min(lock._request.slots or 1 for lock in (self, *held))

    def _end(self) -> None:
        """Waits for the release if it can, because the program may be about to exit."""
        self._user = None
        if self._holder and self._holder.end():
            release = io.BlockingCall(self._holder.release())
            for timeout in self._holder.release_timeouts():
                if not io.can_block() or release.wait(timeout):
                    return

    async def _end_async(self) -> None:
        self._user = None
        if not asyncio._get_running_loop():  # the garbage collector is closing the coroutine
            self._end()
        elif self._holder and self._holder.end():
            release = io.future_of(self._holder.release())
            with anyio_shield():
                for timeout in self._holder.release_timeouts():
                    await asyncio.wait([release], timeout=timeout)
                    if release.done():
                        return


@dataclass(frozen=True)
class LockWaiter:
    """A waiter in the queue of a lock."""

    owner: str
    since: datetime | None


@dataclass(frozen=True)
class LockStatus:
    """A lock, or a slot of a semaphore, which is named "NAME/slot-N"."""

    name: str
    kind: str
    temporary: bool
    holder: str | None = None
    """The owner that holds it. This and the next three fields are None for a free lock."""
    fencing_token: int | None = None
    claimed_at: datetime | None = None
    expires_at: datetime | None = None
    waiter_count: int = 0
    waiters: Sequence[LockWaiter] = ()
    """The first ten. A lock and the slots of its name have the same waiters."""


def _status_of(lock: Message) -> LockStatus:
    return LockStatus(
        name=lock["name"],
        kind=lock["kind"],
        temporary=lock["temporary"],
        holder=lock["holder"] or None,
        fencing_token=lock["fencing_token"] or None,
        claimed_at=time_of(lock["claimed_at_ms"]),
        expires_at=time_of(lock["expires_at_ms"]),
        waiter_count=lock["waiter_count"],
        waiters=tuple(LockWaiter(w["owner_id"], time_of(w["since_ms"])) for w in lock["waiters"]),
    )


def lock_listing(registry: Registry, name: str, prefix: str, held: bool) -> Listing[LockStatus]:
    request = {"filter": {"name": name, "prefix": prefix, "held": valid_flag("held", held)}}
    return Listing(registry, "ListLocks", request, lambda page: [*map(_status_of, page["locks"])])


class LockObserver:
    """Reports the differences from the holders that it has reported before."""

    def __init__(self, registry: Registry, name: str, prefix: str) -> None:
        self._listing = lock_listing(registry, name, prefix, held=True)
        self._cursor = ""
        self._held: dict[str, LockStatus] = {}

    async def stream(self) -> AsyncIterator[list[LockStatus]]:
        while True:
            yield await io.call(self._next())

    def __iter__(self) -> Iterator[list[LockStatus]]:
        while True:
            yield io.block_on(self._next())

    async def _next(self) -> list[LockStatus]:
        is_first, failing = not self._cursor, False
        while True:
            try:
                changed = await self._await_changes()
            except ClusterError as error:
                if error.code not in TRANSIENT:
                    raise
                if not failing:
                    io.log.warning("failed to observe locks; will retry: %s", error)
                failing = True
                await asyncio.sleep(1)
                continue
            if changed or is_first:
                return changed
            failing = False

    async def _await_changes(self) -> list[LockStatus]:
        request = self._listing.request | {"cursor": self._cursor, "wait_ms": _OBSERVE_MS}
        changes = await self._listing.registry.read("AwaitLockChanges", **request)
        locks = await self._relist() if changes["relist"] else map(_status_of, changes["locks"])
        self._cursor = changes["cursor"]
        changed = []
        for lock in locks:
            before = self._held.pop(lock.name, None)
            if lock.holder:
                self._held[lock.name] = lock
            if lock.fencing_token != (before.fencing_token if before else None):
                changed.append(dataclasses.replace(lock, waiter_count=0, waiters=()))
        return changed

    async def _relist(self) -> list[LockStatus]:
        """Returns the held locks, and as free those that were held before."""
        locks = [lock async for lock in self._listing.stream()]
        freed = [self._held[name] for name in sorted(self._held.keys() - {x.name for x in locks})]
        return locks + [LockStatus(lock.name, lock.kind, lock.temporary) for lock in freed]
