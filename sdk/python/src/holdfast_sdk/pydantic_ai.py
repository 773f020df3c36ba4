"""Makes the model requests and tool calls of a Pydantic AI agent durable steps.

It needs the extra `pydantic-ai`.
"""

import asyncio
import copy
import dataclasses
import functools
import inspect
import json
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, ClassVar

from . import codes
from ._agents.versions import PYDANTIC_AI, check_private_names, importing

with importing(PYDANTIC_AI):
    from pydantic_ai import AgentRunResult, DeferredToolRequests, RunContext, _utils, exceptions
    from pydantic_ai.agent import AbstractAgent, EventStreamHandler
    from pydantic_ai.capabilities import (
        AbstractCapability,
        CombinedCapability,
        ModelFallback,
        WrapOutputProcessHandler,
        WrapRunHandler,
    )
    from pydantic_ai.concurrency import ConcurrencyLimiter
    from pydantic_ai.durable_exec import (
        BaseDurabilityCapability,
        CapabilityOperationId,
        DurabilityEngineSpec,
        DurableOperationId,
        EventStreamHandlerId,
        JournalCallableOperationBackend,
        ModelCancelSuspendedResponseId,
        ModelCompactMessagesId,
        ModelCountTokensId,
        ModelRequestId,
        RoleBasedOperationConfig,
        ToolsetCallToolId,
        ToolsetGetInstructionsId,
        ToolsetGetToolsId,
        ToolsetValidateToolArgumentsId,
        conversation_id_from_run_id,
        is_non_retryable,
        model_error_retry_after,
        replay_scope,
    )
    from pydantic_ai.exceptions import (
        FallbackExceptionGroup,
        ModelAPIError,
        ModelAuthenticationError,
        ModelEmptyResponseError,
        ModelHTTPError,
        ModelInvalidResponseError,
        ModelNotFoundError,
        ModelRateLimitError,
        ModelRequestRejectedError,
        UnexpectedModelBehavior,
        UsageLimitExceeded,
        UserError,
    )
    from pydantic_ai.messages import (
        AgentStreamEvent,
        PartDeltaEvent,
        PartStartEvent,
        TextPart,
        TextPartDelta,
    )
    from pydantic_ai.models import Model, ModelRequestParameters
    from pydantic_ai.output import OutputContext
    from pydantic_ai.tools import AgentDepsT
    from pydantic_ai.toolsets import AbstractToolset

    from ._agents.errors import is_account_problem, reports_rate_limit
    from ._agents.pydantic_approvals import Approvals, GuardedToolset
    from ._agents.pydantic_replay import (
        Request,
        ToolCall,
        agent_position,
        count_tool_calls,
        has_approvals,
        response_in,
        step_name,
        tools_called_in,
        unstreamed,
    )
    from ._agents.pydantic_responses import (
        CheckedModel,
        check_response,
        follows_output,
        has_version_or_budget,
    )
    from ._agents.pydantic_results import ResultCodec, ToolUsage, with_own_usage
    from ._agents.pydantic_turn import (
        HoldfastChat,
        chat_call,
        draft_of,
        find_capability,
        write_to_chat,
    )
    from ._agents.pydantic_usage import MONEY, cost_in, estimate_of, usage_in
    from ._agents.records import Where, with_tool_call
    from ._agents.steps import (
        DEFAULT_PAUSE_SECONDS,
        LONGEST_RETRY_AFTER_SECONDS,
        REJECTIONS,
        agent_step,
        approval_options,
        check_steps,
        locate,
        needs_estimate,
        report_usage,
        storable,
        stream_at,
        warning_of_repeats,
    )
    from ._agents.tasks import loop_of, note_run_task, run_on, sparing_threads
    from ._agents.workflows import clock, next_run_id, own_scope, run_at, tool_step
    from ._engine.frames import Position, position
    from ._errors import PauseKey, PermanentError, RetryableError, StepError
    from ._jobs.meter import Needs, needs_of
    from ._jobs.options import StepOptions
    from ._values.codec import Duration
    from ._workflow.guards import forbid_sharing
    from ._workflow.loop import running

