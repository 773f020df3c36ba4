"""Builds the reply of a chat from a run of a Pydantic AI agent."""

from collections.abc import AsyncIterable, AsyncIterator
from typing import Any

from pydantic_ai import CallToolsNode, ModelRequestNode, RunContext, ToolDenied, messages
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.durable_exec import BaseDurabilityCapability
from pydantic_ai.exceptions import ApprovalRequired
from pydantic_ai.messages import AgentStreamEvent, ModelMessagesTypeAdapter, ModelRequest

from .. import codes
from .._errors import PermanentError
from .._values.codec import Message
from .chat_turn import NOT_RUN, ChatCall, Draft, Turn, json_of

_TEXTS = {"text": "text", "thinking": "reasoning"}


class HoldfastChat(AbstractCapability[Any]):
    """Makes a run the reply of a chat: `agent.run(..., capabilities=[HoldfastChat(turn)])`."""

    def __init__(self, turn: Turn) -> None:
        self._turn = turn

    async def for_run(self, ctx: RunContext[Any]) -> AbstractCapability[Any]:
        return _Recorder(Draft(self._turn, _has_result))


class _Recorder(AbstractCapability[Any]):
    """It collects its own messages, because history processors rewrite those of the run."""

    def __init__(self, draft: Draft) -> None:
        self.draft = draft
        self._previous: list[Any] = ModelMessagesTypeAdapter.validate_python(draft.messages)
        self._has_response = False

    def get_ordering(self) -> CapabilityOrdering:
        """Other capabilities may redact the result of a tool."""
        return CapabilityOrdering(position="outermost")

    async def before_run(self, ctx: RunContext[Any]) -> None:
        if not find_capability(ctx, BaseDurabilityCapability):
            raise PermanentError(codes.INVALID_STEP, "the agent of a chat needs HoldfastDurability")

    async def before_node_run(self, ctx: RunContext[Any], *, node: Any) -> Any:
        if isinstance(node, CallToolsNode):
            self._add_response(node.model_response)
        elif isinstance(node, ModelRequestNode) and self._previous:
            ctx.messages.extend([node.request, *self._previous[:-1]])
            node = ModelRequestNode(self._previous[-1])
            self._previous = []
        elif isinstance(node, ModelRequestNode) and self._has_response:
            self._has_response = False
            if self.draft.calls:
                self.draft.messages.pop()
            self.draft.messages.append(_dump(node.request))
            # Besides the results, the request may have a tool's files, or ask for another output.
            await self.draft.save(changed=len(node.request.parts) != len(self.draft.calls))
        return node

    async def after_run(self, ctx: RunContext[Any], *, result: Any) -> Any:
        if not self._has_response:  # `run_stream` has no node for the last one
            self._add_response(result.response)
        await self.draft.save(changed=False)
        return result

    def _add_response(self, response: messages.ModelResponse) -> None:
        self._has_response = True
        draft, message = self.draft, _dump(response)
        texts = (part for part in message["parts"] if part["part_kind"] in _TEXTS)
        draft.add_response([message], [(_TEXTS[t["part_kind"]], t["content"]) for t in texts])
        if all(part.part_kind == "thinking" for part in response.parts):
            draft.messages.pop()  # a provider may reject it in a history
        if not (calls := response.tool_calls):
            return
        results = _dump(ModelRequest([_result_of(each, NOT_RUN, "interrupted") for each in calls]))
        draft.messages.append(results)
        for part, result in zip(calls, results["parts"], strict=True):
            call = ChatCall(draft, part.tool_name, part.args_as_dict(), result)
            call.hidden = part.ui_visibility == "private"
            draft.calls[part.tool_call_id] = call

    async def wrap_tool_execute(
        self, ctx: RunContext[Any], *, call: Any, tool_def: Any, args: Any, handler: Any
    ) -> Any:
        in_chat = self.draft.calls.get(call.tool_call_id)
        if in_chat is None:  # another tool has called it
            return await handler(args)
        await in_chat.start("content")
        try:
            result = await handler(args)
        except ApprovalRequired:
            in_chat.result["content"] = NOT_RUN
            raise
        # The event of this result may wait for other tools, and a cancellation would drop it.
        if not isinstance(result, ToolDenied):
            value = result.return_value if isinstance(result, messages.ToolReturn) else result
            await self._finish(in_chat, _result_of(call, value, "success"))
        return result

    async def on_event(self, ctx: RunContext[Any], *, event: AgentStreamEvent) -> None:
        if isinstance(event, messages.ToolResultEvent):
            call = self.draft.calls.get(event.tool_call_id)
            if call and call.result["outcome"] != "success":
                await self._finish(call, event.part)

    async def _finish(self, call: ChatCall, result: messages.ToolReturnPart) -> None:
        call.result.update(_dump(ModelRequest([result]))["parts"][0])
        if result.outcome == "denied":
            call.decide(False)
        elif result.outcome != "success":
            call.fail()
        elif result.ui_visibility in ("redacted", "private"):
            call.succeed("The output is hidden.")
        else:
            call.succeed(result.model_response_str() if result.files else json_of(result.content))
        await self.draft.save()


def find_capability(ctx: RunContext[Any], wanted: type) -> Any:
    capabilities: list[AbstractCapability[Any]] = []
    if ctx.root_capability:
        ctx.root_capability.apply(capabilities.append)
    return next((each for each in capabilities if isinstance(each, wanted)), None)


def draft_of(ctx: RunContext[Any]) -> Draft | None:
    """Unlike a context variable, a capability does not reach the agents that a tool runs."""
    recorder = find_capability(ctx, _Recorder)
    return recorder.draft if recorder else None


def chat_call(ctx: RunContext[Any], part: messages.ToolCallPart) -> ChatCall | None:
    draft = draft_of(ctx)
    return draft.calls.get(part.tool_call_id) if draft else None


async def write_to_chat(
    ctx: RunContext[Any], events: AsyncIterable[AgentStreamEvent]
) -> AsyncIterator[AgentStreamEvent]:
    """Passes on the events of a model's response, inside the step of its request."""
    draft = draft_of(ctx)
    async for event in events:
        match event:
            case (
                messages.PartStartEvent(part=object(part_kind=kind, content=text))
                | messages.PartDeltaEvent(delta=object(part_delta_kind=kind, content_delta=text))
            ) if draft and text and kind in _TEXTS:
                draft.write({"type": _TEXTS[kind], "text": text})
        yield event


def _result_of(call: messages.ToolCallPart, value: object, outcome: Any) -> messages.ToolReturnPart:
    return messages.ToolReturnPart(
        call.tool_name, value, call.tool_call_id, outcome=outcome, ui_visibility=call.ui_visibility
    )


def _has_result(message: Message) -> bool:
    results = (part for part in message["parts"] if part["part_kind"] == "tool-return")
    return any(part.get("tool_kind") != "output" for part in results)


def _dump(message: messages.ModelMessage) -> Any:
    return ModelMessagesTypeAdapter.dump_python([message], mode="json")[0]
