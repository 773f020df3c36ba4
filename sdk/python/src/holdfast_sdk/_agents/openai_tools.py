"""Makes each call of a function tool of the OpenAI Agents SDK a step, after its approval."""

import asyncio
import copy
import functools
import json
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

import agents
from agents import FunctionTool
from agents.tool import (
    get_function_tool_origin,
    invoke_function_tool,
    maybe_invoke_function_tool_failure_error_function,
    set_function_tool_failure_error_function,
)
from agents.tool_context import ToolContext
from agents.util._approvals import evaluate_function_tool_approval
from pydantic import TypeAdapter

from .._engine.attempt import attempt_of
from .._engine.frames import Position
from .._errors import PermanentError, decides_retry, text_of, truncate
from .._jobs.prompts import MAX_TITLE_BYTES
from .._jobs.tracebacks import traceback_of
from .._runtime.io import log
from .._values.codec import Message
from .chat_turn import ChatCall, json_of
from .openai_settings import Settings, current_position, reject, verdict_fields
from .openai_turn import parse
from .records import APPROVE, Where, names_in, path_in, with_tool_call
from .steps import (
    EXPIRED,
    abort_without_timeout,
    agent_step,
    ask_approval,
    host_of,
    storable,
    why_not_shown,
)
from .tasks import sparing_threads
from .workflows import own_scope, tool_step

_DENIED = "The tool call was denied."
_SYNC_MARKER = "__agents_sync_function_tool__"
_USAGE = TypeAdapter(agents.Usage)

# The provider runs these within a model request.
_HOSTED = (
    agents.CodeInterpreterTool,
    agents.FileSearchTool,
    agents.ImageGenerationTool,
    agents.WebSearchTool,
)


def durable_tool(tool: agents.Tool, settings: Settings) -> agents.Tool:
    """Returns a copy of a function tool, and a hosted tool itself."""
    if isinstance(tool, _HOSTED):
        return tool
    if isinstance(tool, agents.HostedMCPTool):
        if tool.tool_config.get("require_approval") != "never":
            reject("a hosted MCP tool with approvals", "call its server from a function tool")
        return tool
    if not isinstance(tool, FunctionTool):
        reject(f"a {type(tool).__name__}", "replace it with a function tool")
    origin = get_function_tool_origin(tool)
    if origin and origin.type == agents.ToolOriginType.AGENT_AS_TOOL:
        advice = "write a function tool that passes the agent to HoldfastRunner.run"
        reject(f"the agent in the tool {tool.name!r}", advice)

    durable = copy.copy(tool)
    calls = _Calls(tool, settings)
    durable.on_invoke_tool = calls.call
    durable.tool_output_guardrails = [
        agents.ToolOutputGuardrail(calls.next_verdict, guardrail.get_name())
        for guardrail in tool.tool_output_guardrails or ()
    ]
    # These apply inside the step. Around it, they would turn a suspension into text for the model.
    durable.needs_approval = False
    durable.timeout_seconds = None
    durable._output_type_adapter = None
    return set_function_tool_failure_error_function(durable, None)


def check_durable(tool: agents.Tool) -> None:
    """Rejects a tool that a hook or a subclass has added to the copy of an agent."""
    invoker = getattr(tool, "on_invoke_tool", None)
    is_copy = isinstance(getattr(invoker, "__self__", None), _Calls)
    if not is_copy and not isinstance(tool, (*_HOSTED, agents.HostedMCPTool)):
        advice = "list it in the agent's tools, and use is_enabled"
        reject(f"the tool {tool.name!r}, which was added during the run,", advice)


