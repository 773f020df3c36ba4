"""The application object: a client with handlers and schedules."""

import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import Any, Literal, Protocol, Unpack, cast, get_args, get_origin, overload

from .._client.client import Client
from .._engine.run import Run
from .._engine.sync_run import SyncRun
from .._engine.waits import Future
from .._jobs.amounts import valid_flag
from .._jobs.job import FailedJob
from .._jobs.kinds import Handler
from .._jobs.options import (
    FailureHandler,
    In,
    JobDefinition,
    JobOptions,
    Out,
    check_input,
    check_options,
    control_fields,
    definition_of,
    job_spec,
)
from .._runtime.lazy import Lazy
from .._runtime.threads import is_async
from .._values.annotations import annotation_of, signature_of
from .._values.codec import Message, adapter_for, writer_for
from .._workflow.groups import WorkflowFuture
from .._workflow.run import WorkflowRun

_MAX_VERSION = 1000

# One annotation fits both engines, so that jobs and workflows can share functions.
Run.register(WorkflowRun)
Future.register(WorkflowFuture)


def wraps_async(handler: Callable[..., object]) -> bool:
    if is_async(handler):
        return True
    inner = inspect.unwrap(handler)
    return is_async(inner) or (isinstance(inner, functools.partial) and wraps_async(inner.func))


class _Decorator(Protocol):
    @overload
    def __call__(self, handler: Callable[[Run, In], Awaitable[Out]]) -> JobDefinition[In, Out]: ...
    @overload
    def __call__(self, handler: Callable[[SyncRun, In], Out]) -> JobDefinition[In, Out]: ...


_FailureFunction = (
    Callable[[Run, FailedJob[Any]], Awaitable[object]] | Callable[[SyncRun, FailedJob[Any]], object]
)


