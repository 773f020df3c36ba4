"""One attempt at a job: runs its handler, stops it when necessary, and reports the outcome."""

import asyncio
import functools
import inspect
import math
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, Literal, NoReturn

from . import _divergence, _dropped, _transactions
from ._advance import Advancer
from ._batch import Batcher
from ._cancellation import Cancellation
from ._delays import Delays
from ._errors import StepError, failure_of, is_final, truncate
from ._exits import pass_to_host
from ._frames import Frame, Position, position
from ._hung import warn_unless_stopped
from ._io import log, now
from ._iterators import drain
from ._job_warnings import JobWarnings
from ._journal import Journal
from ._kinds import Kind
from ._leases import Lease
from ._middleware import Middleware, Operation, surround
from ._ordering import Ordering
from ._output import Output
from ._output_sender import OutputSender
from ._parts import SCALARS
from ._replay import Replay
from ._restarts import Restarts
from ._round_trip import CHANGED, check
from ._signals import broke_pool
from ._suspension import Suspension
from ._tasks import Tasks
from ._threads import in_thread
from ._transfers import Transfers
from ._transport import Transport
from ._values import Message, encode, field_for, shape_for
from ._withholding import Withholding

RELEASE: Message = {"release": True}
_RESTART: Message = {}
_MAX_UNREACHED = 100
# A worker with other code may be able to replay the job, and a store or proxy can be repaired.
_RETRIED_FAILURES = (
    "handler_failed",
    "replay_diverged",
    "replay_restarted",
    "request_refused",
    "request_too_large",
    "step_changed",
    "value_lost",
)


def is_async(function: Callable[..., object]) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