__all__ = ["HoldfastChat", "HoldfastDurability"]

check_private_names(
    PYDANTIC_AI,
    BaseDurabilityCapability,
    "_build_mcp_toolset",
    "_durable_model_scope",
    "_durable_run_context",
    "_model_stream_event_handler",
    "_registered_models",
)

# Workflow code has no threads, so its `def` hooks run inline. Setting this context variable would
# miss the hooks around `wrap_run`, and steps would inherit it.
if _switch := vars(_utils).get("_disable_threads"):
    vars(_utils)["_disable_threads"] = SimpleNamespace(
        get=lambda: bool(running()) or _switch.get(), set=_switch.set, reset=_switch.reset
    )

# Messages get their timestamps from the workflow's clock, so that a replay has the same history.
if _clock := vars(_utils).get("_now_utc_clock"):
    vars(_utils)["_now_utc_clock"] = SimpleNamespace(
        get=lambda: clock() or _clock.get(), set=_clock.set, reset=_clock.reset
    )

forbid_sharing(
    ConcurrencyLimiter,
    "a concurrency limit of Pydantic AI that jobs share",
    "replace max_concurrency with limit_keys, of the job or in model_steps",
)

# The classes of model errors that can be rebuilt from a model's name and a message.
_CATEGORIES = {
    name: each
    for name, each in inspect.getmembers(exceptions, inspect.isclass)
    if issubclass(each, ModelAPIError) and "message" in list(inspect.signature(each).parameters)[:2]
}

_Function = Callable[..., Awaitable[object]]


