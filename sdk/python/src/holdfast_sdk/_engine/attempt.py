"""One attempt at a job: runs its handler, stops it when necessary, and reports the outcome."""

import asyncio
import functools
import inspect
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from .. import codes
from .._errors import (
    StepError,
    drop_tracebacks,
    failure_of,
    is_cancellation,
    is_final,
    is_unexpected,
    members_of,
    pause_in,
)
from .._jobs.details import Recording
from .._jobs.journal import end_path
from .._jobs.kinds import Kind
from .._jobs.middleware import Middleware
from .._jobs.tracebacks import traceback_of
from .._leasing.batch import Batcher
from .._leasing.leases import Lease
from .._leasing.output_sender import OutputSender
from .._leasing.slots import Slots
from .._leasing.transfers import Receipts
from .._runtime.io import log, now
from .._runtime.lazy import Lazy
from .._runtime.signals import broke_pool
from .._runtime.threads import in_thread, is_async
from .._transport.transport import Transport
from .._values.codec import Message, encode, field_for, shape_for
from .._values.iterators import drain
from .._values.parts import SCALARS
from .._values.round_trip import check
from . import dropped, transactions
from .advance import Advancer
from .cancellation import Cancellation
from .continuation import Continuation, ContinueAsNew, request_in
from .delays import Delays
from .divergence import Divergence
from .exits import pass_to_host
from .frames import CallState, Frame, Position, position
from .hung import warn_unless_stopped
from .job_warnings import JobWarnings
from .ordering import Ordering
from .output import Output
from .replay import Replay
from .restarts import Restarts
from .state import RELEASE, RESTART, AttemptState
from .suspension import Suspension
from .tasks import anyio_shield, start_untracked
from .transfers import Transfers
from .unread import UnreadSignals
from .withholding import Withholding
from .yielding import Yielding

_MAX_UNREACHED = 100
_MAX_NAMED = 5
_DRAIN_CHECK_SECONDS = 0.02