class Attempt:
    """All methods run on the worker's event loop, unless they say otherwise."""

    def __init__(
        self,
        lease: Lease,
        transport: Transport,
        batcher: Batcher,
        sender: OutputSender,
        middleware: Sequence[Middleware],
        kind: Kind,
        delays: Delays,
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.loop_thread = threading.get_ident()
        self.lease = lease
        self.began = now()
        self.timeout: float = lease.job.get("timeout_ms", 0) / 1000 or math.inf
        self.middleware, self.kind, self.delays = middleware, kind, delays
        self.journal = Journal()
        self.tasks = Tasks()
        self.replay = Replay(self)
        self.restarts = Restarts(self)
        self.withholding = Withholding(self)
        self.ordering = Ordering(self)
        self.suspension = Suspension(self)
        self.advancer = Advancer(self, batcher)
        self.output = Output(self, sender)
        self.transfers = Transfers(self, transport)
        self._warnings = JobWarnings(self)
        self.root = Frame(self)
        self.cancellation = Cancellation(self, self.root)
        self.stopped: asyncio.Future[None] | None = None
        """Gets its result when the handler is told to stop."""
        self.released = False
        """The node has ended the attempt, so there is nothing to finish."""
        self.ending = Message()
        """The status with which it did so."""
        self.overlapped = False
        self.progress_reports = 0
        self._verdict: Message | None = None
        """How the attempt ends, whatever the handler does from now on."""
        self._running: set[Frame] = set()
        lease.on_change = lambda: self.loop.call_soon_threadsafe(self._notice_lease)

    def inherit(self, page: Message) -> None:
        """Adds a part of what earlier attempts recorded."""
        self.journal.inherit(page.pop("journal"))
        self.replay.trace.inherit(page.pop("trace", []))

    def frames(self) -> list[Frame]:
        """Returns the handler, and the functions of the steps that are running. Thread-safe."""
        return [self.root, *(frame for frame in self._running.copy() if frame.caller)]

    @property
    def halted(self) -> bool:
        return self._verdict is not None

    @property
    def verdict(self) -> Message | None:
        """The outcome for FinishJobs, if the handler no longer has a say in it."""
        return None if self._verdict is _RESTART else self._verdict

    def deadline_for(self, since: float) -> float:
        """Returns when a wait of the replay has to end, because an attempt timeout is a failure."""
        return since + (self.began + self.timeout - since) * 0.8

    @property
    def short_of_time(self) -> bool:
        return now() >= self.deadline_for(self.began)

    def warn(self, code: str, message: str, place: str = "") -> None:
        """Logs a warning and shows it on the job, once for each place. Any thread may call it.

        `place` is usually a path, and defaults to the message.
        """
        add = functools.partial(self._warnings.add, code, message, place or message)
        if threading.get_ident() == self.loop_thread:
            add()
        else:
            with suppress(RuntimeError):  # the worker has exited
                self.loop.call_soon_threadsafe(add)

    def observed(
        self, what: Literal["run", "step"], step: str = ""
    ) -> AbstractContextManager[Operation]:
        job = self.lease.job
        labels = dict(job.get("labels") or {})
        operation = Operation(what, job["kind"], self.lease.job_id, labels, job["attempt"], step)
        return surround(self.middleware, operation) if self.middleware else nullcontext(operation)

    async def run(
        self,
        handler: Callable[..., object],
        arguments: Callable[[], tuple[object, ...]],
        returns: Any,
    ) -> Message:
        """Runs the handler, and returns the outcome for FinishJobs."""
        self.root.begin()
        while True:
            try:
                outcome = await self._run_once(handler, arguments(), returns)
            finally:
                self.root.drop_outcome()
            if self.root.succeeded:
                await self.tasks.settle_leftovers()
            self._warnings.closed = True
            await self.advancer.flush()
            if self._verdict is _RESTART and self.transfers.retain:
                await self.transfers.finish_downloads()
            if not self.lease.trusted():
                return RELEASE
            if self._verdict is not _RESTART:
                return self._verdict or outcome
            self._verdict, self._warnings.closed = None, False
            self.restarts.begin_run()
            self.withholding = Withholding(self)
            self.root = Frame(self)
            self.cancellation = Cancellation(self, self.root)

    async def _run_once(
        self, handler: Callable[..., object], args: tuple[object, ...], returns: Any
    ) -> Message:
        root = self.root
        root.cleans_up, root.returns = True, shape_for(returns)
        self.output.begin_replay()
        _transactions.begin_handler()
        await self.lease.report("handler_began")
        self.cancellation.notice(from_start=True)
        if await self.execute(Position(root), handler, args):
            self.stop()  # the event loop is shutting down
        await self.lease.report("handler_returned")
        if self._verdict is not None or self.released:
            return self._verdict or RELEASE
        if not root.error:  # a handler that fails may not have reached the end of its replay
            self.output.end_replay()
        if self.cancellation.known_to_handler:
            return {"failure": {"code": "cancelled", "message": self.lease.cancel_reason}}
        if root.error:
            return {"failure": await self.failure_in(root, root.error)}
        self.carry_on(root)
        try:
            result = self._encode_result(root.value, returns)
        except Exception as error:
            self.fail("output_refused", f"cannot store the handler's result: {error}")
            return {}
        unreached = self.journal.unreached()[:_MAX_UNREACHED]
        return field_for("result", result) | {"unreached": unreached}

    def _encode_result(self, value: object, returns: Any) -> Any:
        data = encode(value, returns, large=True)
        verdict = check(value, data, returns)
        # What a validator would change is right for a reader that does not use this type.
        if verdict.ambiguous or (self.replay.strict and verdict.refused(strict=True)):
            raise ValueError(verdict.problem)
        if verdict.problem:
            self.warn(CHANGED, f"the handler's result changes: {verdict.problem}")
        return data

    async def failure_in(self, frame: Frame, error: BaseException) -> Message:
        """Logs the error of a handler or step, and returns its JobFailure."""
        failure = failure_of(error)
        if not failure.get("snooze"):
            what = f"step {frame.path!r}" if frame.path else "handler"
            # The traceback of a recorded failure was logged when it occurred.
            trace = None if isinstance(error, StepError) else error
            message = f"{failure['code']}: {failure['message']}"
            log.warning("job %s: %s failed: %s", self.lease.job_id, what, message, exc_info=trace)
        if failure["causes"] and frame.given_up:
            # The failure is final. The journal must show which steps may have had an effect.
            await self.advancer.flush()
            frame.unnoted = {p: event for p, event in frame.unnoted.items() if p in frame.started}
            self.replay.note_give_ups(frame)
            for path, record in frame.given_up.items():
                if path in frame.started and not self.journal.done(path):
                    self.advancer.record(record)
        return failure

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
        while not frame.finished and (frame.caller or not self.suspension.lingering):
            frame.joined = joined = self.loop.create_future()
            self.tasks.joins.add(joined)
            try:
                await joined
            except asyncio.CancelledError as error:
                canceled = error.with_traceback(None)  # which would be a cycle
                if frame.call:
                    frame.call.note_canceled()
                if not self.cancellation.spares(frame):
                    self.interrupt(frame)
            self.tasks.joins.remove(joined)
        return canceled

    def notice_canceled_steps(self) -> None:
        """Notes the steps that were canceled so recently that their tasks do not know yet."""
        for frame in self._running:
            if frame.call and frame.joined and frame.joined.cancelled():
                frame.call.note_canceled()

    def _finish(self, frame: Frame, task: "asyncio.Task[None]") -> None:
        self._running.remove(frame)
        frame.finished, frame.runner = True, None
        if task.cancelled():  # by the shutdown of the event loop
            frame.told = True
        if frame.overdue:
            frame.overdue.cancel()
        _dropped.note_end(frame)
        if not frame.caller and self.suspension.lingering:  # nothing waits for its outcome
            frame.drop_outcome()
        frame.release_caller()

    async def _invoke(
        self, where: Position, function: Callable[..., object], args: tuple[object, ...]
    ) -> None:
        frame = where.frame
        try:
            self.check(Position(frame, where.scope, frame) if frame.cleans_up else where)
            if is_async(function):
                value = function(*args)
            else:
                value = await in_thread(lambda: self._drain(where, function, function(*args)))
            if inspect.isawaitable(value):
                frame.task = asyncio.current_task()
                frame.watch_for_pause()
                if frame.interrupted:
                    frame.cancel_task()
                value = self._drain(where, function, await value)
            frame.value = value
        except BaseException as error:  # even SystemExit must fail only this job
            frame.error = error
            frame.told |= pass_to_host(frame, error)
            if broke_pool(error) and not self.lease.job["confirm_start"]:
                self.stop()  # the shutdown must not cost the job an attempt
        frame.task = None
        await self._conclude(frame)
        if not frame.caller and self.cancellation.requested:
            await self.cancellation.finish_cleanups()
        stopped = frame.told or self.halted or self.cancellation.requested
        frame.returned, frame.succeeded = True, frame.error is None and not stopped
        self.ordering.reconsider()
        if frame.calls:  # as after a gather that raised its first error
            frame.quiet = asyncio.Event()
            self.stop_obstructed()
            await frame.quiet.wait()

    def _drain(self, where: Position, function: object, value: object) -> object:
        """Consumes the iterators in a function's result. It is thread-safe."""
        shape = where.frame.returns
        if shape is None or type(value) in SCALARS:
            return value
        # A function that has outlasted its interruption has had its effect, so its result counts.
        if self.obstacle(where) and not inspect.isgeneratorfunction(function):
            return drain(value, shape, lambda: None)
        return drain(value, shape, lambda: self.check(where))

    async def _conclude(self, frame: Frame) -> None:
        self.suspension.note_return(frame.path)
        if not frame.caller and frame.error and not is_final(frame.error):
            self.cancellation.note_failure()
        _divergence.conclude(frame)
        # Its outcome must not be recorded without its children.
        if frame.held and (frame.error is None or is_final(frame.error)):
            self.ordering.wake()
            await asyncio.wait(frame.held)
            frame.told |= self.halted
        frame.told |= self.suspension.lingering

    def step_in_flight(self) -> bool:
        return any(f.returned or (f.caller and not f.calls) for f in self._running)

    # Stopping the handler.

    def halt(self, verdict: Message) -> None:
        """Ends the attempt: no further step starts, and what the handler returns is ignored."""
        if self._verdict is None or self._verdict is _RESTART:
            self._verdict = verdict
            # The caller may be the handler's task, which must not get two CancelledErrors.
            self.loop.call_soon_threadsafe(self._stop_run, self.root)

    def _stop_run(self, root: Frame) -> None:
        self.interrupt(root)
        self.ordering.reconsider()
        if self.stopped and not self.stopped.done():
            self.stopped.set_result(None)

    def stop(self) -> None:
        self.halt(RELEASE)

    def restart(self) -> None:
        # A release would skip the cleanup of a canceled job, but some jobs may start only once.
        self.halt(RELEASE if self.lease.job["confirm_start"] else _RESTART)

    def fail(self, code: str, message: str) -> None:
        """Fails the attempt in a way that the handler cannot catch."""
        log.warning("job %s: %s: %s", self.lease.job_id, code, message)
        final = code not in _RETRIED_FAILURES
        self.halt({"failure": {"code": code, "message": truncate(message), "final": final}})

    def abort(self, where: Position, code: str, message: str) -> NoReturn:
        self.fail(code, message)
        frame = where.frame
        if threading.get_ident() == self.loop_thread and frame.task is asyncio.current_task():
            frame.canceler = lambda: None  # a second CancelledError would cut off its `finally`
        self.tell(where, self.root)

    def accept(self, status: Message) -> bool:
        """Applies the status from AdvanceJobs, and returns whether the attempt is still running."""
        self.suspension.note_response(status["state"] == "suspended")
        if status["state"] in ("suspended", "ended"):
            if error := status.get("error"):
                log.warning("job %s: %s: %s", self.lease.job_id, error["code"], error["message"])
            self.released = self.lease.releasing = True
            self.ending = status
            if not self.suspension.lingering:
                self.stop()
            return False
        if status["state"] != "running":
            self.lease.lose()
        elif "cancel_reason" in status:
            self.lease.cancel_reason = status["cancel_reason"]
        self._notice_lease()
        return not self.lease.lost

    def _notice_lease(self) -> None:
        if self.suspension.outlives_lease:
            return
        if self.lease.lost:
            self.stop()
        elif self.root in self._running:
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
                frame.overdue = warn_unless_stopped(frame)

    def stop_obstructed(self) -> None:
        """Interrupts the waits and steps that may not proceed, and that no cancel has reached."""
        for waiter in self.advancer.waiters:
            if self.obstacle(waiter.where) and waiter.over.cancel():
                for path in (wait["path"] for wait in waiter.waits):
                    if self.journal.calls.get(path, {}).get("retries"):
                        _dropped.note_call(waiter.where, path)
        for frame in self._running:
            # Steps in flight may finish after the function that started them has returned.
            if (
                frame.caller
                and self.interrupter(frame.caller)
                and not self.cancellation.spares(frame)
            ):
                self._interrupt_function(frame)

    def interrupter(self, where: Position) -> Frame | None:
        """Returns the outermost frame whose interruption reaches this position, if any."""
        if self._verdict is not None or not (self.lease.trusted() or self.suspension.lingering):
            return self.root
        if where.cleanup is None and self.cancellation.reason is not None:
            return self.root
        outermost = None
        for frame in where.frame.chain():
            if frame is where.cleanup:
                break
            outermost = frame if frame.interrupted else outermost
        return outermost

    def obstacle(self, where: Position) -> Frame | None:
        """Returns the frame that prevents new calls, if any. It is thread-safe."""
        return self.interrupter(where) or where.frame.innermost_returned()

    def check(self, where: Position) -> None:
        """Raises CancelledError if the code at this position has to stop. It is thread-safe."""
        if obstacle := self.obstacle(where):
            self.tell(where, obstacle)

    def check_halted(self, where: Position) -> None:
        if self._verdict is not None:
            self.tell(where, self.root)

    def tell(self, where: Position, obstacle: Frame) -> NoReturn:
        self.mark_told(where, obstacle)
        raise asyncio.CancelledError("the job was suspended, canceled or interrupted")

    def mark_told(self, where: Position, obstacle: Frame) -> None:
        for frame in where.frame.chain():
            frame.told |= not frame.returned
            if frame is obstacle:
                break

    async def proceed(self, where: Position, to_step: bool = False) -> None:
        """Precedes whatever the journal does not have yet. Raises CancelledError to prevent it."""
        if where.frame.struck:
            self.restarts.after_strike(where.frame)
        if self._verdict is None and self.cancellation.reaches(where):
            await self.cancellation.deliver()
        self.check(where)
        self.carry_on(where.frame, to_step)

    def carry_on(self, frame: Frame, to_step: bool = False) -> None:
        """Records the calls that a function has given up, so that no replay makes them."""
        if not frame.unnoted and not frame.given_up:
            return
        self.restarts.after_strike(frame)
        if self._verdict is _RESTART and not frame.returned:
            return
        self.replay.note_give_ups(frame)
        for record in frame.given_up.values():
            record["interrupted"]["followed"] = to_step
            self.advancer.record(record)
        frame.given_up.clear()
