"""One run of a step's function, on the worker's event loop or in a thread."""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from .. import codes
from .._errors import (
    StepError,
    failure_of,
    final_failure,
    is_final,
    pause_fields,
    pause_in,
    timeout_error,
)
from .._jobs.details import step_details
from .._jobs.meter import Meter
from .._jobs.middleware import Operation, note_failure, observed
from .._jobs.steps import retry_policy
from .._jobs.tracebacks import traceback_of
from .._leasing.text import Writer
from .._runtime import databases
from .._runtime.io import log
from .._runtime.lazy import Lazy
from .._runtime.signals import broke_pool, raised_by_signal
from .._runtime.threads import in_thread, is_async
from .._values.arguments import bound_to, copy_bound, copy_of
from .._values.codec import Message, seconds, shape_for
from .._values.iterators import drain
from .._values.lost_changes import LostChanges
from .._values.parts import SCALARS
from .calls import Call
from .host import Host
from .values import step_result
from .workflow import Aborted, Position, Workflow, position


def logged_failure(host: Host, what: str, error: BaseException) -> Message:
    """Returns the JobFailure for the error of a workflow or step."""
    failure = failure_of(error)
    if failure.get("snooze"):
        return failure
    # The traceback of a recorded failure was logged when it occurred.
    trace = None if isinstance(error, StepError) else error
    message = f"{what} failed: {failure['code']}: {failure['message']}"
    with suppress(Exception):  # formatting the traceback runs the error's own code
        log.warning("job %s: %s", host.lease.job_id, message, exc_info=trace)
    if host.recording.tracebacks and (text := traceback_of(error)):
        failure["traceback"] = text
    return failure


