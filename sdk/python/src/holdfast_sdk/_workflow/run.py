"""What a workflow gets as its run. The class `Run` documents the methods, and has their types."""

import asyncio
import functools
import itertools
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import copy_context
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, NoReturn, Unpack

from .. import codes
from .._errors import PermanentError, SignalTimeoutError
from .._jobs.amounts import split_usage, valid_flag
from .._jobs.meter import needs_of
from .._jobs.middleware import Operation, surround
from .._jobs.options import (
    JobDefinition,
    JobOptions,
    StepOptions,
    backoff_message,
    check_input,
    definition_of,
    job_spec,
)
from .._jobs.prompts import Prompt, difference, encode_payload, prompt_message, schema_message
from .._jobs.steps import result_type
from .._leasing.text import Stream, Writer
from .._runtime.blocks import contextmanager
from .._runtime.lazy import Lazy
from .._sql.backend import Backend
from .._values.arguments import bound_to, copy_bound, copy_of, digest_of, predates_frozendicts
from .._values.codec import Duration, Message, adapter_for, dumps, encode, milliseconds, seconds
from . import groups, values
from .calls import Body, Call, split_digests
from .groups import WorkflowFuture
from .host import Host
from .loop import outside, running
from .tasks import Cleanup, Origin, Task
from .workflow import ContinueAsNew, RunningStep, Workflow, position

_LONG_CALLS = 1000
_LONG_BYTES = 2 << 20


def _with_checked_options(body: Body) -> Body:
    """Rejects the options that would otherwise fail only after the step has begun."""
    options = body.options
    needs = needs_of(options)
    if backoff := options.get("backoff"):
        backoff_message(backoff)
    seconds(options.get("timeout") or 0)
    if options.get("attempts") == math.inf:
        options = {**options, "attempts": 0}
    return body._replace(options=options, needs=needs)


class _Eager(functools.partial[Any]):
    """An async method that copies its arguments at once, as they may change before it is awaited.

    Unlike a `def`, a partial still counts as async, so that libraries such as tenacity await it.
    """

    __slots__ = ("workflow",)
    workflow: Workflow

    def __call__(self, /, *args: object, **options: object) -> Any:
        coroutine = self.func(*map(copy_bound, args[:2]), *copy_of(args[2:]), **options)
        self.workflow.expect_await(args[0] if args else options["name"], coroutine)
        return coroutine


