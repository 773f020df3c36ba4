"""The parts that steps, waits and groups share: their names, their turn and their interruption."""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self

from .. import codes
from .._errors import InterruptedStepError, StepError, text_of
from .._jobs.defaults import with_recorded_defaults
from .._jobs.journal import child_path, is_interruption
from .._runtime.io import now
from .._values.codec import Large, Message, decode, shape_for
from .._values.renames import COMPLETE, find_renamed
from . import check, dropped, transactions
from .attempt import Attempt
from .foreign_calls import identify
from .frames import CallState, Frame, Position
from .map_slots import items_around
from .suspension import Waiter
from .trace import EventType, name_of


def claim(attempt: Attempt, where: Position, name: str, call_type: str) -> tuple[Position, str]:
    """Returns the position and path of a new call, or of a scope if that is the type."""
    try:
        path = child_path(where.scope, name)
    except ValueError as error:
        attempt.check_halted(where)
        attempt.abort(where, codes.INVALID_STEP, str(error))
    if attempt.draining:  # the call will not start, and only an await can delay its error
        return where, path
    is_scope = call_type == "scope"
    if not is_scope:
        dropped.note_call(attempt, where, path)
    attempt.check_halted(where)
    if not is_scope:
        where, path = identify(attempt, where, path)
    first = where.frame.names.get(path)
    if first and first != call_type:
        message = f"the name {path!r} is used twice, for a {first} and for a {call_type}"
        attempt.abort(where, codes.INVALID_STEP, f"{message}: rename one of them")
    if first and not is_scope:
        advice = "in a loop, add the item's ID to the name, or use run.scope"
        attempt.abort(where, codes.INVALID_STEP, f"the name {path!r} is used twice: {advice}")
    where.frame.names[path] = call_type
    if not is_scope:
        _reach(attempt, where, path, call_type)
    return where, path


def announce(attempt: Attempt, where: Position, path: str) -> None:
    """Raises CancelledError if the attempt has ended. It wakes a job that is suspended."""
    frame = where.frame
    if not frame.returned:
        attempt.suspension.note_call(path)
    if (frame.runs_once or frame.sql) and not frame.returned and not attempt.halted:
        reason = "runs in a transaction" if frame.sql else "runs at most once"
        message = f"step {frame.path!r} {reason}, so it cannot call or await {path!r}"
        attempt.abort(where, codes.INVALID_STEP, f"{message}: move that call out of the step")
    if not attempt.draining:
        attempt.check_halted(where)


def _reach(attempt: Attempt, where: Position, path: str, call_type: str) -> None:
    journal = attempt.journal
    journal.reach(path)
    # A deploy may add a version marker in the middle of a replay.
    known = path in journal.calls or call_type == "version"
    starts = not (journal.done(path) if call_type == "step" else known)
    # A strict replay that holds the call may diverge, and must then have written nothing.
    attempt.output.note_call(where.frame, path, starts and not attempt.replay.holder(where))
    if path not in journal.calls:
        attempt.suspension.note_new_call(path)
    elif (recorded := journal.calls[path].get("type", call_type)) != call_type:
        message = f"{path!r} is a {call_type}, but was recorded as a {recorded}"
        attempt.abort(where, codes.STEP_CHANGED, message)


def admit(attempt: Attempt, where: Position, path: str) -> bool:
    """Reports whether a call can begin, instead of being held. It may restart the handler."""
    frame = where.frame
    if attempt.kind.absent:
        attempt.kind.absent.discard(name_of(path))
    for item in items_around(where.item if frame.order.replays else None):
        called = frame.order.earlier("called", path)
        item.position = frame.order.end if called is None else called
    if frame.order.knows(path):
        attempt.restarts.check_overtaking(frame, path)
        attempt.tasks.branches.note_recorded_call()
        return True
    if frame.order.replays and attempt.replay.is_new(frame, path):
        attempt.restarts.check_departure(frame)
    if attempt.replay.holder(where) is None:
        return True
    attempt.root.first_held = attempt.root.first_held or path
    return False


