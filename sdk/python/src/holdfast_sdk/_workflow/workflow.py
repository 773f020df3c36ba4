"""A workflow as a function from its inputs to its open calls. It has no clock, and does no I/O."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import ctypes
import heapq
import inspect
import itertools
import sys
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, NamedTuple, NoReturn, Protocol

from .. import codes
from .._errors import causes_of, failure_of, fault
from .._jobs.journal import Journal, child_path
from .._jobs.meter import Meter
from .._leasing.text import Writer
from .._runtime import callers
from .._runtime.lazy import Lazy
from .._runtime.signals import raised_by_signal
from .._values.arguments import MAX_SUBSETS, Fields, added_fields, predates_frozendicts
from .._values.codec import Message
from . import lines
from .calls import Call, OpenWaits, Waiter
from .causes import ends_job
from .items import Item, Slots, restart_timer
from .loop import AWAITS_OUTSIDE, SLEEP, Loop, running
from .tasks import Origin, cleanups

_MAX_CANCELS = 100
_DROPPED = "was dropped, as the workflow has ended: await the call, or await or cancel its task"


def _is_unstarted(coroutine: Any) -> bool:
    state = inspect.iscoroutine(coroutine) and inspect.getcoroutinestate(coroutine)
    return state == inspect.CORO_CREATED


class Aborted(BaseException):
    """Unwinds code whose attempt has failed. Catching it changes nothing."""


class ContinueAsNew(BaseException):
    """Unwinds a workflow that starts over."""


class RunningStep(callers.Caller, Protocol):
    meter: Meter
    interrupted: bool
    returned: bool

    @property
    def writer(self) -> Writer: ...


class Position(NamedTuple):
    workflow: Workflow
    scope: str = ""
    item: Item | None = None
    step: RunningStep | None = None
    """It is None in workflow code."""


position: contextvars.ContextVar[Position | None]
position = contextvars.ContextVar("holdfast_workflow_position", default=None)
callers.finders.append(lambda: where.step if (where := position.get()) else None)


class Workflow:
    run = Lazy(lambda self: self.new_run(self))
    """What the workflow's function has got. A step that outlasts `close` gets a new one."""

    def __init__(self, journal: Journal, strict: bool, started_ms: int) -> None:
        self.journal = journal
        self.strict = strict
        self.lenient = not strict
        self.undo_only = False
        """The job was continued only to finish an undo."""
        self.started_ms = started_ms
        self.loop: Loop = Loop(started_ms / 1000, self.reject)  # type: ignore[abstract]
        self.replaying = True
        """An earlier run has had this turn, so it must not log, stream or report anything."""
        self.new_run: Callable[[Workflow], Any] = lambda _: None
        self.on_news: Callable[[], object] = lambda: None
        """Follows a fault or warning, which any thread may report."""
        self.calls: dict[str, Call] = {}
        self.open: dict[str, Call] = {}
        """The calls that some branch is awaiting."""
        self.waits = OpenWaits()
        self.unstarted: OrderedDict[str, Call] = OrderedDict()
        """The open steps and questions whose functions are neither running nor unsettled."""
        self.first_context = contextvars.copy_context()
        """The context of the attempt that started the workflow, with what middleware has set."""
        self.resumed_context: contextvars.Context | None = None
        """The context of the current attempt, if that has resumed the workflow."""
        self.coroutines: list[tuple[object, Any, Origin]] = []
        """The calls that it has to await, with their names."""
        self.unawaited: dict[Call, Origin] = {}
        """The attached children that it has neither awaited nor selected."""
        self._new_signal_waits: list[Call] = []
        """Those that the current turn has opened."""
        self.maps: list[Slots] = []
        self._has_held_items = False
        self.cancel_reason: str | None = None
        self.canceled_at: float | None = None
        self.continue_sequence = 0
        """Where the journal has the latest continue that the workflow has got."""
        self.defaults: dict[str, Message] = {}
        self._scopes: set[str] = set()
        self._new_fields: Fields = set()
        self._max_subsets = MAX_SUBSETS

        # What the attempt has to act on.
        self.unrecorded: dict[str, Call] = {}
        """The calls since the latest write, by their descriptions."""
        self.records: list[Message] = []
        self.warnings: list[tuple[str, str]] = []
        self.given_up: list[Call] = []
        self.pending: dict[str, Call] = {}
        """The open calls that have a stored outcome."""
        self._pending_heap: list[tuple[int, str]] = []

        # How it has ended.
        self.fault: Message | None = None
        self.ended_at: int | None = None
        """The turn in which its function was over. Other tasks may clean up after that."""
        self.done = False
        self.value: object = None
        self.error: BaseException | None = None
        self.next_input: Message | None = None

    # Turns.

    def start(self, function: Callable[[], Awaitable[object]]) -> None:
        def begin() -> None:
            position.set(Position(self))
            self._root = self.loop.create_task(self._main(function))

        self.take_turn(lambda: contextvars.copy_context().run(begin))

    async def _main(self, function: Callable[[], Awaitable[object]]) -> None:
        try:
            self.value = await function()
        except BaseException as error:
            if isinstance(error, GeneratorExit) or raised_by_signal(error):
                raise
            self.error = error
        self.ended_at = self.loop.turn
        if not self.retries and not self.loop.closed:
            if self.cancel_reason is None and (self.error is None or self.continues_as_new):
                await self._refuse_dropped_calls()
            if len(self.loop.tasks) > 1 or self.loop.generators:
                await self._end_other_tasks()
            for name, coroutine, origin in self.coroutines:  # such as an undo without its `await`
                if _is_unstarted(coroutine) and not origin.has_timed_out:
                    self.warn(codes.STEP_DROPPED, f"{name!r} {_DROPPED}")
        self.done = True

    def expect_await(self, name: object, coroutine: object) -> None:
        while self.coroutines and not _is_unstarted(self.coroutines[-1][1]):
            self.coroutines.pop()  # its task may hold a large result
        self.coroutines.append((name, coroutine, Origin.of(asyncio.current_task(self.loop))))

    async def _refuse_dropped_calls(self) -> None:
        """Precedes the end of the other tasks, whose cancellation would excuse them."""
        while any(_is_unstarted(task.get_coro()) for task in self.loop.tasks):
            with contextlib.suppress(asyncio.CancelledError):  # it comes too late
                await asyncio.sleep(0)  # only a task that has begun shows which calls it makes

        def is_owed(origin: Origin) -> bool:
            return not origin.is_excused(self._root)

        self.unawaited = {call: each for call, each in self.unawaited.items() if is_owed(each)}
        dropped = [(name, origin) for name, each, origin in self.coroutines if _is_unstarted(each)]
        tasks = {task._fut_waiter: task for task in self.loop.tasks}  # type: ignore[attr-defined]
        for call in self.open.values():
            if call.type == "step" or call.attached:
                dropped += [(call.path, Origin.of(tasks.get(each.future))) for each in call.waiters]
        problems = [f"{name!r} {_DROPPED}" for name, origin in dropped if is_owed(origin)]
        for task in self.loop.failed_tasks:
            origin = Origin(task._creator, task.timeouts)  # type: ignore[arg-type]
            if (task._log_traceback or task.gathered) and not task.awaited and is_owed(origin):
                problems.append(f"a task has raised {task._exception!r}, which is lost: await it")
        if problems:
            with contextlib.suppress(Aborted):
                self.refuse(codes.STEP_DROPPED, problems[0])

    async def _end_other_tasks(self) -> None:
        ended = set()
        while others := [task for task in self.loop.tasks if task is not self._root]:
            # A task may need its children, or the task that it is awaiting, for its cleanup.
            awaited = {task._fut_waiter for task in others if task.cleanups}  # type: ignore[attr-defined]
            orphans = [task for task in others if not task.has_parent(self._root)]
            ending = [task for task in orphans if task not in awaited] or others
            for task in ending:
                if task not in ended:
                    ended.add(task)
                    task.end()
            with contextlib.suppress(asyncio.CancelledError):  # it comes too late
                await asyncio.wait(ending, return_when=asyncio.FIRST_COMPLETED)
        while self.loop.generators:
            with contextlib.suppress(Exception):
                await self.loop.generators.pop().aclose()

    @property
    def continues_as_new(self) -> bool:
        links = () if self.error is None else causes_of(self.error)
        leaves = [link for link in links if not hasattr(link, "exceptions")]
        return bool(leaves) and all(isinstance(link, ContinueAsNew) for link in leaves)

    @property
    def retries(self) -> bool:
        """Its function has raised an error that ends only the attempt, like a crash."""
        if self.error is None or self.cancel_reason is not None:
            return False
        return not ends_job(self.error) and not self.continues_as_new

    def take_turn(self, action: Callable[[], object]) -> None:
        try:
            self.loop.take_turn(action)
        except (SystemExit, KeyboardInterrupt) as error:
            if raised_by_signal(error):
                raise
            self.fail(codes.HANDLER_FAILED, f"a task raised {error!r}")
        if self._new_signal_waits and self.loop.losers and not self.replaying:
            with contextlib.suppress(Aborted):
                self._refuse_losing_waits()
        self._new_signal_waits.clear()
        if not self._has_held_items:  # each of thousands of items may have a map
            return
        for slots in reversed(self.maps):  # inner ones first
            # A held item may have a lock for which the items with the slots are waiting.
            while slots.has_queue and not self._awaits_input(slots):
                slots.resume_next()

    def _refuse_losing_waits(self) -> None:
        """The older wait gets the next signal. It is checked late, as a turn may still end it."""
        tasks = {task._fut_waiter: task for task in self.loop.tasks}  # type: ignore[attr-defined]

        def waits_among(calls: Iterable[Call]) -> list[tuple[Call, Any]]:
            waits = ((call, tasks.get(each.future)) for call in calls for each in call.waiters)
            return [(call, task) for call, task in waits if call.type == "signal" and task]

        lost = [wait for wait in waits_among(self.open.values()) if wait[1] in self.loop.losers]
        for (old, loser), (new, task) in itertools.product(
            lost, waits_among(self._new_signal_waits)
        ):
            if old is not new and old.name == new.name and task.follows(loser):
                problem = f"{old.path!r} has lost a race, but would take the signal of {new.path!r}"
                advice = "cancel its task, or use run.select with run.signal"
                self.refuse(codes.SIGNAL_UNREAD, f"the wait {problem}: {advice}")

    def holds_items(self) -> bool:
        return self._has_held_items and any(slots.held or slots.has_queue for slots in self.maps)

    def _awaits_input(self, slots: Slots) -> bool:
        """Reports whether an item with a slot does. Any other branch may be waiting for ever."""
        sleeps = (path for path in self.loop.timers if path.startswith(SLEEP))
        items = map(self.item_of, itertools.chain(self.open, sleeps))
        return any(item and item.runs_in(slots) for item in items)

    def unread_errors(self) -> list[BaseException]:
        """Returns the errors of the tasks that no other task has awaited."""
        unread = (task._exception for task in self.loop.failed_tasks if task._log_traceback)
        return [error for error in unread if error is not None]

    def close(self) -> None:
        """Unwinds the tasks. Their further calls block, so nothing that they do has an effect."""
        self.loop.closed = self.replaying = True
        for _ in range(_MAX_CANCELS):
            if not self.loop.tasks:
                break
            self.take_turn(lambda: [task.cancel() for task in self.loop.tasks])
        else:  # a loop with a bare `except` would spin in the garbage collector
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        # These are in reference cycles, whose collection is rare and expensive.
        self.loop.reject = lambda *_, **__: None  # a closed workflow cannot fail
        vars(self).pop("_root", None)
        vars(self).pop("run", None)
        self.calls.clear()
        self.coroutines.clear()
        self.unawaited.clear()
        self.loop.failed_tasks.clear()
        self.value = self.error = None

    # Inputs. Each of these methods begins a turn.

    def deliver(self, call: Call, outcome: Message) -> None:
        call.outcome = outcome
        call.body = call.body and call.body.without_args()  # they may be large
        call.turn = self.loop.turn
        for waiter in call.waiters:
            if not call.body:
                self.waits.remove(call, waiter)
            waiter.remaining -= 1
            over = not waiter.remaining or (call.failed and not waiter.settle)
            if over and not waiter.future.done():
                waiter.future.set_result(call)
        self._close_call(call)

    def cancel(self, reason: str) -> None:
        self.cancel_reason = reason
        self.canceled_at = self.loop.now
        if self.ended_at is None:  # or it would cut the cleanup of the other tasks short
            self._root.cancel()

    def withdraw(self, path: str) -> None:
        if item := self.item_of(path):
            self._has_held_items = True
            item.hold(self.loop.turn)

    def resume(self, turns: set[int]) -> None:
        for slots in self.maps:
            slots.requeue(turns)
        self.loop.pause_timers()
        for path, timer in self.loop.timers.items():
            restart_timer(self.loop, timer, self.item_of(path))
        for slots in self.maps:
            slots.fill()

    def item_of(self, path: str) -> Item | None:
        """Returns the item of a map that is waiting for a timer or call."""
        if timer := self.loop.timers.get(path):
            where = timer.context.get(position)
            return where.item if where else None
        return self.open[path].item if path in self.open else None

    # Calls.

    def locate(self, name: str) -> Position:
        """Returns the position of workflow code, and rejects any other caller."""
        where = position.get()
        if self.loop.is_outside and where and not where.step:
            self.reject(*AWAITS_OUTSIDE)
            raise Aborted
        if running() is not self.loop:
            advice = "make the call in the workflow, where run.scope groups calls"
            # A caller without a context is a thread or listener that a step has started.
            self.reject(f"{name!r} is called inside a step or another job", advice, where is None)
            raise Aborted
        return where or Position(self)

    def claim(self, where: Position, name: str, is_scope: bool = False) -> str:
        """Returns the path of a new call or scope."""
        try:
            path = child_path(where.scope, name)
        except ValueError as error:
            self.abort(codes.INVALID_STEP, str(error))
        taken = path in self.calls or (path in self._scopes and not is_scope)
        if taken and not self.loop.closed:
            advice = "in a loop, use run.scope, or add an ID to a name that is not that of a signal"
            self.abort(codes.INVALID_STEP, f"the name {path!r} is used twice: {advice}")
        if is_scope:
            self._scopes.add(path)
        return path

    def make(self, type: str, name: str, returns: Any, where: Position | None = None) -> Call:
        where = where or self.locate(name)
        path = self.claim(where, name)
        call = Call(type, path, returns, self.loop.now, contextvars.copy_context(), where.item)
        call.handles = sys.exception()
        call.in_cleanup = any(block.open for block in cleanups.get())
        self.calls[path] = call
        self.unrecorded[f"{type} '{path}' in turn {self.loop.turn}"] = call
        return call

    def record_start(self, call: Call, fields: Message) -> None:
        if call.path not in self.journal.calls:
            if call.type in ("child", "question"):
                self.check_undo_only(call)
            self.records.append({"path": call.path, **fields})

    def check_undo_only(self, call: Call) -> None:
        """Precedes the start of a call, since corrected code may resume the undone work."""
        if self.undo_only and not call.in_cleanup:
            self.abort(
                codes.INVALID_STEP,
                "this repair only finishes an undo, so the workflow was stopped before"
                f" {call.path!r}, which is outside a cleanup. To do the job's work again,"
                " restart it. Only if that call is safe after the undo,"
                " continue the job with --force",
            )

    async def wait(self, calls: Sequence[Call], count: int = 1, settle: bool = False) -> Call:
        """Returns the call with which `count` of them have their outcomes, or one has failed."""
        self.locate(calls[0].path)
        waiter = Waiter(self.loop.create_future(), count, settle)
        for call in calls:
            self._open_call(call, waiter)
        try:
            return await waiter.future
        finally:
            for call in calls:
                del call.waiters[waiter]
                if not call.body:
                    self.waits.remove(call, waiter)
                if not call.waiters:
                    self._close_call(call)

    async def wait_once(self, call: Call) -> None:
        """Like `wait`, for a call that has no future through which it could be awaited again."""
        try:
            await self.wait([call])
        finally:
            if call.outcome is None:
                call.turn = self.loop.turn
                self.given_up.append(call)

    def _open_call(self, call: Call, waiter: Waiter) -> None:
        call.waiters[waiter] = None
        self.open[call.path] = call
        if call.body:
            self.unstarted[call.path] = call
        else:
            self.waits.add(call, waiter)
        if call.type == "signal":
            self._new_signal_waits.append(call)
        self.check_pending(call)

    def _close_call(self, call: Call) -> None:
        self.open.pop(call.path, None)
        self.unstarted.pop(call.path, None)
        self.pending.pop(call.path, None)

    def check_pending(self, call: Call) -> None:
        """Makes an open call pending if its outcome is stored."""
        if call.path not in self.pending and (outcome := self.stored_outcome(call)):
            if not self.pending:  # a replay pops nothing
                self._pending_heap.clear()
            self.pending[call.path] = call
            heapq.heappush(self._pending_heap, (outcome["sequence"], call.path))

    def oldest_pending(self) -> Call:
        while (path := self._pending_heap[0][1]) not in self.pending:
            heapq.heappop(self._pending_heap)
        return self.pending[path]

    def in_attempt(self, context: contextvars.Context) -> contextvars.Context:
        """Returns the current attempt's context, with the variables that workflow code has set."""
        if self.resumed_context is None:
            return context.copy()
        merged = self.resumed_context.copy()
        for variable, value in context.items():
            if variable not in self.first_context or self.first_context[variable] is not value:
                merged.run(variable.set, value)
        return merged

    def stored_outcome(self, call: Call) -> Message | None:
        """That of a question may be the failure of the step that sends it."""
        entry = self.journal.calls.get(call.path)
        if entry is None or entry["done"]:
            return entry
        send = entry.get("send_path", "")
        return self.journal.calls[send] if self.journal.failed(send) else None

    def call_at(self, path: str) -> Call | None:
        """Returns the call that an outcome belongs to."""
        if path in self.calls:
            return self.calls[path]
        outer = self.calls.get(path.rpartition("/")[0])
        return outer if outer and outer.type == "question" else None

    def record_defaults(self, path: str, result: Message) -> None:
        self.defaults[path] = result
        self.records.append({"path": path, "result": result})

    # Problems. Any thread may report one.

    def warn(self, code: str, message: str) -> None:
        self.warnings.append((code, message))
        self.on_news()

    def accept_digest(self, args: tuple[object, ...], recorded: str) -> bool:
        """Reports whether new fields explain another digest, and warns of them. Spec 17.7."""
        if predates_frozendicts(args, recorded):
            return True
        fields = added_fields(args, recorded, self._new_fields, self._max_subsets)
        if not fields:  # the job is about to stop, but this turn may have thousands of such calls
            self._max_subsets = 0
        elif fields - self._new_fields:
            self._new_fields |= fields
            names = ", ".join(sorted(f"{owner.__name__}.{name}" for owner, name in fields))
            problem = f"calls were recorded without the fields {names}"
            self.warn(codes.REPLAY_DIVERGED, f"{problem}, which now have their defaults")
        return bool(fields)

    def warn_of_cleanup(self, error: BaseException) -> None:
        if isinstance(error, ContinueAsNew) or self.loop.closed:
            return
        failure = failure_of(error)
        problem = f"{failure['code']}: {failure['message']}"
        self.warn(codes.CLEANUP_FAILED, f"the cleanup may be incomplete: {problem}")

    def fail(self, code: str, message: str) -> None:
        """Ends the attempt, whatever the workflow catches."""
        if self.fault is None and not self.loop.closed:
            self.fault = fault(code, message)
            self.replaying = True
            self.on_news()

    def abort(self, code: str, message: str) -> NoReturn:
        self.fail(code, message)
        raise Aborted

    def refuse(self, warning: str, message: str) -> None:
        """Fails the job with `invalid_step`. A lenient job only gets the warning."""
        if self.strict:
            self.abort(codes.INVALID_STEP, message)
        self.warn(warning, message)

    def reject(self, violation: str, advice: str, final: bool = False) -> None:
        """The violation of a step is final, because a retry would repeat the step's effects."""
        where = position.get()
        final |= where is not None and where.workflow is self and where.step is not None
        line = lines.first_line(lines.stack()) or lines.waiting_lines(self.loop)
        code = codes.INVALID_STEP if final else codes.NOT_DETERMINISTIC
        self.fail(code, f"{violation}, at {line}: {advice}")