class HoldfastDurability(BaseDurabilityCapability[AgentDepsT]):
    """The capability for an agent that runs in handlers. Elsewhere it has no effect.

    Steps are named after the agent and numbered, so concurrent runs of one agent in a plain job
    each need a `run.scope`. In a workflow, only a tool with `durable=False` can make durable calls.
    """

    engine_spec: ClassVar[DurabilityEngineSpec] = DurabilityEngineSpec(
        engine_name="Holdfast",
        durable_unit_noun="step",
        durable_container_noun="job",
        codec=ResultCodec(),
        serialization_failure=lambda error: PermanentError(codes.OUTPUT_REFUSED, str(error)),
    )

    def __init__(
        self,
        *,
        model_steps: StepOptions | None = None,
        tool_steps: StepOptions | None = None,
        stream: str | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
        name: str | None = None,
        approval_timeout: Duration | None = None,
        approvers: Sequence[str] | None = None,
    ) -> None:
        """`model_steps` and `tool_steps` set the retries, timeouts and limits of those steps.

        A model request reports the units `tokens`, `input_tokens` and `output_tokens`. It estimates
        them if it has limit keys or the job has a budget, except those in its own `estimate`.
        If that has `microdollars`, it also reports its cost. A 429 pauses its first limit key.

        `stream` names an output stream of the job, which gets the model's text as it arrives.

        With an `approval_timeout`, a tool call that requires approval becomes a question with the
        tool's name and arguments. The model is told if the answer is false, or if there is none in
        that time. Without one, the run ends with `DeferredToolRequests`, as it does outside a job.
        `approvers` names the only people, groups or credentials that may answer, as in `Run.ask`.
        """
        check_steps(model_steps, tool_steps)
        self._approval = approval_options(approval_timeout, approvers)
        self._has_own_handler = event_stream_handler is not None
        if stream is not None:
            tee = functools.partial(_write_text, stream)
            event_stream_handler = _streaming(tee, event_stream_handler)
        super().__init__(models=models, event_stream_handler=event_stream_handler, name=name)
        self._step_options = RoleBasedOperationConfig[StepOptions](
            model=model_steps or {}, tool=tool_steps or {}, event={}, capability={}
        )

    def for_agent(self, agent: AbstractAgent[AgentDepsT, Any]) -> AbstractCapability[AgentDepsT]:
        bound = super().for_agent(agent)
        if self._approval is None:
            return bound
        approvals = Approvals(self.name or agent.name or "", self._approval)
        return CombinedCapability([approvals, bound])

    def get_run_clock(self) -> Callable[[], datetime] | None:
        """A continue restarts `timeout=`. By `run.now`, nested runs would find it expired."""
        return functools.partial(datetime.now, UTC) if running() else None

    def get_default_run_id(self) -> str | None:
        return next_run_id(self.name)

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return conversation_id_from_run_id(run_id) if running() else None

    def get_wrapper_toolset(
        self, toolset: AbstractToolset[AgentDepsT]
    ) -> AbstractToolset[AgentDepsT] | None:
        durable, where = super().get_wrapper_toolset(toolset), locate()
        if where is None:
            return durable
        # Unlike `wrap_run`, this hook runs in the caller's task.
        if not isinstance(where, Position):
            where.workflow.locate(self.name)  # rejects a run inside a step
            self._check_added(toolset)
            return durable
        note_run_task()
        self._check_added(toolset)
        if not has_approvals(where):
            return durable
        approvals = Approvals(self.name, self._approval)
        # This skips the durable toolsets, whose calls the backend guards.
        return (durable or toolset).visit_and_replace(lambda leaf: GuardedToolset(leaf, approvals))

    def _check_added(self, toolset: AbstractToolset[AgentDepsT]) -> None:
        """The calls of a toolset that is added to a run are no steps, so a replay repeats them."""
        strict: Any = copy.copy(self)
        strict.engine_spec = dataclasses.replace(
            self.engine_spec,
            unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        )
        try:
            BaseDurabilityCapability.get_wrapper_toolset(strict, toolset)
        except UserError as error:
            advice = "Pass it to Agent, where a tool with steps of its own needs durable=False"
            raise PermanentError(codes.INVALID_STEP, f"{error} {advice}") from None

    @asynccontextmanager
    async def _durable_model_scope(self, *args: Any, **options: Any) -> AsyncIterator[Any]:
        """Unlike `get_wrapper_model`, this applies only inside the step of a request."""
        async with super()._durable_model_scope(*args, **options) as (model, context):
            yield CheckedModel(model) if options.get("serving") else model, context

    def _build_mcp_toolset(self, *args: Any, **options: Any) -> Any:
        """Workflow code cannot hold a connection for the run, so each step opens its own."""
        toolset: Any = super()._build_mcp_toolset(*args, **options)
        toolset._enters_wrapped = lambda: not running()
        return toolset

    def _model_stream_event_handler(self) -> EventStreamHandler[AgentDepsT] | None:
        handler = super()._model_stream_event_handler()
        return handler if isinstance(locate(), Position) else _streaming(write_to_chat, handler)

    def _durable_run_context(self, ctx: RunContext[AgentDepsT]) -> RunContext[AgentDepsT]:
        return super()._durable_run_context(with_own_usage(ctx))

    @property
    def in_durable_context(self) -> bool:
        return locate() is not None

    @property
    def _registered_models(self) -> dict[str, Model]:
        """Adds the model of `agent.override`, which the base class would reject as unregistered."""
        models = super()._registered_models
        variable = getattr(self.agent, "_override_model", None)
        override = variable.get() if variable else None
        if override and isinstance(override.value, Model):
            return {**models, "holdfast-override": override.value}
        return models

    async def wrap_run(
        self, ctx: RunContext[AgentDepsT], *, handler: WrapRunHandler
    ) -> AgentRunResult[Any]:
        """Makes exceeded usage or retries final, because a replay would get the same responses."""
        where = locate()
        agent_position.set(position.get())
        run = run_at(where) if where and not isinstance(where, Position) else None
        metrics = replay_scope(is_replaying=lambda: run.replaying) if run else nullcontext()
        try:
            with own_scope(self.name), metrics:
                result = await super().wrap_run(ctx, handler=handler)
        except (UsageLimitExceeded, UnexpectedModelBehavior) as error:
            # Without a version or budget, a job may rely on its retries to outlast a deploy.
            if where and has_version_or_budget(where) and not isinstance(error, ModelAPIError):
                # As a cause, it decides the failure, and the handler can still catch the error.
                raise error from PermanentError(type(error).__name__, str(error))
            raise
        if isinstance(where, Position) and isinstance(
            requests := result.output, DeferredToolRequests
        ):
            approvals = Approvals(self.name, self._approval)
            loop = where.frame.attempt.loop
            await run_on(loop, lambda: approvals.check_unanswered(where, requests))
        return result

    async def wrap_tool_execute(self, ctx: RunContext[AgentDepsT], **options: Any) -> Any:
        tool = options["tool_def"]
        name = with_tool_call(tool.name, ctx.tool_call_id)
        with own_scope(name) if tool.durable is False else nullcontext():
            return await super().wrap_tool_execute(ctx, **options)

    async def on_tool_execute_error(self, ctx: RunContext[AgentDepsT], **options: Any) -> Any:
        """Precedes the application's hooks, which may turn the error's text into a result."""
        if call := chat_call(ctx, options["call"]):
            call.fail()
        return await super().on_tool_execute_error(ctx, **options)

    async def wrap_output_process(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        output_context: OutputContext,
        output: Any,
        handler: WrapOutputProcessHandler,
    ) -> Any:
        if not output_context.has_function or ctx.partial_output:
            return await handler(output)
        with warning_of_repeats(f"the output function of the agent {self.name!r}"):
            return await handler(output)

    def get_durable_operation_backend(self) -> JournalCallableOperationBackend[StepOptions]:
        backend = _Backend(
            agent_name=self.name, default_model_id=self.default_model_id, config=self._step_options
        )
        backend.approvals = Approvals(self.name, self._approval)
        backend.records_events = self._has_own_handler
        backend.always_streams = self.has_wrap_run_event_stream
        return backend


