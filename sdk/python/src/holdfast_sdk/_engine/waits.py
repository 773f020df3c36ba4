"""Timers, signals and children, and the ways to wait for several of them."""

import asyncio
from abc import ABCMeta
from collections.abc import Generator, Sequence
from typing import Any

from .. import codes
from .._errors import StepError
from .._jobs.journal import await_path, group_path
from .._jobs.middleware import Operation, surround
from .._values.codec import Message, adapter_for
from .attempt import Attempt
from .calls import Call, admit, announce, claim, cleanup_mark, error_of, give_up, hold
from .frames import Frame, Position, position


class Future[T_co](metaclass=ABCMeta):  # noqa: B024 - workflows register their own class
    """A timer, signal wait or child that has been started. Awaiting it may suspend the job."""

    def __init__(
        self, attempt: Attempt, where: Position, name: str, kind: str, returns: Any, start: Message
    ) -> None:
        """Use `timer`, `signal` or `spawn` of a run to create one."""
        adapter_for(returns)
        where, path = claim(attempt, where, name, kind)
        announce(attempt, where, path)
        self._attempt, self._where, self._kind, self._returns = attempt, where, kind, returns
        self._path = path
        if kind == "signal":
            where.frame.signal_waits.add(path)
        self._unstarted: Message | None = start
        self._held: asyncio.Future[None] | None = None
        self._selected = False
        """It has won a select, and has not been awaited since."""
        self._spawned = "child_id" in attempt.journal.calls.get(path, {})
        if not attempt.draining and (call := attempt.journal.calls.get(path)):
            wanted = start["spawn"]["job"]["kind"] if kind == "child" else None
            if wanted and (recorded := call.get("child_kind", wanted)) != wanted:
                message = f"{path!r} spawns a {wanted!r}, but was recorded with {recorded!r}"
                attempt.abort(where, codes.STEP_CHANGED, message)
        admitted = admit(attempt, where, path)
        # It must not overtake a wait for the same signal that has been held.
        behind = where.frame.held and not where.frame.held[-1].done()
        if admitted and not (behind and not where.frame.order.knows(path)):
            self._start()
        else:
            self._held = hold(attempt, where, self._start)
            where.frame.held.append(self._held)

    def _start(self) -> None:
        attempt, where, path = self._attempt, self._where, self._path
        start, self._unstarted = self._unstarted, None
        if start is None:
            return
        where.frame.count_call()
        attempt.replay.note_call(where, path, where.frame.calls > 0)
        if path in attempt.journal.calls:
            return
        if attempt.obstacle(where) or attempt.cancel_reaches(where):
            give_up(attempt, where, path)  # awaiting it raises the CancelledError
            spawn = start.get("spawn", {})
            # Such a child is often not awaited, so nothing else would show that.
            if (spawn.get("detached") or spawn.get("compensating")) and not attempt.halted:
                message = f"child {path!r} was not started, because its caller was canceled"
                attempt.warn(codes.STEP_DROPPED, f"{message}: spawn it inside run.cleanup", path)
            return
        if where.frame.calls and self._kind == "child":
            attempt.notice_canceled_steps()
            attempt.advancer.spawners.add(where.frame)
        attempt.carry_on(where.frame)
        if self._kind == "child":
            self._spawned = True
            start = start | cleanup_mark(attempt)
            if attempt.middleware:
                _observe_spawn(attempt, start["spawn"]["job"])
        attempt.advancer.record({"path": path, **start})

    def _note_delivery(self, where: Position) -> None:
        if self._kind == "signal":
            self._attempt.unread.note_delivery(where.frame, self._path)

    def __await__(self) -> Generator[Any, None, T_co]:
        return self._wait().__await__()

    def __repr__(self) -> str:
        return f"<Future of {self._kind} {self._path!r}>"

    async def _wait(self) -> T_co:
        attempt = self._attempt
        where = locate(attempt, self._where)
        path = self._wait_path(where.frame)
        attempt.output.note_call(where.frame)
        async with Call(attempt, where, path, self._path) as call:
            await _await_starts(call, [self])
            if self._selected:
                self._selected = False
                await call.await_rivals()
            while not attempt.journal.done(path):
                await call.wait([{"path": path}], _signal_types([self]))
            value: T_co = await call.outcome(self._returns)
        self._note_delivery(where)
        return value

    def _wait_path(self, frame: Frame, settle: bool = False) -> str:
        """An interruption ends one wait for a child, and a later one gets its own outcome."""
        if not self._spawned:
            return self._path
        return _next_wait(self._attempt, frame, self._path, settle)


def _next_wait(attempt: Attempt, frame: Frame, path: str, skip_recorded: bool = False) -> str:
    """Returns the path of the first wait that the function has not seen interrupted."""
    number = frame.awaits.get(path, 1)
    while await_path(path, number) in frame.abandoned:
        number = frame.awaits[path] = number + 1
    while skip_recorded and attempt.journal.interrupted(await_path(path, number)):
        number += 1
    return await_path(path, number)


async def _await_starts(call: Call, futures: Sequence[Future[Any]]) -> None:
    """Precedes each wait, and waits for the futures that a strict replay has held."""
    try:
        for future in futures:
            if future._unstarted is not None:
                await call.await_release(future._where)
                future._start()
    except asyncio.CancelledError:
        # The first run may have been stopped before it got here. Another wait can still start them.
        for future in futures:
            if future._held:
                future._held.cancel()
        raise