class Holdfast(Client):
    """An application's connection to a cluster, and the jobs that its workers handle.

    It can be shared between threads and event loops, and used on both sides of a fork.
    """

    @Lazy
    def _handlers(self) -> dict[str, Handler]:
        return {}

    @Lazy
    def _workflows(self) -> dict[str, Handler]:
        return {}

    @Lazy
    def _schedules(self) -> list[Message]:
        return []

    def job(
        self,
        kind: str,
        *,
        version: int | None = None,
        checkable: bool = False,
        **defaults: Unpack[JobOptions],
    ) -> _Decorator:
        """Registers the decorated function as the handler of a kind, and returns its definition.

        The handler is `async def (run: Run, input)`, or `def (run: SyncRun, input)` to run in a
        thread. Its annotations give the types of the input and the result. `defaults` apply when
        the definition is submitted, spawned or scheduled.

        A `version`, from 1, makes the jobs that this handler starts strict: a replay that leaves
        the recorded path is stopped, and no worker with a lower version gets them. Raise it when
        you add, remove or reorder calls, and branch on `run.handler_version`.

        `checkable` lets `holdfast job check` replay the kind's unfinished jobs. No step's function
        runs in a check. The code outside of steps does, with real inputs, and so do `finally`
        blocks and middleware. Set it only if that code changes nothing.
        """
        return self._decorator("job", kind, version, checkable, defaults)

    def workflow(
        self,
        kind: str,
        *,
        version: int = 1,
        checkable: bool = True,
        keep_in_memory: bool = False,
        **defaults: Unpack[JobOptions],
    ) -> Callable[[Callable[[Run, In], Awaitable[Out]]], JobDefinition[In, Out]]:
        """Like `job`, for an async function that is deterministic between its steps.

        A workflow runs on an event loop of its own, so its tasks, races, timeouts and cancellations
        replay exactly, and `asyncio.sleep` and `asyncio.timeout` are durable. I/O, threads, clocks
        and random numbers belong in steps, and a step makes no durable calls.

        A kind can have both a workflow and a handler. New jobs then start as workflows, and each
        job stays with the one that started it.

        `keep_in_memory` keeps a suspended workflow in its worker for up to a minute, so that the
        next attempt there resumes it instead of replaying it. Use it for large maps and long loops.
        Such a workflow must not hold a lock, a fencing token or a resource of middleware across a
        wait.
        """
        if defaults.get("once"):
            raise ValueError("a workflow cannot run at most once: pass once=True to its steps")
        keep_in_memory = valid_flag("keep_in_memory", keep_in_memory)
        return self._decorator("workflow", kind, version or 0, checkable, defaults, keep_in_memory)

    def failure_handler(
        self, kind: str, *, version: int | None = None, checkable: bool = False
    ) -> Callable[[_FailureFunction], FailureHandler]:
        """Like `job`, for a function `(run, failed: FailedJob[Input])` that `on_failure` names.

        The cluster creates one job of this kind each time such a job fails for good, times out or
        is abandoned, but none if it is canceled. That job is retried like any other, and can have
        steps. The worker's token needs the failed job's kind too.
        """
        register = self._decorator("failure_handler", kind, version, checkable, {})
        return cast(Callable[..., FailureHandler], register)

    def _decorator(
        self,
        sort: str,
        kind: str,
        version: int | None,
        checkable: bool,
        defaults: JobOptions,
        keep_in_memory: bool = False,
    ) -> Callable[..., JobDefinition[Any, Any]]:
        handlers = self._workflows if sort == "workflow" else self._handlers
        if not isinstance(kind, str):
            raise TypeError(f'the decorator needs a kind, as in @app.{sort}("order")')
        if version is not None and (type(version) is not int or not 1 <= version <= _MAX_VERSION):
            raise ValueError(f"version must be between 1 and {_MAX_VERSION}, got {version!r}")
        valid_flag("checkable", checkable)
        check_options(defaults, JobOptions)
        control_fields(defaults)  # so that an invalid one fails on import

        def register(handler: Callable[..., Any]) -> JobDefinition[Any, Any]:
            if sort == "workflow" and not wraps_async(handler):
                raise TypeError(f"the workflow {kind!r} must be async: use @app.job for a `def`")
            if self._is_taken(sort, kind):
                raise ValueError(f"the kind {kind!r} already has a handler")
            signature = signature_of(handler)
            try:
                _, parameter = signature.bind(None, None).arguments
            except TypeError, ValueError:
                raise TypeError(f"the handler of {kind!r} must take a run and an input") from None
            types = annotation_of(handler, parameter), annotation_of(handler, "return")
            if sort == "failure_handler":
                definition = _failure_definition(kind, *types)
            else:
                definition = JobDefinition(kind, *types, defaults)
            # These fail on import instead of in the first job.
            adapter_for(definition.input_type)
            writer_for(definition.result_type)
            object.__setattr__(definition, "_has_handler", True)  # it is frozen
            handlers[kind] = Handler(definition, handler, version, checkable, keep_in_memory)
            return definition

        return register

    def _is_taken(self, sort: str, kind: str) -> bool:
        """A workflow can share the kind of a job, but would take the jobs of a failure handler."""
        plain = self._handlers.get(kind)
        if kind in self._workflows and sort != "job":
            return True
        if sort == "workflow":
            return plain is not None and isinstance(plain.definition, FailureHandler)
        return plain is not None

    def schedule(
        self,
        name: str,
        cron: str,
        job: JobDefinition[In, Any] | str,
        input: In,
        *,
        missed: int = 100,
        overlap: Literal["start", "skip", "wait"] = "start",
        **options: Unpack[JobOptions],
    ) -> None:
        """Declares a cron schedule, which is active while a worker of this app is running.

        `cron` is an expression such as "0 3 * * *", "TZ=Europe/Berlin 0 3 * * *" or "@every 15m".
        Up to `missed` runs are backfilled after an outage. `overlap` says what happens to a run
        that is due while the previous one is unfinished.
        """
        definition = definition_of(job)
        spec = job_spec(definition, input, options, large=False)
        check_input(definition, input, spec)
        self._schedules.append(
            {"name": name, "cron": cron, "job": spec, "missed": missed, "overlap": overlap}
        )


def _failure_definition(kind: str, parameter: Any, returns: Any) -> JobDefinition[Any, Any]:
    if (get_origin(parameter) or parameter) not in (FailedJob, Any):
        raise TypeError(f"the failure handler {kind!r} must take a run and a FailedJob[Input]")
    (input_type,) = get_args(parameter) or (Any,)
    adapter_for(input_type)
    return FailureHandler(kind, type(None), returns, _failed_input_type=input_type)