class _EagerMethod:
    """Binds on each access, because a bound method in the instance would be a reference cycle."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function

    def __get__(self, run: WorkflowRun | None, owner: type) -> Callable[..., Any]:
        if run is None:
            return self._function
        method = _Eager(self._function.__get__(run))
        method.workflow = run._workflow
        return method


class WorkflowRun:
    _writer = Lazy(lambda _: Writer())

    def __init__(self, host: Host, workflow: Workflow) -> None:
        self._workflow = workflow
        self._sizes: dict[str, int] = {}
        self._attach(host)

    def _attach(self, host: Host) -> None:
        """A workflow that is kept in memory has the same run in several attempts."""
        job = host.lease.job
        self.job_id = host.lease.job_id
        self.kind: str = job["kind"]
        self.attempt: int = job["attempt"]
        self.handler_version: int = job["handler_version"]
        self.labels: Mapping[str, str] = job.get("labels") or {}
        self.fencing_token: int = host.lease.message["fencing_token"]
        self._host = host
        vars(self).pop("_writer", None)

    def __repr__(self) -> str:
        return f"<Run of workflow {self.job_id!r}>"

    @property
    def _step(self) -> RunningStep | None:
        where = position.get()
        return where.step if where and where.workflow is self._workflow else None

    @property
    def replaying(self) -> bool:
        return self._workflow.replaying and self._step is None

    @property
    def cancel_reason(self) -> str | None:
        return self._workflow.cancel_reason

    def now(self) -> datetime:
        return datetime.fromtimestamp(self._workflow.loop.now, UTC)

    # What a step's function can use too.

    @property
    def idempotency_key(self) -> str:
        step = self._step
        if step is None:
            raise RuntimeError("only the function of a step has an idempotency key")
        journal = self._host.journal
        if journal.done(step.path) and not journal.failed(step.path):
            problem = f"the idempotency key of step {step.path!r} was read after its end"
            advice = "read it in the function of each step, and pass it on"
            self._workflow.abort(codes.INVALID_STEP, f"{problem}: {advice}")
        return self._host.idempotency_key(step.path)

    def raise_if_interrupted(self) -> None:
        if (step := self._step) and (step.interrupted or self._host.halted):
            raise asyncio.CancelledError("the step was given up or interrupted")

    def progress(self, value: object) -> None:
        try:
            data = encode(value, stored=self.replaying)
        except ValueError as error:
            self._workflow.abort(codes.OUTPUT_REFUSED, f"cannot store the progress: {error}")
        if not self.replaying:
            self._host.progress = {"progress": data}
            self._host.notify()

    def report_usage(self, /, **units: float | Decimal | None) -> None:
        step = self._step
        if step is None:
            raise PermanentError(codes.INVALID_STEP, "only the function of a step can report usage")
        usage, faults = split_usage(units, self._workflow.warn)
        if not step.meter.report(usage):
            message = f"the usage of {step.path!r} is not counted: the step had already ended"
            self._workflow.warn(codes.USAGE_DROPPED, message)
        if faults:
            raise PermanentError(codes.INVALID_STEP, "; ".join(faults))

    def stream(self, name: str) -> Stream:
        opener = self._step  # a thread without a context writes as this step
        return Stream(name, lambda text: self._write(name, text, self._step or opener))

    def _write(self, stream: str, text: str, step: RunningStep | None, wait: bool = True) -> None:
        if step and not running():
            if not step.returned:
                self._host.write_text(step.writer, stream, step.path, text, wait)
        elif not self._workflow.replaying:
            source = f"work.turn/{self._workflow.loop.turn}"
            self._host.write_text(self._writer, stream, source, text, wait=False)

    # Blocks.

    @contextmanager
    def scope(self, name: str) -> Iterator[None]:
        where = self._workflow.locate(name)
        token = position.set(where._replace(scope=self._workflow.claim(where, name, is_scope=True)))
        yield
        with suppress(ValueError):  # an abandoned async generator is closed in another context
            position.reset(token)

    def cleanup(self) -> AbstractContextManager[None]:
        if running() and isinstance(task := asyncio.current_task(), Task):
            return Cleanup(task, self._workflow.warn_of_cleanup)
        return nullcontext()

    # Steps and questions.

    @_EagerMethod
    async def step(
        self, name: str, function: Callable[..., Any], /, *args: Any, **options: Unpack[StepOptions]
    ) -> Any:
        return await self._call_step(name, Body(function, args, options))

    @_EagerMethod
    async def _sql_step(
        self,
        name: str,
        backend: Backend,
        function: Callable[..., Any],
        args: tuple[object, ...],
        options: StepOptions,
    ) -> Any:
        return await self._call_step(name, Body(function, args, options, backend=backend))

    async def _call_step(self, name: str, body: Body) -> Any:
        function, args, options = body.function, body.args, body.options
        sync_only = body.backend is not None and not body.backend.bridge
        returns = result_type(name, function, options, sync_only)
        body = _with_checked_options(body) if options else body
        call = self._workflow.make("step", name, returns)
        if body.has_digest:
            args += bound_to(function)
            call.digest = digest_of(args)
            self._reconcile_digest(call, args)
        call.body = body.without_args() if self._host.journal.done(call.path) else body
        await self._workflow.wait_once(call)
        return values.value_of(self._workflow, call)

    def _reconcile_digest(self, call: Call, args: tuple[object, ...]) -> None:
        """The arguments are gone by the time that a replay compares their digest."""
        host, entry = self._host, self._host.journal.calls.get(call.path, {})
        version, _, digest = split_digests(entry)
        if not digest or digest == call.digest:
            return
        call.accepts_digest = predates_frozendicts(args, digest)
        # A repair may turn False into a default of True, which looks just like a new field.
        if call.accepts_digest or entry["sequence"] < self._workflow.continue_sequence:
            return
        # Where a mismatch only warns, every replay would repeat a search that has found nothing.
        if host.lease.job["strict"] and version == str(host.kind.handler.version):
            call.accepts_digest = self._workflow.accept_digest(args, digest)

    async def _outcome(self, call: Call) -> Any:
        await self._workflow.wait_once(call)
        return values.value_of(self._workflow, call)

    @_EagerMethod
    async def ask(
        self,
        name: str,
        returns: Any,
        send: Callable[[int], object] = lambda number: None,
        *,
        timeout: Duration,
        title: str = "",
        payload: object = None,
        schema: Mapping[str, Any] | None = None,
        validate: bool = False,
        approvers: Sequence[str] | None = None,
    ) -> Any:
        adapter_for(returns)
        within_ms = milliseconds(timeout)
        prompt = Prompt(title, payload, schema, valid_flag("validate", validate), approvers)
        call = self._workflow.make("question", name, returns)
        call.body = Body(send, (), {})
        call.within_ms = within_ms
        self._open_question(call, prompt)
        return await self._outcome(call)

    def _open_question(self, call: Call, prompt: Prompt) -> None:
        workflow, journal = self._workflow, self._host.journal
        try:
            payload = encode_payload(prompt.payload, stored=call.path in journal.calls)
            if not journal.done(call.path):
                call.schema = schema_message(prompt, call.returns)
                message = prompt_message(prompt, payload, call.returns)
                workflow.record_start(call, {"question": True, "prompt": message})
        except (TypeError, ValueError) as error:
            workflow.abort(codes.INVALID_STEP, f"question {call.path!r}: {error}")
        recorded = journal.calls.get(call.path, {}).get("payload")
        if payload is None or recorded is None:
            return
        if field := difference("payload", prompt.payload, payload, recorded):
            problem = f"question {call.path!r} was asked with another {field}"
            advice = (
                "deploy the code that asked it, and keep the payload the same in every replay."
                " After a repair, ask again with `job cancel --force` and"
                f" `job continue --from {call.shell_name}`,"
                " which also repeats later steps, with new idempotency keys"
            )
            workflow.abort(codes.STEP_CHANGED, f"{problem}: {advice}")

    # Timers, signals and children.

    @_EagerMethod
    async def sleep(self, name: str, duration: Duration) -> None:
        await self._outcome(self.timer(name, duration)._call)

    @_EagerMethod
    async def wait_for(self, name: str, returns: Any, *, timeout: Duration | None = None) -> Any:
        try:
            async with asyncio.timeout(None if timeout is None else milliseconds(timeout) / 1000):
                return await self._outcome(self.signal(name, returns)._call)
        except TimeoutError as error:
            message = f"no signal {name!r} arrived in time"
            raise SignalTimeoutError(codes.SIGNAL_TIMEOUT, message) from error

    def timer(self, name: str, duration: Duration) -> WorkflowFuture:
        timer_ms = milliseconds(duration)
        timer = self._future("timer", name, Any, {"timer_ms": timer_ms})
        timer._call.due_at = timer._call.made_at + timer_ms / 1000
        return timer

    def signal(self, name: str, returns: Any) -> WorkflowFuture:
        return self._future("signal", name, returns, {"signal": name})

    def _future(self, type: str, name: str, returns: Any, start: Message) -> WorkflowFuture:
        adapter_for(returns)
        call = self._workflow.make(type, name, returns)
        self._workflow.record_start(call, start)
        return WorkflowFuture(self._workflow, call)

    def spawn(
        self,
        name: str,
        job: JobDefinition[Any, Any] | str,
        input: object,
        *,
        detached: bool = False,
        compensating: bool = False,
        **options: Unpack[JobOptions],
    ) -> WorkflowFuture:
        workflow, journal, definition = self._workflow, self._host.journal, definition_of(job)
        stored = journal.has(workflow.locate(name).scope, name)
        spec = job_spec(definition, input, options, stored=stored)
        if not stored:
            check_input(definition, input, spec, workflow.warn)
            if self._host.middleware and not self.replaying:
                workflow.in_attempt(copy_context()).run(self._observe_spawn, spec)
        adapter_for(definition.result_type)
        call = workflow.make("child", name, definition.result_type)
        call.in_cleanup |= compensating or self.cancel_reason is not None
        spawn = {"job": spec, "detached": detached, "compensating": compensating}
        spawn["cleanup"] = call.in_cleanup
        call.digest = digest_of((input,))
        digests = call.digests(self._host.kind.handler.version)
        workflow.record_start(call, {"spawn": spawn, "digest": digests})
        self._reconcile_digest(call, (input,))
        call.attached = not detached
        if call.attached:
            workflow.unawaited[call] = Origin.of(asyncio.current_task())
        recorded = journal.calls.get(call.path, {}).get("child_kind", definition.kind)
        if recorded != definition.kind:
            message = f"{name!r} spawns a {definition.kind!r}, but was recorded with {recorded!r}"
            workflow.abort(codes.STEP_CHANGED, message)
        return WorkflowFuture(workflow, call)

    def _observe_spawn(self, spec: Message) -> None:
        labels = {**self.labels, **spec.get("labels", {})}
        operation = Operation("submit", spec["kind"], "", labels, outcome="completed")
        with outside(), surround(self._host.middleware, operation):
            spec["labels"] = operation.labels

    async def child_id(self, child: WorkflowFuture) -> Any:
        """Is a step, because only an input can wake the caller when the spawn is stored."""
        workflow, path = self._workflow, child._call.path
        if child._call.type != "child":
            raise ValueError(f"{child!r} is not a child")

        async def read_id() -> object:
            return self._host.journal.calls[path]["child_id"]

        names = (f"work.id {number}" for number in itertools.count(1))
        name = next(name for name in names if f"{path}/{name}" not in workflow.calls)
        call = workflow.make("step", name, str, workflow.locate(name)._replace(scope=path))
        call.body = Body(read_id, (), {})
        return await self._outcome(call)

    async def select(self, *futures: WorkflowFuture) -> WorkflowFuture:
        return await groups.select(self._workflow, futures)

    async def all(self, futures: Iterable[WorkflowFuture]) -> list[Any]:
        return await groups.join(self._workflow, futures, settle=False)

    async def settle(self, futures: Iterable[WorkflowFuture]) -> list[Any]:
        return await groups.join(self._workflow, futures, settle=True)

    def map(
        self,
        name: str,
        items: Iterable[Any],
        function: Callable[[Any], Awaitable[Any]],
        *,
        limit: int,
    ) -> Awaitable[list[Any]]:
        if limit < 1:
            raise ValueError(f"limit must be at least 1, got {limit}")
        coroutine = groups.Map(self._workflow, name, list(items), function).run(limit)
        self._workflow.expect_await(name, coroutine)
        return coroutine

    # Starting over.

    @_EagerMethod
    async def should_continue_as_new(self, name: str) -> Any:
        async def is_long() -> bool:
            for path, call in self._host.journal.calls.items():
                if len(self._sizes) >= _LONG_CALLS:
                    break
                if call["done"] and path not in self._sizes:
                    large = call.get("large_value")
                    self._sizes[path] = large["size"] if large else len(dumps(call.get("value")))
            return len(self._sizes) >= _LONG_CALLS or sum(self._sizes.values()) >= _LONG_BYTES

        return await self.step(name, is_long)

    def continue_as_new(self, input: object) -> NoReturn:
        workflow, definition = self._workflow, self._host.kind.handler.definition
        if workflow.locate("continue_as_new").item:
            problem = "the call is inside an item of run.map: make it after the map has returned"
            workflow.abort(codes.INVALID_STEP, f"cannot continue as new: {problem}")
        try:
            workflow.next_input = values.next_input(workflow, definition, input)
        except Exception as error:
            workflow.abort(codes.OUTPUT_REFUSED, f"cannot store the next input: {error}")
        raise ContinueAsNew("the job continues as new: let this exception leave the workflow")

    async def version(self, name: str, latest: int) -> int:
        raise TypeError("a workflow has no run.version: branch on run.handler_version")
