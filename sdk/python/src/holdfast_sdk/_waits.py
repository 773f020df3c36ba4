"""Timers, signals and children, and the ways to wait for several of them."""

from collections.abc import Generator, Sequence
from typing import Any, Generic, TypeVar

from ._advance import Waiter
from ._attempt import Attempt
from ._errors import StepError
from ._frames import Position, position
from ._journal import group_path, is_interruption
from ._middleware import Operation, surround
from ._values import Message, adapter_for

T_co = TypeVar("T_co", covariant=True)


class Future(Generic[T_co]):
    """A timer, signal wait or child that has been started. Awaiting it may suspend the job."""

    def __init__(
        self, attempt: Attempt, where: Position, name: str, kind: str, returns: Any, start: Message
    ) -> None:
        """Use `timer`, `signal` or `spawn` of a run to create one."""
        adapter_for(returns)
        self._attempt, self._where, self._kind, self._returns = attempt, where, kind, returns
        self._path = path = attempt.claim(where, name, kind)
        if call := attempt.journal.calls.get(path):
            wanted = start["spawn"]["job"]["kind"] if kind == "child" else None
            if wanted and (recorded := call.get("child_kind", wanted)) != wanted:
                message = f"{path!r} spawns a {wanted!r}, but was recorded with {recorded!r}"
                attempt.abort(where, "step_changed", message)
        elif attempt.obstacle(where):
            attempt.give_up(where, path)  # awaiting it raises the CancelledError
        else:
            attempt.carry_on(where.frame)
            if kind == "child" and attempt.middleware:
                _observe_spawn(attempt, start["spawn"]["job"])
            attempt.advancer.record({"path": path, **start})

    def __await__(self) -> Generator[Any, None, T_co]:
        return self._wait().__await__()

    def __repr__(self) -> str:
        return f"<Future of {self._kind} {self._path!r}>"

    async def _wait(self) -> T_co:
        attempt, path = self._attempt, self._path
        where = locate(attempt, self._where)
        attempt.output.note_call(where.frame)
        with attempt.calling(where, path):
            while not attempt.journal.done(path):
                await _block(attempt, where, [{"path": path}], [self])
            value: T_co = await attempt.outcome(where, path, self._returns)
        return value


def _observe_spawn(attempt: Attempt, spec: Message) -> None:
    labels = (attempt.lease.job.get("labels") or {}) | spec.get("labels", {})
    with surround(attempt.middleware, Operation("submit", spec["kind"], "", labels)) as operation:
        spec["labels"], operation.outcome = operation.labels, "completed"


def locate(attempt: Attempt, default: Position) -> Position:
    """Returns the caller's position. A thread that the handler has started itself has none."""
    where = position.get()
    return where if where and where.frame.attempt is attempt else default


async def _block(
    attempt: Attempt,
    where: Position,
    waits: list[Message],
    members: Sequence[Future[Any]],
    fail_fast: bool = False,
) -> None:
    await attempt.proceed(where)
    types = {each._path: each._returns for each in members if each._kind == "signal"}
    await attempt.advancer.wait(Waiter(where, waits, types, fail_fast))


def _paths_of(attempt: Attempt, where: Position, futures: Sequence[object]) -> list[str]:
    paths = [each._path for each in futures if isinstance(each, Future)]
    if len(paths) < len(futures):
        message = "select, all and settle take the futures of run.timer, run.signal and run.spawn"
        attempt.abort(where, "invalid_step", f"{message}: use asyncio.gather for steps")
    return paths


async def select(attempt: Attempt, where: Position, futures: Sequence[Future[Any]]) -> Future[Any]:
    if not futures:
        raise ValueError("select needs at least one future")
    members = dict(zip(_paths_of(attempt, where, futures), futures, strict=True))
    path = group_path(where.scope, "select", members)
    attempt.output.note_call(where.frame)
    with attempt.calling(where, path):
        while not attempt.journal.done(path):
            await _block(attempt, where, [{"path": path, "members": list(members)}], futures)
        await attempt.outcome(where, path)
    return members[attempt.journal.calls[path]["winner"]]


async def join(
    attempt: Attempt, where: Position, futures: Sequence[Future[Any]], settle: bool
) -> list[Any]:
    """Waits for all futures or, unless `settle` is set, for the first failure."""
    journal, paths = attempt.journal, _paths_of(attempt, where, futures)
    # The group itself is recorded only if it is given up, which leaves its members pending.
    group = group_path(where.scope, "settle" if settle else "all", paths)
    attempt.output.note_call(where.frame)
    with attempt.calling(where, group):
        if is_interruption(journal.calls.get(group, {})):
            await attempt.outcome(where, group)
        while True:
            failed = [] if settle else [path for path in paths if journal.failed(path)]
            pending = [future for future in futures if not journal.done(future._path)]
            if failed or not pending:
                break
            waits = [
                {"path": each._path}
                | ({"group": 1, "settle": settle} if each._kind == "child" else {})
                for each in pending
            ]
            await _block(attempt, where, waits, pending, fail_fast=not settle)
        if failed:
            failed.sort(key=lambda path: journal.calls[path]["sequence"])
            try:
                await attempt.outcome(where, failed[0])
            except StepError as error:
                error._causes = failed  # so that one `holdfast job continue` resumes them all
                raise
        if not paths:
            return []
        last = max((journal.calls[path] for path in paths), key=lambda call: call["sequence"])
        data = await attempt.turn(where, last, paths)
    return [
        attempt.error_of(each._path)
        if journal.failed(each._path)
        else attempt.value_of(where, each._path, data[each._path], each._returns)
        for each in futures
    ]


async def child_id(attempt: Attempt, where: Position, child: Future[Any]) -> str:
    if child._kind != "child":
        raise ValueError(f"{child!r} is not a child")
    if child._path not in attempt.journal.calls:
        await attempt.proceed(where)
        await attempt.advancer.flush()
    if found := attempt.journal.calls.get(child._path, {}).get("child_id"):
        return str(found)
    attempt.check(where)
    raise attempt.error_of(child._path)  # it was given up before it was spawned
