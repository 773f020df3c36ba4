"""What a handler gets to make durable calls with."""

import io
import threading
from abc import ABCMeta
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, Generic, NoReturn, TypeVar, TypeVarTuple, Unpack, overload
from warnings import deprecated

from .. import codes
from .._errors import PermanentError, SignalTimeoutError, StepError
from .._jobs.amounts import split_usage, valid_flag
from .._jobs.meter import Meter
from .._jobs.options import (
    In,
    JobDefinition,
    JobOptions,
    Out,
    StepOptions,
    check_input,
    definition_of,
    job_spec,
)
from .._jobs.prompts import Prompt
from .._leasing.text import Stream
from .._runtime.blocks import contextmanager
from .._sql.backend import Backend
from .._values.codec import Duration, encode, milliseconds
from . import dropped, steps, waits
from .attempt import Attempt
from .calls import claim
from .frames import Frame, Position, at
from .map import map_items
from .waits import Future

T = TypeVar("T")
R = TypeVar("R")
Args = TypeVarTuple("Args")
NextInput = TypeVar("NextInput", contravariant=True, default=Any)

VERSION_DEPRECATION: Final = "pass version= to @app.job, and branch on run.handler_version"


class BaseRun(Generic[NextInput]):
    """The part of `Run` and `SyncRun` that never blocks. Any thread may use it."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._root = Position(attempt.root)
        self._loop_thread = threading.get_ident()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of job {self.job_id!r}>"

    @property
    def _where(self) -> Position:
        return waits.locate(self._attempt, self._root)

    def _on_loop_thread(self) -> bool:
        return threading.get_ident() == self._loop_thread

    @property
    def job_id(self) -> str:
        return self._attempt.lease.job_id

    @property
    def kind(self) -> str:
        return str(self._attempt.lease.job["kind"])

    @property
    def attempt(self) -> int:
        """How often the job has been dispatched, including this time and after suspensions."""
        return int(self._attempt.lease.job["attempt"])

    @property
    def replaying(self) -> bool:
        """Whether the handler is repeating code that an earlier run has passed.

        That run recorded a call which this one has yet to reach, and this one has neither started
        anything new nor received a cancellation. It is false inside the function of a step.

        Use it to skip a metric, and never to choose a call. It is also true where a deploy has
        removed a recorded call, so log with `quiet_in_replay`, which notices that.
        """
        return self._attempt.output.replays(self._where.frame)

    @property
    def handler_version(self) -> int:
        """The version of the handler that started the job, or 0 if that declared none.

        Every replay gets the same number, so a deploy can branch on it to add or remove calls.
        """
        return int(self._attempt.lease.job.get("handler_version", 0))

    @property
    def labels(self) -> Mapping[str, str]:
        return self._attempt.lease.job.get("labels") or {}

    @property
    def fencing_token(self) -> int:
        """Grows with every lease of the job, so that other stores can reject a stale worker."""
        return int(self._attempt.lease.message["fencing_token"])

    @property
    def idempotency_key(self) -> str:
        """A UUID for the current step, which is the same in every attempt and on every worker.

        Read it in the step's function, and pass it on: a task belongs to the step that started it.
        Reading it after that step has returned fails the job with "invalid_step".
        """
        attempt, frame = self._attempt, self._where.frame
        if not frame.path:
            raise RuntimeError("only the function of a step has an idempotency key")
        if frame.finished and attempt.journal.done(frame.path):
            self._report_stale_key(frame)
        return attempt.idempotency_key(frame.path)

    def _report_stale_key(self, frame: Frame) -> None:
        """A task that outlives its step may be serving another, whose request would be dropped."""
        attempt = self._attempt
        problem = f"the idempotency key of step {frame.path!r} was read after the step had finished"
        message = f"{problem}: read it in the function of each step, and pass it on"
        # An interrupted function had no chance to wait for its tasks and threads, and neither had
        # one that has failed: `gather` raises the first error while the other tasks keep running.
        if attempt.lenient or frame.interrupted or not frame.succeeded:
            attempt.warn(codes.STALE_KEY, message, frame.path)
            return
        attempt.fail(codes.INVALID_STEP, message)  # the caller's error may never reach the handler
        raise PermanentError(codes.INVALID_STEP, message)

    @property
    def cancel_reason(self) -> str | None:
        """None unless the job has been canceled. The reason may be empty."""
        return self._attempt.cancel_reason

    def raise_if_interrupted(self) -> None:
        """Raises asyncio.CancelledError if the current step or handler has to stop.

        A thread cannot be interrupted, so sync code that runs for long should call this regularly.
        """
        self._attempt.check_interrupted(self._where)

    def progress(self, value: object) -> None:
        """Reports progress in the background. `get` and the console show the latest value."""
        attempt, where = self._attempt, self._where
        try:
            data = encode(value)
        except ValueError as error:
            attempt.abort(where, codes.OUTPUT_REFUSED, f"cannot store the progress: {error}")

        def record() -> None:
            # A strict replay has reported this before, unless it is about to diverge.
            repeated = not where.frame.caller and attempt.replay.holder(where)
            if not self._root.frame.finished and not repeated:
                attempt.progress_reports += 1
                number = attempt.progress_reports
                attempt.advancer.record({"progress": data, "progress_number": number})

        if self._on_loop_thread():
            record()
        else:
            attempt.loop.call_soon_threadsafe(record)

    def report_usage(self, /, **units: float | Decimal | None) -> None:
        """Adds to what the current run of a step has used, such as `tokens=1200`.

        The sum for a unit replaces the step's estimate, and is charged even if the run fails. A
        fraction is rounded up with a warning, and None is skipped. After counting the valid units,
        it raises PermanentError for any other, because a retry would repeat a paid call.
        """
        meter = self._where.frame.meter
        if meter is None:
            advice = "call it there, and give a thread of your own a contextvars.copy_context()"
            message = f"only the function of a step can report usage: {advice}"
            raise PermanentError(codes.INVALID_STEP, message)
        usage, faults = split_usage(units, self._attempt.warn)
        self._count_usage(meter, usage)
        if faults:
            raise PermanentError(codes.INVALID_STEP, "; ".join(faults))

    def _count_usage(self, meter: Meter, usage: Mapping[str, int]) -> None:
        attempt, path = self._attempt, meter.path
        if meter.report(usage) and not attempt.lease.released:
            return
        problem = "it was reported after the step had ended, or its job was suspended"
        attempt.warn(codes.USAGE_DROPPED, f"the usage of {path!r} is not counted: {problem}", path)

    def stream(self, name: str) -> io.TextIOBase:
        """Returns a text file that writes to an output stream of the job, for `follow` to read.

        The text of a step replaces that of its earlier runs, and a replay writes nothing twice.
        Text is sent in the background. Like a pipe, `write` blocks only if 1 MiB is still unsent.
        """
        attempt, opened = self._attempt, self._where

        def frame() -> Frame:
            # A thread without a context writes as the step that has opened the stream, if it can.
            return waits.locate(attempt, self._root if opened.frame.finished else opened).frame

        return Stream(name, lambda text: attempt.output.write(frame(), name, text))

    def continue_as_new(self, input: NextInput) -> NoReturn:
        """Ends the handler, and starts the job over with this input and an empty journal.

        The job keeps its ID, options, keys, budget, streams and unread signals, and callers keep
        waiting for its result. It raises an exception that `except Exception` does not catch, and
        that has to leave the handler. Annotate the run as `Run[Input]` to have `input` checked.

        The job fails with "invalid_step" if the handler returns a result instead, if the call is
        inside a step or an item of a map, or if another call or an attached child is open. A
        canceled job gets asyncio.CancelledError instead.
        """
        dropped.note_call(self._attempt, self._where, "continue_as_new")
        self._attempt.continuation.request(self._where, input)

    @contextmanager
    def scope(self, name: str) -> Iterator[None]:
        """Prefixes the names of the calls in the block, as each iteration of a loop needs."""
        where = self._where
        with at(where._replace(scope=claim(self._attempt, where, name, "scope")[1])):
            yield

    @contextmanager
    def cleanup(self) -> Iterator[None]:
        """Lets the calls in the block proceed although the job is canceled."""
        where = self._where
        with (
            self._attempt.cancellation.cleanup(where.frame),
            at(where._replace(cleanup=where.frame)),
        ):
            yield


class Run(BaseRun[NextInput], metaclass=ABCMeta):
    """One run of an async handler or a workflow.

    The handler is replayed from the top after a wait, an error or a crash, and each call that has
    a recorded outcome returns it. A call is identified by its name, which must be unique in its
    scope. Calls raise asyncio.CancelledError when the job is suspended or canceled, or the worker
    has to give it up.
    """

    def now(self) -> datetime:
        """Returns the cluster's time of the workflow's latest input, which every replay gets."""
        raise RuntimeError("only a workflow has run.now: in a job, read the clock in a step")

    @overload
    async def step(
        self,
        name: str,
        function: Callable[[Unpack[Args]], Awaitable[T]],
        /,
        *args: *Args,
        **options: Unpack[StepOptions],
    ) -> T: ...
    @overload
    async def step(
        self,
        name: str,
        function: Callable[[Unpack[Args]], T],
        /,
        *args: *Args,
        **options: Unpack[StepOptions],
    ) -> T: ...
    async def step(  # type: ignore[misc]  # mypy cannot match variadic overloads to this
        self, name: str, function: Callable[..., Any], /, *args: Any, **options: Unpack[StepOptions]
    ) -> Any:
        """Calls `function(*args)` at least once, with retries, and records its outcome.

        A sync function runs in a thread. The result is decoded from its stored JSON into the
        function's return annotation, even in the first run. Raises StepError if the function has
        raised PermanentError or has no attempts left, or if the job's budget is exhausted.
        """
        return await steps.step(self._attempt, self._where, name, function, args, options)

    async def _sql_step(
        self,
        name: str,
        backend: Backend,
        function: Callable[..., Any],
        args: tuple[object, ...],
        options: StepOptions,
    ) -> Any:
        where = self._where
        return await steps.step(self._attempt, where, name, function, args, options, None, backend)

    async def sleep(self, name: str, duration: Duration) -> None:
        """Waits until `duration` after the first time that this call was made."""
        await self.timer(name, duration)

    async def wait_for(self, name: str, returns: type[T], *, timeout: Duration | None = None) -> T:
        """Returns the oldest unconsumed signal of this name that decodes into `returns`.

        Raises TimeoutError after `timeout`. Unless that is caught, the job fails without a retry.
        """
        signal = self.signal(name, returns)
        if timeout is not None:
            timer = self.timer(f"{name} timeout", timeout)
            if await waits.first_ready(self._attempt, self._where, (signal, timer)) is timer:
                raise SignalTimeoutError(
                    codes.SIGNAL_TIMEOUT, f"no signal {name!r} arrived in time"
                )
        return await signal

    async def ask(
        self,
        name: str,
        returns: type[T],
        send: Callable[[int], object] = lambda number: None,
        *,
        timeout: Duration,
        title: str = "",
        payload: object = None,
        schema: Mapping[str, Any] | None = None,
        validate: bool = False,
        approvers: Sequence[str] | None = None,
    ) -> T:
        """Asks a question, and returns its answer.

        The console and `questions` list it with its `title` and `payload`. Every replay must pass
        the same payload, or the attempt fails with "step_changed". `send` runs as a step, and
        passes the question's number to whoever will call `answer`. Raises StepError with the code
        "no_answer" after `timeout`.

        The console draws a form from `schema`, which defaults to the JSON Schema of `returns`.
        With `validate`, the cluster rejects an answer that does not match it. With `approvers`,
        such as ["group/corp/finance"], only they may answer. That needs TLS.
        """
        attempt, where = self._attempt, self._where
        prompt = Prompt(title, payload, schema, valid_flag("validate", validate), approvers)
        answer: T = await steps.ask(attempt, where, name, returns, send, timeout, prompt)
        return answer

    async def map(
        self, name: str, items: Iterable[T], function: Callable[[T], Awaitable[R]], *, limit: int
    ) -> list[R]:
        """Awaits `function(item)` for each item, `limit` at a time, and returns their results.

        Item i runs in the scope NAME/i, so the items must be the same in every replay. All of them
        run even if one fails. The error of the lowest index is then raised, but a `StepError` only
        if no item has another error, and a permanent error only if none has one that is retried.
        """
        return await map_items(self._attempt, self._where, name, list(items), function, limit)

    async def should_continue_as_new(self, name: str) -> bool:
        """Reports whether the journal has 1,000 finished calls, or 2 MiB of their values.

        It is a step with this name, so that a replay gets the same answer.
        """
        attempt, continuation = self._attempt, self._attempt.continuation
        recorded = attempt.journal.has(self._where.scope, name)
        if not (recorded or attempt.strict or continuation.caught_up()):
            return False  # a deploy has added the call to turns that are over

        async def is_due() -> bool:
            return continuation.is_due()

        return await self.step(name, is_due, returns=bool)

    @deprecated(VERSION_DEPRECATION, category=None)
    async def version(self, name: str, latest: int) -> int:
        """Returns `latest` for a job that has not been past this point before, and otherwise 0.

        Deprecated: it returns 0 for some new jobs that have concurrent calls. Pass `version` to
        `@app.job`, and branch on `handler_version`.
        """
        return await steps.version(self._attempt, self._where, name, latest)

    def timer(self, name: str, duration: Duration) -> Future[None]:
        """Starts a timer."""
        start = {"timer_ms": milliseconds(duration)}
        return Future(self._attempt, self._where, name, "timer", Any, start)

    def signal(self, name: str, returns: type[T]) -> Future[T]:
        """Starts a wait for the signal of this name, to which scopes do not apply."""
        return Future(self._attempt, self._where, name, "signal", returns, {"signal": name})

    def spawn(
        self,
        name: str,
        job: JobDefinition[In, Out] | str,
        input: In,
        *,
        detached: bool = False,
        compensating: bool = False,
        **options: Unpack[JobOptions],
    ) -> Future[Out]:
        """Starts a child job. Unless it is detached, it is canceled when this job finishes.

        A `compensating` child undoes other work, so the cancellation of this job does not reach it.
        """
        attempt, where, definition = self._attempt, self._where, definition_of(job)
        stored = attempt.journal.has(where.scope, name)
        spec = job_spec(definition, input, options, stored=stored)
        if not stored:
            check_input(definition, input, spec, attempt.warn)
            attempt.continuation.check_child(where, spec)
        spawn = {
            "job": spec,
            "detached": detached,
            "cleanup": compensating or (bool(where.cleanup) and attempt.cancel_requested),
            "compensating": compensating,
        }
        start = {"spawn": spawn, "after": attempt.journal.latest_failure}
        return Future(attempt, where, name, "child", definition.result_type, start)

    async def child_id(self, child: Future[Any]) -> str:
        """Returns the job ID of a child."""
        return await waits.child_id(self._attempt, self._where, child)

    async def select(self, *futures: Future[Any]) -> Future[Any]:
        """Returns the future that was ready first. The others stay pending."""
        return await waits.select(self._attempt, self._where, futures)

    async def all(self, futures: Iterable[Future[T]]) -> list[T]:
        """Returns the values of all futures, or raises the first StepError as soon as there is one.

        Unlike awaiting children one by one, it wakes the job only once.
        """
        return await waits.join(self._attempt, self._where, list(futures), settle=False)

    async def settle(self, futures: Iterable[Future[T]]) -> list[T | StepError]:
        """Waits for all futures, and returns the value or error of each."""
        return await waits.join(self._attempt, self._where, list(futures), settle=True)


WatchedRun: type[Run] = dropped.watching(Run)