class Attempt(AttemptState):
    """Owns the parts, and passes on what a lower one has to tell a higher one."""

    # A handler without calls needs none of these parts, which are above those of `__init__`.
    restarts = Lazy(lambda a: Restarts(a, a.replay, a.ordering, a.transfers))
    _divergence = Lazy(lambda a: Divergence(a, a.replay, a.restarts))
    advancer = Lazy(lambda a: Advancer(a, a.replay, a.suspension, a.transfers, a._batcher))
    _warnings = Lazy(lambda a: JobWarnings(a, a.advancer))
    yielding = Lazy(lambda a: Yielding(a, a.advancer, a.transfers, a.slots))
    unread = Lazy(lambda a: UnreadSignals(a.journal))
    withholding = Lazy(lambda a: Withholding(a, a.replay, a.restarts, a._divergence))
    cancellation = Lazy(
        lambda a: Cancellation(a, a.replay, a.withholding, a.ordering, a.suspension)
    )
    _endless = Lazy[set[str]](lambda _: set())
    """The steps that a restart has waited for in vain. They do not delay the next one."""

    def __init__(
        self,
        lease: Lease,
        transport: Transport,
        batcher: Batcher,
        sender: OutputSender,
        middleware: Sequence[Middleware],
        kind: Kind,
        delays: Delays,
        slots: Slots,
        receipts: Receipts,
        recording: Recording,
        reuse_threads: bool,
        worker_stopping: Callable[[], bool],
    ) -> None:
        super().__init__(lease, kind, delays, worker_stopping)
        self.transport, self.middleware, self.slots = transport, middleware, slots
        self._batcher = batcher
        self.recording = recording
        self.reuse_threads = reuse_threads
        # A part gets the parts that it uses, so this is also the order of their layers.
        self.output = Output(self, sender)
        self.transfers = Transfers(self, self.output, transport, receipts)
        self.ordering = Ordering(self)
        self.suspension = Suspension(self, self.ordering)
        self.replay = Replay(self, self.ordering)
        self.replay.begin(self.root)
        self.continuation = Continuation(self)
        self.stopped: asyncio.Future[None] | None = None
        """Gets its result when the handler is told to stop."""
        self.ending = Message()
        """The status with which the node has ended the attempt."""
        self.overlapped = False
        self.progress_reports = 0
        self.checked = False
        """A deploy check has stopped the handler at its last recorded call."""
        self._drainer: asyncio.Task[None] | None = None
        lease.on_change = self._on_change

    def _on_change(self) -> None:
        self.loop.call_soon_threadsafe(self._notice_lease)

    def _prepare_run(self) -> None:
        """Replaces the parts that belong to one run of the handler."""
        self.cancel_received, self.replay.absent = False, set()
        self.replay.begin(self.root)
        self.continuation = Continuation(self)
        for part in ("unread", "withholding", "cancellation"):
            vars(self).pop(part, None)

    def inherit(self, page: Message) -> None:
        """Adds a part of what earlier attempts recorded."""
        self.journal.inherit(page.pop("journal"))
        self.replay.trace.inherit(page.pop("trace", []))

    def warn(self, code: str, message: str, place: str = "") -> None:
        add = functools.partial(self._warnings.add, code, message, place or message)
        if threading.get_ident() == self.loop_thread:
            add()
        else:
            with suppress(RuntimeError):  # the worker has exited
                self.loop.call_soon_threadsafe(add)

    @property
    def defaults(self) -> dict[str, Message]:
        return self.root.defaults

    def record_defaults(self, path: str, result: Message) -> None:
        if not self.halted and not self.transport.checking:
            self.defaults[path] = result
            self.advancer.defer({"path": path, "result": result})

    @property
    def cleaning_up(self) -> bool:
        return self.cancel_requested and self.cancellation.known_to_handler

    async def run(
        self,
        handler: Callable[..., object],
        arguments: Callable[[], tuple[object, ...]],
        returns: Any,
    ) -> Message:
        """Runs the handler, and returns the outcome for FinishJobs."""
        self.replay.begin(self.root)
        while True:
            try:
                outcome = await self._run_once(handler, arguments(), returns)
            finally:
                self.root.drop_outcome()
            await self.await_drain()
            undelivered: list[str] = []
            if self.root.succeeded:
                await self.tasks.settle_leftovers()
            has_records = bool(self.journal.calls) or "advancer" in vars(self)
            if self.root.succeeded and has_records:
                if self._verdict is None:
                    self.advancer.deferred.clear()  # no replay will need them
                await self._report_unread_signals()
                undelivered = self.unread.undelivered(self.root)
            if undelivered:
                outcome = outcome | {"undelivered": undelivered}
            self.closed = True
            if has_records:
                await self.advancer.flush()
            self.continuation.check_signals(undelivered)
            if self._verdict is RESTART and self.transfers.retain:
                await self.transfers.finish_downloads()
            if not self.lease.trusted():
                return RELEASE
            if self._verdict is not RESTART:
                return self._verdict or outcome
            self._verdict, self.closed = None, False
            self.restarts.begin_run()
            self.root = Frame(self)
            self._prepare_run()

    async def _report_unread_signals(self) -> None:
        await self.advancer.flush()  # a wait may have taken one before its interruption is stored
        for path in [] if self.halted else self.unread.doubtful():
            message = f"{path!r} has taken a signal whose value the handler never read"
            advice = "read its task's result outside of steps, or race with run.select"
            if self.unread.is_certain(path):
                self.continuation.note_unread(f"{message}: {advice}")
            else:
                message += ", unless a step did in an earlier attempt"
            self.warn(codes.SIGNAL_UNREAD, f"{message}: {advice}", path)

    async def _run_once(
        self, handler: Callable[..., object], args: tuple[object, ...], returns: Any
    ) -> Message:
        root = self.root
        root.cleans_up, root.returns = True, shape_for(returns)
        self.output.begin_replay()
        transactions.begin_handler()
        await self.lease.report("handler_began")
        if self.cancel_requested:
            self.cancellation.notice(from_start=True)
        if await self.execute(Position(root), handler, args):
            self.stop()  # the event loop is shutting down
        self.output.lines.release()
        await self.lease.report("handler_returned")
        await self._check_cleanup(root)
        if self._verdict is not None or self.lease.released:
            return self._verdict or RELEASE
        if root.error is None:  # a handler that fails may not have reached the end of its replay
            self.output.end_replay()
        if self.cleaning_up:
            return {"failure": {"code": codes.CANCELLED, "message": self.lease.cancel_reason}}
        if root.error is not None:
            return {"failure": await self.failure_in(root, root.error)}
        self.carry_on(root)
        if isinstance(root.value, ContinueAsNew):
            return self.continuation.accept(root.value)
        if self.continuation.requested:
            self.continuation.reject_result()
            return {}
        try:
            result = self._encode_result(root.value, returns)
        except Exception as error:
            self.fail(codes.OUTPUT_REFUSED, f"cannot store the handler's result: {error}")
            return {}
        unreached = self.journal.unreached()[:_MAX_UNREACHED]
        return field_for("result", result) | {"unreached": unreached}

    async def _check_cleanup(self, root: Frame) -> None:
        """Shows why a cleanup has ended early, since a canceled job stores no failure."""
        if not self.lease.job.get("cleanup_ms") or not self.cleaning_up:
            return
        if self._verdict is not None or self.lease.released:
            failure = (self._verdict or RELEASE).get("failure")
            if failure is None:
                return
            if not failure.get("final"):
                self.cancellation.unfinished = True
                return
        elif isinstance(root.value, ContinueAsNew):
            message = "cannot continue as new: the job is canceled"
            failure = {"code": codes.INVALID_STEP, "message": message}
        elif root.error is None:
            return
        elif not is_cancellation(root.error):
            failure = await self.failure_in(root, root.error)
        elif unreached := self.journal.unreached()[:_MAX_NAMED]:
            message = f"the handler stopped before its recorded steps {unreached}"
            failure = {"code": codes.INTERRUPTED, "message": message}
        else:
            return
        problem = f"{failure['code']}: {failure['message']}"
        self.warn(codes.CLEANUP_FAILED, f"the cleanup may be incomplete: {problem}")

    def _encode_result(self, value: object, returns: Any) -> Any:
        data = encode(value, returns, large=True)
        check(value, data, returns).enforce("the handler's result", self.warn, self.lenient)
        return data

    async def failure_in(self, frame: Frame, error: BaseException) -> Message:
        """Logs the error of a handler or step, and returns its JobFailure."""
        failure = failure_of(error)
        if not failure.get("snooze"):
            what = f"step {frame.path!r}" if frame.path else "handler"
            # The traceback of a recorded failure was logged when it occurred.
            trace = None if isinstance(error, StepError) else error
            message = f"{failure['code']}: {failure['message']}"
            with suppress(Exception):  # formatting the traceback runs the error's own code
                log.warning(
                    "job %s: %s failed: %s", self.lease.job_id, what, message, exc_info=trace
                )
            if self.recording.tracebacks and (text := traceback_of(error)):
                failure["traceback"] = text
        elif members_of(error) and is_unexpected(error):
            self._log_ignored(error, "together with a snooze")
        if (pause := pause_in(error)) and not frame.may_pause(pause.key):
            message = f"{frame.description} cannot pause {pause.key!r}"
            advice = "raise PauseKey in a step that has the key in its limit_keys"
            self.warn(codes.PAUSE_DENIED, f"{message}: {advice}")
        if failure["causes"] and frame.given_up:
            # The failure is final. The journal must show which steps may have had an effect.
            await self.advancer.flush()
            frame.unnoted = {p: event for p, event in frame.unnoted.items() if p in frame.started}
            self.replay.note_give_ups(frame)
            for path, record in frame.given_up.items():
                if path in frame.started and not self.journal.done(path):
                    self.advancer.record(record)
        return failure

    def _log_ignored(self, error: BaseException, when: str) -> None:
        """Logs an error that fails nothing, because its function runs again."""
        with suppress(Exception):  # formatting the traceback runs the error's own code
            log.warning("job %s: ignoring an error %s", self.lease.job_id, when, exc_info=error)

    # Running functions.

    async def execute(
        self, where: Position, function: Callable[..., object], args: tuple[object, ...]
    ) -> asyncio.CancelledError | None:
        """Runs a function in its own task, and leaves the outcome in its frame.

        If the caller is canceled, this interrupts the function, waits for it all the same, and
        returns the CancelledError for the caller to raise. A handler keeps running after this
        has returned if its job is suspended provisionally.
        """
        frame, canceled = where.frame, None
        self._running.add(frame)
        token = position.set(where)
        frame.runner = self.loop.create_task(self._invoke(where, function, args))
        position.reset(token)
        frame.runner.add_done_callback(functools.partial(self._finish, frame))
        while not frame.finished and (frame.caller or not self.lingering):
            frame.joined = joined = self.loop.create_future()
            self.tasks.joins.add(joined)
            try:
                with anyio_shield(canceled is not None):
                    await joined
            except asyncio.CancelledError as error:
                canceled = error.with_traceback(None)  # which would be a cycle
                spared = frame.call and self.restarts.spares(frame.call)
                if frame.call:
                    self.note_canceled(frame.call)
                if not spared and not self.cancellation.spares(frame):
                    self.interrupt(frame)
            self.tasks.joins.remove(joined)
        return canceled

    def notice_canceled_steps(self) -> None:
        """Notes the steps that were canceled so recently that their tasks do not know yet."""
        for frame in self._running:
            if frame.call and frame.joined and frame.joined.cancelled():
                self.note_canceled(frame.call)

    def note_canceled(self, call: CallState) -> None:
        """Precedes the end of a step's function, which whoever has canceled it may not wait for.

        That is no interruption yet: a thread's result still counts, and another branch that
        carries on meanwhile must not keep a retry from running the step.
        """
        frame = call.where.frame
        self.ordering.note_canceled(call)
        if not self.obstacle(call.where):  # a canceled job may have to enter it again
            frame.unnoted[call.path] = frame.event("gave_up", end_path(call.path))

    def _finish(self, frame: Frame, task: asyncio.Task[None]) -> None:
        self._running.remove(frame)
        frame.finished, frame.runner = True, None
        if task.cancelled():  # by the shutdown of the event loop
            frame.told = True
        if frame.overdue:
            frame.overdue.cancel()
        dropped.note_end(self, frame)
        if not frame.caller and self.lingering:  # nothing waits for its outcome
            frame.drop_outcome()
        frame.release_caller()

    async def _invoke(
        self, where: Position, function: Callable[..., object], args: tuple[object, ...]
    ) -> None:
        frame = where.frame
        try:
            self.check(Position(frame, where.scope, frame) if frame.cleans_up else where)
            if frame.meter:
                frame.meter.started = True
            if is_async(function):
                value = function(*args)
            else:
                value = await in_thread(
                    lambda: self._drain(where, function, function(*args)), reuse=self.reuse_threads
                )
            if inspect.isawaitable(value):
                frame.task = asyncio.current_task()
                self.replay.watch_for_pause(frame)
                if frame.interrupted:
                    frame.cancel_task()
                value = self._drain(where, function, await value)
            frame.value = value
            if not frame.caller and self.handler_counts and not frame.calls and not frame.held:
                self._verdict = None  # a shutdown came too late to stop the handler
        except BaseException as error:  # even SystemExit must fail only this job
            if request := request_in(error, frame):
                # Nothing shows whether an `except` block has handled it, or a `finally` drops it.
                if isinstance(request.__context__, Exception):
                    self._log_ignored(request.__context__, "that continue_as_new has replaced")
                drop_tracebacks(error)
                frame.value = request
            else:
                frame.error = error
                if not frame.caller and self.unwinding and is_unexpected(error):
                    self._log_ignored(error, "after the end of the attempt")
            frame.told |= pass_to_host(self, error)
            if broke_pool(error) and not self.lease.job["confirm_start"]:
                self.stop()  # the shutdown must not cost the job an attempt
        frame.task = None
        continues = isinstance(frame.value, ContinueAsNew)
        if continues and frame.calls:
            await self.tasks.settle()  # the tasks that it has just canceled leave their calls
        await self._conclude(frame)
        if continues:
            self.continuation.check_calls(frame)
        if self.cancel_requested:
            await self.cancellation.finish_cleanups(frame)
        stopped = frame.told or self.halted or self.cancel_requested
        frame.returned, frame.succeeded = True, frame.error is None and not stopped
        self.ordering.reconsider()
        if frame.calls:  # as after a gather that raised its first error
            frame.quiet = asyncio.Event()
            self.stop_obstructed()
            for step in [] if frame.caller else self.frames()[1:]:
                step.overdue = step.overdue or warn_unless_stopped(
                    self, step, "the handler has returned", "cancel its task, or give it a timeout"
                )
            await frame.quiet.wait()

    def _drain(self, where: Position, function: object, value: object) -> object:
        """Consumes the iterators in a function's result. It is thread-safe."""
        shape = where.frame.returns
        if shape is None or type(value) in SCALARS:
            return value
        # A function that has outlasted its interruption has had its effect, so its result counts.
        if self.obstacle(where) and not inspect.isgeneratorfunction(function):
            return drain(value, shape, lambda: None)
        return drain(value, shape, lambda: self.check_interrupted(where))

    async def _conclude(self, frame: Frame) -> None:
        self.suspension.note_return(frame.path)
        if not frame.caller and frame.error is not None and not is_final(frame.error):
            self.cancellation.note_failure(frame.error)
        frame.told |= self.draining and self._is_disturbed(frame)
        if frame.order.replays or frame.waived:
            self._divergence.conclude(frame)
        frame.concluded = True
        # Its outcome must not be recorded without its children.
        if frame.held and (frame.error is None or is_final(frame.error)):
            self.ordering.wake()
            await asyncio.wait(frame.held)
            frame.told |= self.halted
        frame.told |= self.lingering

    # Restarting the handler.

    def restart(self) -> None:
        if self.halted:
            return
        # A release would skip the cleanup of a canceled job, but some jobs may start only once.
        if self.lease.job["confirm_start"]:
            self.stop()
        elif self._finishing_steps():
            self._drained = self._drained or asyncio.Event()
            self._verdict = RESTART
            self.advancer.withdraw_requests()
            self._drainer = start_untracked(self._await_steps())
            self._drainer.add_done_callback(lambda _: self._stop_run(self.root))
        else:
            self.halt(RESTART)

    def _finishing_steps(self) -> set[str]:
        """Returns the steps that can get an outcome although no call returns."""
        steps = (f for f in self._running if f.caller and not f.calls)
        return {f.path for f in steps if not f.told and not f.interrupted} - self._endless

    async def _await_steps(self) -> None:
        began = now()
        limit = min(self.delays.restart, (self.deadline_for(began) - began) / 2)
        while self.draining and self._finishing_steps() and now() < began + limit:
            await asyncio.sleep(_DRAIN_CHECK_SECONDS)
            if self.cancel_requested:  # the cleanup needs most of its time
                limit = min(limit, self.lease.job.get("cleanup_ms", 0) / 4000 or limit)
        await self.tasks.settle()  # the callers record the outcomes
        self._endless.update(self._finishing_steps())

    async def await_drain(self) -> None:
        """Delays a call's CancelledError, which could cancel running steps or close their files.

        It ignores timeouts for the same reason.
        """
        while self._drained and self.draining:
            with suppress(asyncio.CancelledError), anyio_shield():
                await self._drained.wait()

    def _is_disturbed(self, frame: Frame) -> bool:
        """Reports whether a function's outcome may be due to the restart, or to its cause."""
        if frame.calls or frame.given_up or frame.struck or self.replay.missing(frame) is not None:
            return True
        # The trace would lack its `retried`, and a handler that is over has closed its resources.
        return frame.error is not None and (frame.calls_made > 0 or self.root.concluded)

    # Stopping the handler.

    def _stop_run(self, root: Frame) -> None:
        if self._drained:
            self._drained.set()
        self._drained = None
        self.interrupt(root)
        self.ordering.reconsider()
        if self.stopped and not self.stopped.done():
            self.stopped.set_result(None)

    def accept(self, status: Message) -> bool:
        self.suspension.note_response(status["state"] == "suspended")
        if status["state"] in ("suspended", "ended"):
            if error := status.get("error"):
                log.warning("job %s: %s: %s", self.lease.job_id, error["code"], error["message"])
            self.lease.released = self.lease.releasing = True
            self.ending = status
            if not self.lingering:
                self.stop()
            return False
        if status["state"] != "running":
            self.lease.lose()
        elif "cancel_reason" in status:
            self.lease.cancel_reason = status["cancel_reason"]
        self._notice_lease()
        return not self.lease.lost

    def _notice_lease(self) -> None:
        if self.outlives_lease:
            return
        if self.lease.lost:
            self.stop()
        elif self.cancel_requested and self.root in self._running:
            self.cancellation.notice()

    def interrupt(self, frame: Frame) -> None:
        if not frame.interrupted:
            self._interrupt_function(frame)
            if frame.calls:
                self.stop_obstructed()

    def _interrupt_function(self, frame: Frame) -> None:
        if not frame.interrupted:
            frame.interrupted = True
            frame.cancel_task()
            if frame.runner:
                frame.overdue = warn_unless_stopped(self, frame)

    def stop_obstructed(self) -> None:
        for waiter in self.advancer.waiters:
            if self.obstacle(waiter.where) and waiter.over.cancel():
                for path in (wait["path"] for wait in waiter.waits):
                    if waiter.meter or self.journal.calls.get(path, {}).get("retries"):
                        dropped.note_call(self, waiter.where, path)
        for frame in self._running:
            # Steps in flight may finish after the function that started them has returned.
            if (
                frame.caller
                and self.interrupter(frame.caller)
                and not self.cancellation.spares(frame)
            ):
                self._interrupt_function(frame)

    async def proceed(self, where: Position, to_step: bool = False) -> None:
        """Precedes whatever the journal does not have yet. Raises CancelledError to prevent it."""
        if where.frame.struck:
            self.restarts.after_strike(where.frame)
        if self._verdict is None and self.cancel_reaches(where):
            await self.cancellation.deliver()
        self.check(where)
        self.carry_on(where.frame, to_step)

    def carry_on(self, frame: Frame, to_step: bool = False) -> None:
        if not frame.unnoted and not frame.given_up:
            return
        self.restarts.after_strike(frame)
        if self._verdict is RESTART and not frame.returned:
            return
        self.replay.note_give_ups(frame)
        for record in frame.given_up.values():
            record["interrupted"]["followed"] = to_step
            self.advancer.record(record)
        frame.given_up.clear()

    def try_yield(self, blocked_at: float, needs_store: bool) -> bool:
        self.yielding.give_way(blocked_at, needs_store)
        return self.yielded

    def has_slot(self) -> bool:
        return self.slots.is_held_by(self)

    async def reclaim_slot(self) -> None:
        if not self.root.finished:
            await self.slots.wait(self)

    def after_strike(self, frame: Frame) -> None:
        self.restarts.after_strike(frame)

    def withheld_until(self, call: CallState) -> float | None:
        return (
            self.withholding.withheld_until(call)
            or self.cancellation.precedes_until(call)
            or self.withholding.paced_until(call)
        )

    def review_cancellation(self) -> float:
        return self.cancellation.review()

    def receive_cancellation(self) -> None:
        self.cancellation.receive()


def attempt_of(frame: Frame) -> Attempt:
    """Returns the attempt for code that has only its async context, and no `Run`."""
    assert isinstance(frame.attempt, Attempt)
    return frame.attempt