async def _write_text(
    name: str, _: RunContext[Any], events: AsyncIterable[AgentStreamEvent]
) -> AsyncIterator[AgentStreamEvent]:
    where = locate()
    out = stream_at(where, name) if where else None
    async for event in events:
        match event:
            case (
                PartStartEvent(part=TextPart(content=text))
                | PartDeltaEvent(delta=TextPartDelta(content_delta=text))
            ) if out:
                out.write(text)
        yield event


def _streaming(
    tee: Callable[..., AsyncIterator[AgentStreamEvent]],
    handler: EventStreamHandler[AgentDepsT] | None,
) -> EventStreamHandler[AgentDepsT]:
    """Returns a handler that passes all events through `tee`, and on to `handler`."""

    async def handle(
        context: RunContext[AgentDepsT], events: AsyncIterable[AgentStreamEvent]
    ) -> None:
        teed = tee(context, events)
        if handler:
            await handler(context, teed)
        async for _ in teed:
            pass

    return handle


class _Backend(JournalCallableOperationBackend[StepOptions]):
    approvals: Approvals
    records_events = True
    """Without a handler of the user's, the delivery of an event has no effect to record."""
    always_streams = False

    async def execute(
        self,
        *,
        operation_id: DurableOperationId,
        name: str,
        body: Callable[[], Awaitable[object]],
        cache_key: tuple[object, ...],
        config: StepOptions,
    ) -> object:
        where, is_event = locate(), isinstance(operation_id, EventStreamHandlerId)
        if where is None or (is_event and not self.records_events):
            return await body()
        agent_loop = asyncio.get_running_loop()

        is_request = isinstance(operation_id, ModelRequestId)
        context = _find(RunContext, cache_key)
        options = config.copy()
        usage = None
        if isinstance(operation_id, ToolsetCallToolId | ToolsetValidateToolArgumentsId):
            usage = ToolUsage(context.usage)
            body = functools.partial(usage.measure, body)

        async def function(*_: object) -> Any:
            if is_request and (draft := draft_of(context)):
                draft.begin_request()
            loop = agent_loop if isinstance(where, Position) else asyncio.get_running_loop()
            return await run_on(loop, lambda: _run_body(body, is_request, context, options))

        async def record() -> object:
            options.setdefault("title", _title_of(operation_id, cache_key))
            if isinstance(operation_id, ModelCountTokensId | ModelCancelSuspendedResponseId):
                options.pop("estimate", None)  # it is that of a request
            if isinstance(operation_id, ToolsetCallToolId):
                hints = {}
                if isinstance(where, Position):
                    call = ToolCall(where, self.approvals.agent_name, context.tool_call_id)
                    await self.approvals.guard(call, name, context.tool_call_approved)
                    hints = call.hints
                is_sync = not getattr(cache_key[-1], "is_async", True)
                tool = tool_step(function, is_sync, "durable=False")
                numbered = step_name(where, name, context)
                # The function does not need the tool's arguments, but the step may record them.
                return await agent_step(where, numbered, tool, cache_key[1:2], options, hints)
            if not isinstance(operation_id, ModelRequestId):
                numbered = step_name(where, name, context)
                return await agent_step(where, numbered, function, (), options, {})
            offer = _find(ModelRequestParameters, cache_key)
            request = None
            if isinstance(where, Position):
                request = Request(where, name, context, offer, self.always_streams)
            numbered = request.name if request else step_name(where, unstreamed(name), context)
            if needs_estimate(where, options, numbered):
                options["estimate"] = {**_estimate(cache_key), **needs_of(options).estimate}
            result = await _request(where, numbered, function, options, request)
            if isinstance(where, Position):
                count_tool_calls(where, self.approvals.agent_name, result)
            return result if operation_id.streaming else response_in(result)

        try:
            result = await run_on(loop_of(where), record)
        except StepError as failure:
            # Hooks and ModelFallback expect the model's error, in a replay too.
            if model_error := _rebuild(failure):
                raise model_error from failure
            raise
        if usage:
            usage.add_recorded(result)
        return result