class Execution:
    """It exists from the backoff before the run, and also supervises a SQL step's transaction."""

    writer = Lazy(lambda _: Writer())

    def __init__(
        self,
        host: Host,
        workflow: Workflow,
        call: Call,
        meter: Meter,
        watched: dict[Execution, None],
    ) -> None:
        assert call.body
        self.call = call
        self.meter = meter
        self.path = meter.path
        self.job_id = host.lease.job_id
        self.runs_once = call.runs_once
        self.retries: int = host.journal.calls.get(self.path, {}).get("retries", 0)
        self.in_backoff = self.retries > 0
        self.task: asyncio.Task[None] | None = None
        self.interrupted = False
        self.interrupted_at = 0.0
        self.returned = False
        self.record: Message | None = None
        """That of its outcome, without the settlement."""
        self.pause: Message | None = None
        self.commit: asyncio.Future[None] | None = None
        """A SQL step waits for this before it commits."""
        self._host = host
        self._workflow = workflow
        self._watched = watched
        self._body = body = call.body
        self._timeout = body.options.get("timeout")
        self._row = body.backend and host.row(self.path, body.backend, self._timeout)
        if self._row:
            args = body.args + bound_to(body.function)
            self._row.arguments = call.digest
            self._row.accepts_digest = partial(workflow.accept_digest, args)
        self._looked = False
        self._cancelable = False
        self._canceled = False
        self._timed_out = False

    def launch(self) -> asyncio.Task[None]:
        context = self._workflow.in_attempt(self.call.context)
        context.run(position.set, Position(self._workflow, self.path, step=self))
        self.task = asyncio.Task(self._run(), context=context)
        return self.task

    def interrupt(self) -> None:
        """Cancels the function. A thread has to notice that by itself."""
        if self.interrupted or self.returned:
            return
        self.interrupted = True
        self.interrupted_at = self._host.loop.time()
        if self.task in self._host.functions:
            self._watched[self] = None
        if self._cancelable and self.task:
            self._canceled = self.task.cancel()
        if self.commit:
            self.commit.cancel()

    def _time_out(self) -> None:
        self._timed_out = not self.interrupted
        self.interrupt()
        self._host.news.set()

    async def _run(self) -> None:
        host = self._host
        await host.lease.report("step_began", name=self.path)
        began = host.loop.time()
        with (
            observed(host.middleware, host.lease.job, "step", self.path) as operation,
            suppress(Aborted),
        ):
            if fields := await self._outcome():
                took_ms = max(1, int((host.loop.time() - began) * 1000))
                self.record = self._record_of(fields) | {"took_ms": took_ms}
            self._note(operation)
        await host.lease.report("step_returned", name=self.path)

    def _record_of(self, fields: Message) -> Message:
        details = step_details(self._host.recording, self._body.options, self._body.args)
        digest = self.call.digests(self._host.kind.handler.version)
        cleanup = {"cleanup": True} if self.call.in_cleanup else {}
        return {"path": self.path, "digest": digest, **cleanup, **details, **fields}

    def _note(self, operation: Operation) -> None:
        if self.record and "failure" in self.record:
            note_failure(operation, self.record["failure"]["failure"])
        elif self.record:
            operation.outcome = "completed"
        elif self._host.halted:
            operation.outcome = "lost" if self._host.lease.lost else "released"

    async def _outcome(self) -> Message | None:
        """Returns the fields of the record, or None if the run was cut off."""
        try:
            value = await self._call_in_time()
        except Aborted:
            raise
        except BaseException as error:  # even SystemExit must fail only this step
            if isinstance(error, GeneratorExit) or raised_by_signal(error):
                raise
            return await self._after_error(error)
        self._check_transactions()
        try:
            return value if self._row else self._encode(value)
        except Exception as error:
            self.abort(codes.OUTPUT_REFUSED, f"cannot store the result of {self.path!r}: {error}")

    def _encode(self, value: object) -> Message:
        return step_result(self._workflow, self.call, value)

    async def _call_in_time(self) -> Any:
        unshared: list[object] = []
        function = copy_bound(self._body.function, unshared)
        args = copy_of(self._body.args, unshared)
        # An agent's tool has no digest. Its arguments come from the model, so they hold no client.
        changes = LostChanges(function, unshared) if unshared and self._body.has_digest else None
        if self.call.type == "question":
            args = (self._host.journal.calls[self.call.path]["number"],)

        def checked(result: object) -> object:
            if changes and (problem := changes.problem(result)):
                self._workflow.refuse(codes.VALUE_CHANGED, problem)
            return result

        if self._row:

            def encode(result: object) -> Message:
                return self._encode(checked(result))  # before the commit

            function = self._row.wrap(function, shape_for(self.call.returns), encode, lambda: self)
        timer = None
        if self._timeout is not None:
            timer = self._host.loop.call_later(seconds(self._timeout), self._time_out)
        try:
            result = await self._call(function, args)
            return result if self._row else checked(result)
        finally:
            self.returned = True
            if timer:
                timer.cancel()

    async def _call(self, function: Callable[..., object], args: tuple[object, ...]) -> object:
        self.check_awaited()
        self.meter.started = True
        databases.watch()
        if is_async(function):
            value = function(*args)
        else:
            reuse = self._host.reuse_threads
            value = await in_thread(lambda: self._drain(function(*args)), reuse=reuse)
        if not inspect.isawaitable(value):
            return value  # a thread that could not be interrupted has had its effect
        if self.interrupted and inspect.iscoroutine(value):
            value.close()
        self.check_awaited()
        self._cancelable = True
        value = self._drain(await value)
        if self._canceled:  # a function that has swallowed that may have done half of its work
            raise asyncio.CancelledError
        return value

    def _drain(self, value: object) -> object:
        """Consumes the iterators in a result."""
        if type(value) in SCALARS or self._row or self.call.type == "question":
            return value
        lazy = inspect.isgeneratorfunction(self._body.function)
        check = self.check_awaited if lazy else lambda: None
        return drain(value, shape_for(self.call.returns), check)

    async def _after_error(self, error: BaseException) -> Message | None:
        host = self._host
        if broke_pool(error):  # a shutdown must not cost the step an attempt
            host.stop()
        if host.halted or (self.interrupted and not self._timed_out):
            return None
        if self._row and self.may_commit and (fields := await self._row.look(self)):
            log.warning("job %s: step %r has committed despite: %r", self.job_id, self.path, error)
            return fields
        if self._timed_out and (self._canceled or not is_final(error)):
            error = timeout_error(self._timeout or 0, self.runs_once)
        failure = logged_failure(host, f"step {self.path!r}", error)
        if self.runs_once:
            failure = final_failure(failure)
        self._note_pause(error)
        policy = retry_policy({"jitter": True, **self._body.options})
        return {"failure": {"failure": failure, "retries": self.retries, **policy}}

    def _note_pause(self, error: BaseException) -> None:
        pause = pause_in(error)
        if pause is None:
            return
        self.meter.waive_estimate()
        if pause.key in self.meter.needs.limit_keys:
            self.pause = pause_fields(pause)
        else:
            message = f"step {self.path!r} cannot pause {pause.key!r}: add it to its limit_keys"
            self._workflow.warn(codes.PAUSE_DENIED, message)

    def _check_transactions(self) -> None:
        """A suspension would roll back the writes of a step that is recorded as done."""
        for each in databases.of_step.pop(self, ()):
            ends_itself = each.step == self.path and each.in_block()
            if each.is_open() and each.has_writes() and not ends_itself:
                problem = f"step {self.path!r} returned with uncommitted writes in {each.name}"
                message = f"{problem}: begin and commit each transaction inside one step"
                self._workflow.refuse(codes.OPEN_TRANSACTION, message)

    # SQL steps.

    async def recover(self) -> Message | None:
        """Returns the record of a result that an earlier attempt has committed."""
        if not self._row or self._looked or self.task:
            return None
        self._looked = True
        fields = await self._row.look(self)
        return self._record_of(fields) if fields else None

    @property
    def may_commit(self) -> bool:
        return self.commit is not None and self.commit.done() and not self.commit.cancelled()

    async def ask_to_commit(self) -> None:
        """Returns once no input can give up the step before its outcome is delivered."""
        self.check_awaited()
        self.commit = self._host.loop.create_future()
        self._watched[self] = None
        self._host.news.set()
        await self.commit

    def before_commit(self) -> None:
        if bridge := self._body.backend and self._body.backend.bridge:
            bridge.wait(self.ask_to_commit())
        else:
            asyncio.run_coroutine_threadsafe(self.ask_to_commit(), self._host.loop).result()

    def before_repeat(self) -> None:
        self.commit = None  # the next transaction may need the locks of a step that is asking
        self._host.notify()
        self.check_awaited()

    def check_awaited(self) -> None:
        if self.interrupted or self._host.halted:
            raise asyncio.CancelledError("the step was given up or interrupted")

    def check_attempt(self) -> None:
        if self._host.halted:
            raise Aborted

    def abort(self, code: str, message: str) -> NoReturn:
        self._workflow.abort(code, message)

    def start(self, coroutine: Any) -> asyncio.Task[Any]:
        return asyncio.Task(coroutine, context=self._workflow.in_attempt(self.call.context))