def _signal_types(futures: Sequence[Future[Any]]) -> dict[str, Any]:
    return {each._path: each._returns for each in futures if each._kind == "signal"}


def _observe_spawn(attempt: Attempt, spec: Message) -> None:
    labels = (attempt.lease.job.get("labels") or {}) | spec.get("labels", {})
    with surround(attempt.middleware, Operation("submit", spec["kind"], "", labels)) as operation:
        spec["labels"], operation.outcome = operation.labels, "completed"


def locate(attempt: Attempt, default: Position) -> Position:
    """Returns the caller's position. A thread that the handler has started itself has none."""
    where = position.get()
    if where is None:
        return default
    return where if where.frame.attempt is attempt else default._replace(foreign=True)


def _paths_of(attempt: Attempt, where: Position, futures: Sequence[object]) -> list[str]:
    paths = [each._path for each in futures if isinstance(each, Future)]
    if len(paths) < len(futures):
        message = "select, all and settle take the futures of run.timer, run.signal and run.spawn"
        attempt.abort(where, codes.INVALID_STEP, f"{message}: use asyncio.gather for steps")
    return paths


async def select(attempt: Attempt, where: Position, futures: Sequence[Future[Any]]) -> Future[Any]:
    winner = await first_ready(attempt, where, futures)
    winner._note_delivery(where)  # a handler may only need to know which has won
    return winner


async def first_ready(
    attempt: Attempt, where: Position, futures: Sequence[Future[Any]]
) -> Future[Any]:
    """Like `select`, for a caller that hides the winner from the handler."""
    if not futures:
        raise ValueError("select needs at least one future")
    origin = _paths_of(attempt, where, futures)[0]
    members = {each._wait_path(where.frame): each for each in futures}
    path = group_path(where.scope, "select", members)
    attempt.output.note_call(where.frame)
    async with Call(attempt, where, path, origin) as call:
        await _await_starts(call, futures)
        while not attempt.journal.done(path):
            await call.wait([{"path": path, "members": list(members)}], _signal_types(futures))
        await call.outcome()
    winner = members[attempt.journal.calls[path]["winner"]]
    winner._selected = True
    return winner


async def join(
    attempt: Attempt, where: Position, futures: Sequence[Future[Any]], settle: bool
) -> list[Any]:
    """Waits for all futures or, unless `settle` is set, for the first failure."""
    journal, origins = attempt.journal, _paths_of(attempt, where, futures)
    attempt.output.note_call(where.frame)
    if not futures:
        return []
    # The group itself is recorded only the first time that it is given up, which leaves its
    # members pending. Later waits for it are only in the trace.
    group = group_path(where.scope, "settle" if settle else "all", origins)
    paths = [each._wait_path(where.frame, settle) for each in futures]
    async with Call(attempt, where, _next_wait(attempt, where.frame, group), origins[0]) as call:
        call.recordable = call.path == group
        await _await_starts(call, futures)
        if journal.interrupted(call.path):
            await call.outcome()
        if failed := await _await_members(call, dict(zip(paths, futures, strict=True)), settle):
            try:
                await call.outcome(source=failed[0])
            except StepError as error:
                error._causes = failed  # so that one `holdfast job continue` resumes them all
                raise
        last = max((journal.calls[path] for path in paths), key=lambda entry: entry["sequence"])
        data = await call.turn(last, paths)
        for each in futures:
            each._note_delivery(where)
        return [
            error_of(attempt, path)
            if journal.failed(path)
            else call.value_of(path, data[path], each._returns)
            for path, each in zip(paths, futures, strict=True)
        ]


async def _await_members(call: Call, members: dict[str, Future[Any]], settle: bool) -> list[str]:
    """Waits until a group is complete, and returns the failures that have ended it, in order."""
    journal = call.attempt.journal
    while True:
        failed = [] if settle else [path for path in members if journal.failed(path)]
        pending = {path: each for path, each in members.items() if not journal.done(path)}
        if failed or not pending:
            return sorted(failed, key=lambda path: journal.calls[path]["sequence"])
        waits = [
            {"path": path} | ({"group": 1, "settle": settle} if each._kind != "signal" else {})
            for path, each in pending.items()
        ]
        await call.wait(waits, _signal_types(list(pending.values())), fail_fast=not settle)


async def child_id(attempt: Attempt, where: Position, child: Future[Any]) -> str:
    if child._kind != "child":
        raise ValueError(f"{child!r} is not a child")
    where.frame.id_waits += 1
    try:
        return await _await_spawn(attempt, where, child)
    except asyncio.CancelledError:
        await attempt.await_drain()
        raise
    finally:
        where.frame.id_waits -= 1


async def _await_spawn(attempt: Attempt, where: Position, child: Future[Any]) -> str:
    if child._unstarted is not None:
        await attempt.ordering.wait(hold(attempt, child._where, child._start))
    if child._path not in attempt.journal.calls:
        await attempt.proceed(where)
        await attempt.advancer.flush()
    if found := attempt.journal.calls.get(child._path, {}).get("child_id"):
        return str(found)
    attempt.check(where)
    raise error_of(attempt, child._path)  # it was given up before it was spawned