def _find(wanted: type, cache_key: tuple[object, ...]) -> Any:
    return next((part for part in cache_key if isinstance(part, wanted)), None)


def _title_of(operation: DurableOperationId, cache_key: tuple[object, ...]) -> str:
    """The cache key of an operation on a tool begins with the tool's name."""
    match operation:
        case ModelRequestId():
            return operation.model_name
        case ToolsetCallToolId():
            return f"{_find(str, cache_key)}"
        case ToolsetValidateToolArgumentsId():
            return f"{_find(str, cache_key)}: validate arguments"
        case ModelCountTokensId():
            return f"{operation.model_name}: count tokens"
        case ModelCompactMessagesId():
            return f"{operation.model_name}: compact messages"
        case ModelCancelSuspendedResponseId():
            return f"{operation.model_name}: cancel response"
        case ToolsetGetToolsId():
            return f"{operation.toolset_id}: list tools"
        case ToolsetGetInstructionsId():
            return f"{operation.toolset_id}: get instructions"
        case CapabilityOperationId():
            return f"{operation.capability_id}: {operation.operation}"
        case EventStreamHandlerId():
            return "handle events"
    return ""  # that of a later version of Pydantic AI


def _estimate(cache_key: tuple[object, ...]) -> dict[str, int]:
    context: RunContext[Any] = _find(RunContext, cache_key)
    defaults = getattr(context.model, "settings", None)
    settings = {**(defaults or {}), **(_find(dict, cache_key) or {})}
    offer = _find(ModelRequestParameters, cache_key)
    return estimate_of(_find(list, cache_key), offer, settings.get("max_tokens"))


async def _request(
    where: Where, name: str, function: _Function, options: StepOptions, request: Request | None
) -> Any:
    async def send() -> Any:
        result = await function()
        check_response(where, response_in(result))
        report_usage(usage_in(response_in(result)))
        if MONEY in needs_of(options).estimate:
            report_usage(cost_in(response_in(result)))
        if request:
            request.note_response(tools_called_in(result))
        return result

    if request is None:  # a workflow compares no prompts
        return await agent_step(where, name, send, (), options, {})
    request.check_prompt()
    result = await agent_step(where, name, send, (), options, request.hints)
    request.check_tools(tools_called_in(result))
    return result