class _Calls:
    def __init__(self, tool: FunctionTool, settings: Settings) -> None:
        self._tool, self._settings = tool, settings
        self._verdicts: WeakKeyDictionary[ToolContext[Any], list[Message]] = WeakKeyDictionary()

    def next_verdict(
        self, data: agents.ToolOutputGuardrailData
    ) -> agents.ToolGuardrailFunctionOutput:
        """Stands in for each output guardrail, whose verdict the tool's step has recorded."""
        verdicts = self._verdicts.get(data.context)
        if not verdicts:  # the call was denied
            return agents.ToolGuardrailFunctionOutput.allow()
        return agents.ToolGuardrailFunctionOutput(**verdicts.pop(0))

    async def call(self, context: ToolContext[Any], arguments: str) -> Any:
        draft = self._settings.draft
        if draft is None:
            return (await self._call(context, arguments, None))["output"]
        in_chat = draft.calls[context.tool_call_id]
        in_chat.show()
        record = await self._call(context, arguments, in_chat)
        assert context.tool_call is not None
        in_chat.result.update(
            agents.ItemHelpers.tool_call_output_item(context.tool_call, record["output"])
        )
        if "shown" in record:
            in_chat.succeed(record["shown"])
        else:
            in_chat.fail()
        await draft.save()
        return record["output"]

    async def _call(
        self, context: ToolContext[Any], arguments: str, in_chat: ChatCall | None
    ) -> Any:
        where, agent = current_position(), self._settings.name
        if isinstance(where, Position) and (task := asyncio.current_task()):
            self._settings.tool_tasks.add(task)
            task.add_done_callback(self._settings.tool_tasks.discard)
        names, call_id = names_in(where), context.tool_call_id
        # Every call takes both names, so their numbers do not depend on which calls need approval.
        question = names.take(with_tool_call(agent + APPROVE, call_id))
        step = names.take(with_tool_call(f"{agent}__function.call_tool", call_id))
        if await self._needs_approval(where, question, step, context):
            denial = await self._ask(where, question, arguments, in_chat)
            if denial is not None:
                return {"output": self._error_output(denial)}
        if in_chat:
            await in_chat.start("output")

        shared = context.usage
        hints = Message()

        async def function(_: object) -> Any:
            hints.clear()
            # Parallel calls share the run's usage, so the step could not tell what it has added.
            context.usage = own = copy.deepcopy(shared)
            before = _USAGE.dump_python(own, mode="json")
            try:
                record = await sparing_threads(lambda: self._invoke(context, arguments, hints))
            finally:
                context.usage = shared
            after = _USAGE.dump_python(own, mode="json")
            return record if after == before else {**record, "usage": _added(before, after)}

        options = self._settings.tool_steps.copy()
        options.setdefault("title", self._tool.name)
        if isinstance(where, Position) or self._tool.name not in self._settings.workflow_tools:
            is_sync = getattr(self._tool.on_invoke_tool, _SYNC_MARKER, False)
            body = tool_step(function, is_sync, "its name in the runner's workflow_tools")
            # The function does not need the arguments, but the step may record them.
            record = await agent_step(where, step, body, (parse(arguments),), options, hints)
        else:
            with own_scope(with_tool_call(self._tool.name, call_id)):
                record = await self._invoke(context, arguments, hints)
        self._verdicts[context] = record["verdicts"]
        if "usage" in record:
            shared.add(_USAGE.validate_python(record["usage"]))
        return record

    async def _needs_approval(
        self, where: Where, question: str, step: str, context: ToolContext[Any]
    ) -> bool:
        """In a plain job, the record wins over the tool's policy, which a deploy may change."""
        if isinstance(where, Position):
            replay = attempt_of(where.frame).replay
            if not replay.is_new(where.frame, path_in(where, question)):
                if self._settings.approval is None:
                    abort_without_timeout(where, question)
                return True
            if not replay.is_new(where.frame, path_in(where, step)):
                return False
        try:
            policy = await evaluate_function_tool_approval(
                self._tool, context, context.tool_arguments, context.tool_call_id
            )
        except agents.ModelBehaviorError:  # invalid arguments, which the step will report
            return False
        return policy.outcome != "invoke"

    async def _ask(
        self, where: Where, question: str, arguments: str, in_chat: ChatCall | None
    ) -> str | None:
        """Returns the text for the model, unless the call is approved."""
        options, payload = self._settings.approval, parse(arguments)
        if options is None:
            reject(f"the approval of {self._tool.name!r}", "pass approval_timeout to the runner")
        if problem := why_not_shown(payload):
            return problem
        title = truncate(self._tool.qualified_name, MAX_TITLE_BYTES)
        ask = in_chat.ask if in_chat else ask_approval
        answer = await ask(where, question, options, title, payload)
        if answer is None:
            return EXPIRED
        return None if answer else _DENIED

    async def _invoke(self, context: ToolContext[Any], arguments: str, hints: Message) -> Any:
        tool = copy.copy(self._tool)
        is_shown = self._settings.draft is not None

        def hide(describe: Callable[..., Any], *args: object) -> Any:
            """The framework returns the text of an error like any other output."""
            nonlocal is_shown
            is_shown = False
            return describe(*args)

        set_function_tool_failure_error_function(
            tool, functools.partial(hide, self._describe, hints)
        )
        if is_shown:
            on_timeout = tool.timeout_error_function or (lambda _, error: str(error))
            tool.timeout_error_function = functools.partial(hide, on_timeout)
        try:
            output = await invoke_function_tool(
                function_tool=tool, context=context, arguments=arguments
            )
            return storable(await self._record_of(context, output, hints, is_shown))
        except agents.ToolTimeoutError:
            raise
        except agents.AgentsException as error:  # a retry would get the same arguments
            raise PermanentError(type(error).__name__, text_of(error)) from error

    async def _record_of(
        self, context: ToolContext[Any], output: object, hints: Message, is_shown: bool
    ) -> Message:
        """Guardrails need the tool's own value, and what they reject must not be stored."""
        assert isinstance(context.agent, agents.Agent)
        data = agents.ToolOutputGuardrailData(context, context.agent, output)
        verdicts = []
        for guardrail in self._tool.tool_output_guardrails or ():
            verdict = await _verdict_of(guardrail, data)
            verdicts.append(verdict_fields(verdict))
            if verdict.behavior["type"] != "allow":
                hints.clear()  # a traceback quotes the error
                # The output counts only if a deploy has removed the guardrail.
                return {"output": verdict.behavior.get("message", ""), "verdicts": verdicts}
        record = {"output": self._as_sent(context, output), "verdicts": verdicts}
        if is_shown and isinstance(record["output"], list):  # the page of a chat gets no files
            record["shown"] = "".join(part.get("text", "") for part in record["output"])
        elif is_shown:
            record["shown"] = json_of(output)
        return record

    async def _describe(
        self, hints: Message, context: agents.RunContextWrapper[Any], error: Exception
    ) -> str:
        """Returns the tool's own text for an error, or raises an error that is for the step."""
        # The error of an inner agent has a cause that is only meant for a handler.
        if decides_retry(error) and not isinstance(error, agents.AgentsException):
            raise error
        text = await maybe_invoke_function_tool_failure_error_function(
            function_tool=self._tool, context=context, error=error
        )
        if text is None:
            raise error
        self._report(hints, error)
        return self._error_output(text)

    def _report(self, hints: Message, error: Exception) -> None:
        """The step succeeds, so nothing else would show where its tool has failed."""
        attempt = host_of(current_position())
        message = "job %s: tool %r failed; its model gets the error"
        log.warning(message, attempt.lease.job_id, self._tool.name, exc_info=error)
        if attempt.recording.tracebacks:
            hints["traceback"] = traceback_of(error) or truncate(text_of(error))

    def _error_output(self, text: str) -> str:
        return text if self._tool.output_json_schema is None else json.dumps({"error": text})

    def _as_sent(self, context: ToolContext[Any], output: object) -> Any:
        """Returns what the model gets, which unlike the tool's own value survives a replay."""
        if isinstance(output, str):
            return output
        assert context.tool_call is not None
        sent: Any = agents.ItemHelpers.tool_call_output_item(
            context.tool_call, output, output_json_schema=self._tool.output_json_schema
        )["output"]
        if isinstance(sent, str):
            return sent
        # The types of a tool's text, images and files lack the prefix.
        return [{**part, "type": part["type"].removeprefix("input_")} for part in sent]


async def _verdict_of(
    guardrail: agents.ToolOutputGuardrail[Any], data: agents.ToolOutputGuardrailData
) -> agents.ToolGuardrailFunctionOutput:
    """An error ends the run, as without Holdfast. A retry would repeat a tool that has worked."""
    try:
        return await guardrail.run(data)
    except Exception as error:
        if decides_retry(error):
            raise
        raise PermanentError(type(error).__name__, text_of(error)) from error


def _added(before: Any, after: Any) -> Any:
    """Subtracts the JSON of a usage from a later one."""
    match before, after:
        case dict(), dict():
            return {name: _added(before.get(name), value) for name, value in after.items()}
        case list(), list():
            return after[len(before) :]
        case int(), int():
            return after - before
    return after