def hold(
    attempt: Attempt, where: Position, on_open: Callable[[], None] | None = None
) -> asyncio.Future[None]:
    """Returns a future that is done when a strict replay lets new calls start at a position."""
    return attempt.ordering.gate(lambda: attempt.withholding.held_until(where), on_open, where.item)


def cleanup_mark(attempt: Attempt) -> Message:
    """Returns the fields for the record of a step or child that begins now."""
    return {} if attempt.cancel_reason is None else {"cleanup": True}


def give_up(
    attempt: Attempt, where: Position, path: str, deadline: bool = False, overlapped: bool = False
) -> None:
    """Prepares the interruption that is recorded if the function carries on."""
    canceled = attempt.cancel_reaches(where)
    message = "the job was canceled" if canceled else "the handler stopped waiting for it"
    interruption = {"message": message, "deadline": deadline}
    frame = where.frame
    frame.given_up[path] = {"path": path, "interrupted": interruption}
    frame.abandoned.add(path)
    frame.unnoted[path] = frame.event("gave_up", path, deadline=deadline, overlapped=overlapped)


class Call(CallState):
    """Surrounds a call that can block, and notes if it is given up."""

    def __init__(self, attempt: Attempt, where: Position, path: str, origin: str = "") -> None:
        super().__init__(where, path, origin or path, attempt.journal.done(path))
        self.attempt = attempt
        self.held = False
        """It has not begun, so giving it up leaves no record."""
        self.recordable = True
        """The journal can have an interruption at its path."""
        self.marks = Message()
        """The fields that all records of a step's outcomes have."""
        self.running: Frame | None = None
        """The latest run of a step's function, until its outcome is no longer needed."""
        self._latest_failure = attempt.journal.latest_failure
        self._over = False

    async def __aenter__(self) -> Self:
        attempt, frame = self.attempt, self.where.frame
        if asyncio.get_running_loop() is not attempt.loop:
            raise RuntimeError("a Run can be used only on the event loop of its worker")
        announce(attempt, self.where, self.path)
        frame.calls += 1
        for item in items_around(self.where.item):
            item.calls += 1
        attempt.ordering.reactions.note_call(self)
        self.watches = attempt.tasks.branches.watches(self.task)
        attempt.ordering.lost_races.note_call(self)
        attempt.overlapped |= frame.calls > 1
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        frame = self.where.frame
        if kind is not None and issubclass(kind, asyncio.CancelledError):
            self._give_up()
            await self.attempt.await_drain()
        frame.calls -= 1
        for item in items_around(self.where.item):
            item.calls -= 1
        self.drop_outcome()
        if self.budget:
            self.attempt.withholding.spend_budget(self)
        self.attempt.suspension.note_activity()
        if frame.quiet and not frame.calls:
            frame.quiet.set()
        if not frame.calls and (kind is None or issubclass(kind, StepError)):
            check.stop_if_complete(self.attempt, self.where)

    def drop_outcome(self) -> None:
        if self.running:
            self.attempt.unrecorded.discard(self.running)
            self.running.drop_outcome()
            self.running = None

    def _give_up(self) -> None:
        attempt, where, frame = self.attempt, self.where, self.where.frame
        if obstacle := attempt.obstacle(where):
            attempt.mark_told(where, obstacle)
        if self.held or self._over:
            return
        if not obstacle:
            attempt.restarts.note_strike(self)
        # asyncio gives no reason. Unless another call has failed, assume a timeout.
        deadline = not obstacle and self._latest_failure == attempt.journal.latest_failure
        attempt.ordering.note_canceled(self)
        if self.recordable and not self.was_done and not self._stays_lost():
            attempt.advancer.losers[self.path] = self.losers or []
            give_up(attempt, where, self.path, deadline, self.overlapped)
            return
        if not self.recordable or attempt.journal.interrupted(self.path):
            frame.abandoned.add(self.path)
        event = frame.event("gave_up", self.path, deadline=deadline, overlapped=self.overlapped)
        frame.unnoted[self.path] = event

    def _stays_lost(self) -> bool:
        """Reports whether a child that has lost a race is given up only in the trace.

        The advancer decides that for other calls, which is too late for the path of the next wait.
        """
        attempt = self.attempt
        if not self.losers or not attempt.journal.done(self.path):
            return False
        is_child = attempt.journal.calls[self.path].get("type") == "child"
        return is_child and attempt.advancer.avoids_restart()

    async def begin(self) -> None:
        """Precedes a step, question or version marker."""
        attempt, where = self.attempt, self.where
        if not admit(attempt, where, self.path):
            await self.await_release(where)
        self.dawdled = attempt.replay.note_call(where, self.path, where.frame.calls > 1)
        self.marks |= {"cleanup": True} if where.cleanup else cleanup_mark(attempt)
        attempt.check_halted(where)

    async def await_release(self, where: Position) -> None:
        self.held = True
        await self.attempt.ordering.wait(hold(self.attempt, where))
        self.held = False

    async def wait(
        self,
        waits: list[Message],
        types: dict[str, Any],
        fail_fast: bool = False,
        prompt: Message | None = None,
    ) -> None:
        """Blocks until the node has resolved some waits."""
        attempt = self.attempt
        await self._admit_wait()
        await attempt.proceed(self.where)
        await transactions.check_call(attempt, self.where, self.origin)
        check.stop_if_complete(attempt, self.where)
        await attempt.advancer.wait(Waiter(self.where, waits, types, fail_fast, prompt=prompt))

    async def wait_in_check(self, path: str, cleans_up: bool) -> None:
        """Takes the place of a step's function. The check never resolves this wait."""
        where = self.where
        if cleans_up:  # the cancellation must not record an interruption that hides its calls
            where = where._replace(cleanup=where.cleanup or where.frame)
        await self._admit_wait()
        self.attempt.check(where)
        check.stop_if_complete(self.attempt, where)
        await self.attempt.advancer.wait(Waiter(where, [{"path": path}]))

    async def _admit_wait(self) -> None:
        """Returns when the node may resolve a wait.

        Waits are admitted together, after the recorded outcomes that may lead to further ones,
        because the node can tell which was ready first only if it gets them in one request.
        """
        attempt, ordering = self.attempt, self.attempt.ordering
        if ordering.replaying or attempt.replay.missing(self.where.frame) is not None:
            await ordering.wait(ordering.gate(lambda: attempt.withholding.withheld_until(self)))

    async def await_rivals(self) -> None:
        """Lets the node resolve other waits, which may have been ready before this one was."""
        attempt, frame = self.attempt, self.where.frame
        if not attempt.tasks.concurrent or not self.was_done:
            return
        if attempt.replay.trace.find("received", frame.path, self.path) is not None:
            return
        await attempt.tasks.settle()
        if frame.calls > 1 and not attempt.cancel_requested:
            self.races = True
            await self.wait([{"path": self.path}], {})

    async def outcome(self, annotation: Any = Any, source: str = "") -> Any:
        """Returns the value of the call or of `source`, or raises its error, in its turn."""
        attempt, path = self.attempt, source or self.path
        entry = attempt.journal.calls[path]
        data = await self.turn(entry, [path])
        if "error" not in entry:
            return self.value_of(path, data[path], annotation)
        if is_interruption(entry) and "cancel" in entry["error"]["message"]:
            await attempt.proceed(self.where)  # replays the job's cancellation as a CancelledError
        raise error_of(attempt, path)

    async def turn(self, entry: Message, paths: list[str]) -> dict[str, Any]:
        """Waits until the outcome is due, and returns the stored values of the paths."""
        attempt, where = self.attempt, self.where
        downloads = attempt.transfers.fetch(paths)
        if downloads or not attempt.ordering.is_due(self, entry):
            large = await self._await_turn(entry, downloads)
        else:
            large = {}
        self._note_outcome()
        self._over = True
        attempt.check_halted(where)
        return {path: large.get(path) or attempt.journal.calls[path].get("value") for path in paths}

    def _note_outcome(self) -> None:
        attempt, replay, frame = self.attempt, self.attempt.replay, self.where.frame
        given_up = False
        timeouts = sum(watch.timed_out for watch in self.watches)
        if timeouts and attempt.cancellation.may_have_interrupted(self.where):
            timeouts = 0  # that ends a wait just as a timeout does
        if frame.order.replays:
            frame.delivered_at = now()
            given_up = replay.give_up_of(self) is not None
            attempt.restarts.note_delivery(self, given_up)
            attempt.ordering.reactions.note_outcome(self)
            attempt.ordering.lost_races.note_outcome(self)
        if timeouts > 1:
            attempt.ordering.lost_races.note_nested_timeouts(self)
        if attempt.journal.interrupted(self.path):
            # It may also be that of another function, which this one will never give up itself.
            given_up |= self.path in frame.abandoned or (
                not attempt.strict and replay.is_untraced(self)
            )
            frame.abandoned.add(self.path)
        # A `received` would keep later replays from waiting for the caller to give the call up.
        type: EventType = "gave_up" if given_up else "received"
        outlasted = timeouts > 0 and not given_up
        replay.note(frame, type, self.path, self.overlapped, deadline=outlasted)
        replay.watch_for_pause(frame)
        # The function may be over before another task has a turn.
        attempt.cancellation.review()

    async def _await_turn(
        self, entry: Message, downloads: dict[str, asyncio.Future[Large | None]]
    ) -> dict[str, Any]:
        attempt, where = self.attempt, self.where
        if self.was_done:
            self.audience = attempt.tasks.branches.audience(self.task)
        try:
            await attempt.ordering.turn(self, entry, downloads.values())
        except asyncio.CancelledError:
            replayable = not attempt.lease.job["confirm_start"]
            if attempt.ordering.stalled and replayable and not attempt.obstacle(where):
                # A timeout has struck only because of a download, and would change the replay.
                attempt.transfers.retain = True
                attempt.restart()
            raise
        attempt.transfers.forget(downloads)
        large = {path: download.result() for path, download in downloads.items()}
        if None in large.values():
            attempt.tell(where, attempt.root)
        return large

    def value_of(self, path: str, data: Any, annotation: Any) -> Any:
        hint = self.attempt.journal.hints(path).get("python")
        try:
            value = decode(data, annotation, hint)
        except Exception as error:
            message = f"the recorded value of {path!r} does not fit its type, so correct the type"
            # If this very code has written it, nothing has changed, and a retry cannot help.
            is_own = self.attempt.journal.calls[path].get("type") == "step" and not self.was_done
            code = codes.OUTPUT_REFUSED if is_own and self.attempt.strict else codes.STEP_CHANGED
            self.attempt.abort(self.where, code, f"{message}: {text_of(error)}")
        self._check_renaming(path, value, data, annotation)
        value = with_recorded_defaults(
            self.attempt, path, value, data, annotation, hint, self.was_done
        )
        self.attempt.check_halted(self.where)
        return value

    def _check_renaming(self, path: str, value: object, data: Any, annotation: Any) -> None:
        attempt, journal, shape = self.attempt, self.attempt.journal, shape_for(annotation)
        subject = f"the recorded value of {path!r}"
        check.suspect_renaming(attempt, subject, value, data, annotation)
        # Only what a step's own type has written proves that the type has changed.
        if COMPLETE not in journal.hints(path):
            return
        if found := find_renamed(value, data, shape, complete=True):
            advice = "keep the old name as an alias, or declare both fields for the jobs in flight"
            message = f"{subject} {found}: {advice}"
            if not attempt.lenient:
                attempt.abort(self.where, codes.STEP_CHANGED, message)
            journal.renamed = message
            attempt.warn(codes.VALUE_CHANGED, message, path)


def error_of(attempt: Attempt, path: str) -> StepError:
    entry = attempt.journal.calls[path]
    error_class = InterruptedStepError if is_interruption(entry) else StepError
    return error_class(path, entry["error"]["code"], entry["error"]["message"])