async def _run_body(
    body: _Function, is_request: bool, context: RunContext[Any], options: StepOptions
) -> object:
    try:
        return storable(await sparing_threads(body))
    except Exception as error:
        code = type(error).__name__
        message = _describe(error) if isinstance(error, ModelAPIError) else ""
        needs = needs_of(options) if is_request else Needs()
        errors = _errors_in(error)
        if all(400 <= _status_of(each) < 500 for each in errors):  # no provider has processed it
            report_usage(dict.fromkeys(needs.estimate, 0))
        if _is_final(error, retry_garbled=is_request and not _falls_back(context)):
            raise PermanentError(code, message) from error
        if needs.limit_keys and all(map(_is_rate_limit, errors)):
            key, pause = needs.limit_keys[0], min(map(_pause_for, errors))
            raise PauseKey(key, pause, message, code if message else codes.RATE_LIMITED) from error
        if message:
            after = model_error_retry_after(error, maximum=LONGEST_RETRY_AFTER_SECONDS)
            raise RetryableError(code, message, after) from error
        raise


def _errors_in(error: Exception) -> list[Exception]:
    """Returns the error of each model that a request has tried."""
    if isinstance(error, FallbackExceptionGroup):
        return [each for member in error.exceptions for each in _errors_in(member)]
    return [error]


def _status_of(error: Exception) -> int:
    """An error inside a response counts like an HTTP status, unless it has come after output."""
    if follows_output(error):
        return 0
    if isinstance(error, ModelHTTPError) and error.status_code >= 400:
        return error.status_code
    throttled = isinstance(error, ModelAPIError) and reports_rate_limit(error)
    return 429 if throttled or isinstance(error, ModelRateLimitError) else 0


def _is_rate_limit(error: Exception) -> bool:
    return _status_of(error) == 429 or isinstance(error, ModelRateLimitError)


def _pause_for(error: Exception) -> float:
    after = model_error_retry_after(error, maximum=LONGEST_RETRY_AFTER_SECONDS)
    return DEFAULT_PAUSE_SECONDS if after is None else after


def _falls_back(context: RunContext[Any]) -> bool:
    """Another model then takes over at once from one whose response is empty or invalid."""
    return find_capability(context, ModelFallback) is not None


def _is_final(error: Exception, retry_garbled: bool) -> bool:
    """Reports whether the request is at fault. Credentials, quotas and models can come back."""
    if isinstance(error, FallbackExceptionGroup):
        return all(_is_final(each, retry_garbled) for each in error.exceptions)
    if isinstance(error, ModelAPIError) and is_account_problem(error):
        return False
    if isinstance(error, ModelEmptyResponseError | ModelInvalidResponseError):
        return not retry_garbled  # gateways report an outage with the status 200
    if isinstance(error, ModelRequestRejectedError):
        return not isinstance(error, ModelAuthenticationError | ModelNotFoundError)
    if type(error) is ModelHTTPError:  # its model has given it no category
        return error.status_code in REJECTIONS
    return is_non_retryable(error)


def _describe(error: ModelAPIError) -> str:
    """Returns a message for the journal that `_rebuild` can read, well within the size limit."""
    status = error.status_code if isinstance(error, ModelHTTPError) else None
    fields = {"model": error.model_name[:100], "status": status, "message": error.message[:500]}
    return json.dumps(fields, ensure_ascii=False)


def _rebuild(failure: StepError) -> ModelAPIError | None:
    """Returns the model error that a step has failed with, if any, without its body and headers."""
    try:
        fields = json.loads(failure.message)
        model, status, message = fields["model"], fields["status"], fields["message"]
    except ValueError, TypeError, KeyError:
        return None
    category: Any = _CATEGORIES.get(failure.code)
    if status is None:
        error: ModelAPIError = (category or ModelAPIError)(model, message)
        return error
    try:
        return ModelHTTPError.for_category(
            category, status_code=status, model_name=model, body=message
        )
    except TypeError:  # not every category has an HTTP form
        return ModelHTTPError(status, model, message)
