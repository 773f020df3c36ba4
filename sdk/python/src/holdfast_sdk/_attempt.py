"""One attempt at a job: runs its handler, stops it when necessary, and reports the outcome."""

import asyncio
import inspect
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Literal, NoReturn

from ._advance import Advancer
from ._batch import Batcher
from ._errors import InterruptedStepError, StepError, failure_of, truncate
from ._frames import Frame, Position, at
from ._io import log
from ._journal import Journal, child_path, is_interruption
from ._leases import Lease
from ._middleware import Middleware, Operation, surround
from ._ordering import Ordering
from ._output import Output
from ._output_sender import OutputSender
from ._tasks import Tasks, start_untracked
from ._threads import in_thread
from ._transfers import Transfers
from ._transport import Transport
from ._values import Message, decode, encode, field_for

RELEASE: Message = {"release": True}
_RESTART: Message = {}
_MAX_UNREACHED = 100
_CLEANUP_CHECK_SECONDS = 0.02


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
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.lease = lease
        self.middleware = middleware
        self.journal = Journal()
        self.tasks = Tasks()
        self.ordering = Ordering(self.journal, self.tasks)
        self.advancer = Advancer(self, batcher)
        self.output = Output(self, sender)
        self.transfers = Transfers(self, transport)
        self.root = Frame(self)
        self.released = False
        """The node has ended the attempt, so there is nothing to finish."""
        self.ending = Message()
        """The status with which it did so."""
        self.overlapped = False
        self.open_cleanups = 0
        self.progress_reports = 0
        self._verdict: Message | None = None
        """How the attempt ends, whatever the handler does from now on."""
        self._running: set[Frame] = set()
        self._canceling: asyncio.Task[None] | None = None
        self._cancel_delivered = False
        self._knew_of_cancel = lease.cancel_reason is not None
        self._began_canceled = False
        lease.on_change = lambda: self.loop.call_soon_threadsafe(self._notice_lease)

    @property
    def handler_knows_of_cancel(self) -> bool:
        return self.lease.cancel_reason is not None and (self._began_canceled or self.root.told)

    @property
    def halted(self) -> bool:
        return self._verdict is not None

    @property
    def verdict(self) -> Message | None:
        """The outcome for FinishJobs, if the handler no longer has a say in it."""
        return None if self._verdict is _RESTART else self._verdict

    def observed(
        self, what: Literal["run", "step"], step: str = ""
    ) -> AbstractContextManager[Operation]:
        job = self.lease.job
        labels = dict(job.get("labels") or {})
        operation = Operation(what, job["kind"], self.lease.job_id, labels, job["attempt"], step)
        return surround(self.middleware, operation)

    async def run(
        self,
        handler: Callable[..., object],
        arguments: Callable[[], tuple[object, ...]],
        returns: Any,
    ) -> Message:
        """Runs the handler, and returns the outcome for FinishJobs."""
        while True:
            outcome = await self._run_once(handler, arguments(), returns)
            await self.advancer.flush()
            if not self.lease.trusted():
                return RELEASE
            if self._verdict is not _RESTART:
                return self._verdict or outcome
            self.root, self._verdict, self._cancel_delivered = Frame(self), None, False
            self._knew_of_cancel = self.lease.cancel_reason is not None

    async def _run_once(
        self, handler: Callable[..., object], args: tuple[object, ...], returns: Any
    ) -> Message:
        root, self._began_canceled = self.root, self._knew_of_cancel
        self.output.begin_replay()
        await self.lease.report("handler_began")
        if await self.execute(Position(root), handler, args):
            self.halt(RELEASE)  # the event loop is shutting down
        await self.lease.report("handler_returned")
        if self._verdict is not None:
            return self._verdict
        if not root.error:  # a handler that fails may not have reached the end of its replay
            self.output.end_replay()
        if self.handler_knows_of_cancel:
            return {"failure": {"code": "cancelled", "message": self.lease.cancel_reason}}
        if root.error:
            return {"failure": await self.failure_in(root, root.error)}
        self.carry_on(root)
        try:
            result = encode(root.value, returns, large=True)
        except Exception as error:
            self.fail("output_refused", f"cannot store the handler's result: {error}")
            return {}
        unreached = self.journal.unreached()[:_MAX_UNREACHED]
        return field_for("result", result) | {"unreached": unreached}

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
        returns the CancelledError for the caller to raise.
        """
        canceled = None
        self._running.add(where.frame)
        with at(where):
            task = asyncio.create_task(self._invoke(where, function, args))
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError as error:
                canceled = error
                self.interrupt(where.frame)
        self._running.remove(where.frame)
        where.frame.finished = True
        if task.cancelled():  # by the shutdown of the event loop
            where.frame.told = True
        return canceled

    async def _invoke(
        self, where: Position, function: Callable[..., object], args: tuple[object, ...]
    ) -> None:
        frame = where.frame
        try:
            # A handler replays the journal even if its job is canceled.
            self.check(where if frame.caller else where._replace(cleanup=frame))
            value = function(*args) if is_async(function) else await in_thread(function, *args)
            if inspect.isawaitable(value):
                frame.task = asyncio.current_task()
                if frame.interrupted:
                    frame.cancel_task()
                value = await value
            frame.value = value
        except BaseException as error:  # even SystemExit must fail only this job
            frame.error = error
        frame.task = None
        if not frame.caller:
            await self._finish_cleanups(frame)
        frame.returned = True
        if frame.calls:  # as after a gather that raised its first error
            frame.quiet = asyncio.Event()
            self._stop_obstructed()
            await frame.quiet.wait()

    async def _finish_cleanups(self, root: Frame) -> None:
        """Waits for the other branches of a canceled gather, which raises after the first."""
        while self.lease.cancel_reason is not None and self._verdict is None:
            await self.tasks.settle()
            if not self.open_cleanups and not root.calls:
                return
            with self.tasks.parked(asyncio.current_task(), self.loop.create_future()):
                await asyncio.sleep(_CLEANUP_CHECK_SECONDS)

    def step_in_flight(self) -> bool:
        return any(f.returned or (f.caller and not f.calls) for f in self._running)

    # Stopping the handler.

    def halt(self, verdict: Message) -> None:
        """Ends the attempt: no further step starts, and what the handler returns is ignored."""
        if self._verdict is None or self._verdict is _RESTART:
            self._verdict = verdict
            # The caller may be the handler's task, which must not get two CancelledErrors.
            self.loop.call_soon_threadsafe(self.interrupt, self.root)

    def restart(self) -> None:
        # A release would skip the cleanup of a canceled job, but some jobs may start only once.
        self.halt(RELEASE if self.lease.job["confirm_start"] else _RESTART)

    def fail(self, code: str, message: str) -> None:
        """Fails the attempt in a way that the handler cannot catch."""
        log.warning("job %s: %s: %s", self.lease.job_id, code, message)
        # A worker with other code may be able to replay the job, and a store can be repaired.
        final = code not in ("step_changed", "value_lost")
        self.halt({"failure": {"code": code, "message": truncate(message), "final": final}})

    def abort(self, where: Position, code: str, message: str) -> NoReturn:
        self.fail(code, message)
        self._tell(where, self.root)

    def accept(self, status: Message) -> bool:
        """Applies the status from AdvanceJobs, and returns whether the attempt is still running."""
        if status["state"] in ("suspended", "ended"):
            if error := status.get("error"):
                log.warning("job %s: %s: %s", self.lease.job_id, error["code"], error["message"])
            self.released = self.lease.releasing = True
            self.ending = status
            self.halt(RELEASE)
            return False
        if status["state"] != "running":
            self.lease.lose()
        elif "cancel_reason" in status:
            self.lease.cancel_reason = status["cancel_reason"]
        self._notice_lease()
        return not self.lease.lost

    def _notice_lease(self) -> None:
        if self.lease.lost:
            self.halt(RELEASE)
        elif self.lease.cancel_reason is not None and not self._knew_of_cancel:
            self._knew_of_cancel = True
            self._start_canceling()

    def _start_canceling(self) -> "asyncio.Task[None]":
        if self._canceling is None or self._canceling.done():
            self._canceling = start_untracked(self._cancel_handler(self.root))
        return self._canceling

    async def _cancel_handler(self, root: Frame) -> None:
        # Cleanup code needs the outcomes that other tasks are still replaying.
        await self.tasks.settle()
        while self.ordering.pending:
            await asyncio.sleep(0.001)
            await self.tasks.settle()
        # Canceling from the top unwinds task groups, which ignore a canceled member.
        if not self._cancel_delivered and not self.open_cleanups:
            self._cancel_delivered = True
            root.cancel_task()
            await self.tasks.settle()
        self._stop_obstructed()

    def interrupt(self, frame: Frame) -> None:
        if not frame.interrupted:
            frame.interrupt()
            if frame.calls:
                self._stop_obstructed()

    def _stop_obstructed(self) -> None:
        """Interrupts the waits and steps that may not proceed, and that no cancel has reached."""
        for waiter in self.advancer.waiters:
            if self.obstacle(waiter.where):
                waiter.over.cancel()
        for frame in self._running:
            # Steps in flight may finish after the function that started them has returned.
            if frame.caller and self.interrupter(frame.caller):
                frame.interrupt()

    def interrupter(self, where: Position) -> Frame | None:
        """Returns the outermost frame whose interruption reaches this position, if any."""
        if self._verdict is not None or not self.lease.trusted():
            return self.root
        if where.cleanup is None and self.lease.cancel_reason is not None:
            return self.root
        outermost = None
        for frame in where.frame.chain():
            if frame is where.cleanup:
                break
            outermost = frame if frame.interrupted else outermost
        return outermost

    def obstacle(self, where: Position) -> Frame | None:
        """Returns the frame that prevents new calls, if any. It is thread-safe."""
        return self.interrupter(where) or next((f for f in where.frame.chain() if f.returned), None)

    def check(self, where: Position) -> None:
        """Raises CancelledError if the code at this position has to stop. It is thread-safe."""
        if obstacle := self.obstacle(where):
            self._tell(where, obstacle)

    def _tell(self, where: Position, obstacle: Frame) -> NoReturn:
        self._mark_told(where, obstacle)
        raise asyncio.CancelledError("the job was suspended, canceled or interrupted")

    def _mark_told(self, where: Position, obstacle: Frame) -> None:
        for frame in where.frame.chain():
            frame.told |= not frame.returned
            if frame is obstacle:
                break

    async def proceed(self, where: Position, to_step: bool = False) -> None:
        """Precedes whatever the journal does not have yet. Raises CancelledError to prevent it."""
        if self._verdict is None and self.lease.cancel_reason is not None and not where.cleanup:
            await asyncio.shield(self._start_canceling())
        self.check(where)
        self.carry_on(where.frame, to_step)

    # The parts that all calls share.

    def claim(self, where: Position, name: str, call_type: str) -> str:
        """Returns the path of a new call, or of a scope if that is the type."""
        if self._verdict is not None:
            self._tell(where, self.root)
        try:
            path = child_path(where.scope, name)
        except ValueError as error:
            self.abort(where, "invalid_step", str(error))
        is_scope = call_type == "scope"
        if path in where.frame.names and not (is_scope and where.frame.names[path]):
            advice = "in a loop, add the item's ID to the name, or use run.scope"
            self.abort(where, "invalid_step", f"the name {path!r} is used twice: {advice}")
        where.frame.names[path] = is_scope
        if not is_scope:
            self.journal.reach(path)
            # A deploy may add a version marker in the middle of a replay.
            known = path in self.journal.calls or call_type == "version"
            starts = not (self.journal.done(path) if call_type == "step" else known)
            self.output.note_call(where.frame, path, starts)
            if (recorded := self.journal.calls.get(path, {}).get("type", call_type)) != call_type:
                message = f"{path!r} is a {call_type}, but was recorded as a {recorded}"
                self.abort(where, "step_changed", message)
        return path

    @contextmanager
    def calling(self, where: Position, path: str) -> Iterator[None]:
        """Surrounds a call that can block, and notes if it is given up."""
        if asyncio.get_running_loop() is not self.loop:
            raise RuntimeError("a Run can be used only on the event loop of its worker")
        frame, failure = where.frame, self.journal.latest_failure
        frame.calls += 1
        self.overlapped |= frame.calls > 1
        self.tasks.activity += 1
        was_done = self.journal.done(path)
        try:
            yield
        except asyncio.CancelledError:
            if obstacle := self.obstacle(where):
                self._mark_told(where, obstacle)
            if not was_done:
                # asyncio gives no reason. Unless another call has failed, assume a timeout.
                self.give_up(where, path, not obstacle and failure == self.journal.latest_failure)
            raise
        finally:
            frame.calls -= 1
            self.tasks.activity += 1
            if frame.quiet and not frame.calls:
                frame.quiet.set()

    def give_up(self, where: Position, path: str, deadline: bool = False) -> None:
        canceled = self.lease.cancel_reason is not None and not where.cleanup
        message = "the job was canceled" if canceled else "the handler stopped waiting for it"
        interruption = {"message": message, "deadline": deadline}
        where.frame.given_up[path] = {"path": path, "interrupted": interruption}

    def carry_on(self, frame: Frame, to_step: bool = False) -> None:
        """Records the calls that a function has given up, so that no replay makes them."""
        for record in frame.given_up.values():
            record["interrupted"]["followed"] = to_step
            self.advancer.record(record)
        frame.given_up.clear()

    async def outcome(self, where: Position, path: str, annotation: Any = Any) -> Any:
        """Returns the value of a call that is done, or raises its error, when its turn has come."""
        call = self.journal.calls[path]
        data = await self.turn(where, call, [path])
        if "error" not in call:
            return self.value_of(where, path, data[path], annotation)
        if is_interruption(call) and "cancel" in call["error"]["message"]:
            await self.proceed(where)  # replays the cancellation of the job as a CancelledError
        raise self.error_of(path)

    async def turn(self, where: Position, call: Message, paths: list[str]) -> dict[str, Any]:
        """Waits until the outcome of a call is due, and returns the stored values of the paths."""
        downloads = self.transfers.fetch(paths)
        try:
            await self.ordering.turn(call, downloads.values())
        except asyncio.CancelledError:
            replayable = not self.lease.job["confirm_start"]
            if self.ordering.stalled and replayable and not self.obstacle(where):
                # A timeout has struck only because of a download, and would change the replay.
                self.transfers.retain = True
                self.restart()
            raise
        self.transfers.forget(downloads)
        large = {path: download.result() for path, download in downloads.items()}
        if self._verdict is not None or None in large.values():
            self._tell(where, self.root)
        return {path: large.get(path) or self.journal.calls[path].get("value") for path in paths}

    def value_of(self, where: Position, path: str, data: Any, annotation: Any) -> Any:
        try:
            return decode(data, annotation)
        except Exception as error:
            message = f"the recorded value of {path!r} does not fit its type, so correct the type"
            self.abort(where, "step_changed", f"{message}: {error}")

    def error_of(self, path: str) -> StepError:
        call = self.journal.calls[path]
        error_class = InterruptedStepError if is_interruption(call) else StepError
        return error_class(path, call["error"]["code"], call["error"]["message"])
