"""Turns the tool calls of a Pydantic AI agent that require approval into questions."""

import asyncio
from typing import Any

from pydantic_ai import DeferredToolRequests, DeferredToolResults, RunContext, ToolDenied
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.messages import ToolCallPart

from . import _steps
from ._agent_replay import approval_name
from ._agent_tasks import run_on
from ._attempt import attempt_of
from ._errors import StepError
from ._frames import Position, position
from ._prompts import Prompt, encode_payload
from ._values import Duration


class Approvals(AbstractCapability[Any]):
    """It is a capability of its own, because `run_stream` changes for any that has this hook."""

    def __init__(self, agent_name: str, timeout: Duration) -> None:
        self._agent_name, self._timeout = agent_name, timeout

    @classmethod
    def get_serialization_name(cls) -> str | None:
        return None

    def get_ordering(self) -> CapabilityOrdering:
        """The application's own handlers go first, and may decide without a person."""
        return CapabilityOrdering(position="innermost")

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Any], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        where = position.get()
        if where is None or not requests.approvals:
            return None

        async def ask_all() -> list[bool | ToolDenied]:
            return await asyncio.gather(*(self._ask(where, call) for call in requests.approvals))

        decisions = await run_on(where.frame.attempt.loop, ask_all)
        ids = [call.tool_call_id for call in requests.approvals]
        return requests.build_results(approvals=dict(zip(ids, decisions, strict=True)))

    async def _ask(self, where: Position, call: ToolCallPart) -> bool | ToolDenied:
        # These are recorded. The validated arguments have defaults, which may differ in a replay.
        arguments = call.args_as_dict()
        try:
            encode_payload(arguments)
        except ValueError as error:  # the model has chosen them, so it gets the error
            return ToolDenied(f"The tool call cannot be shown to a person for approval: {error}.")
        name = approval_name(where, self._agent_name, call)
        prompt = Prompt(title=call.tool_name, payload=arguments, validate=True)
        try:
            approved: bool = await _steps.ask(
                attempt_of(where.frame), where, name, bool, lambda _: None, self._timeout, prompt
            )
        except StepError as error:
            if error.code != "no_answer":
                raise
            return ToolDenied("The tool call was not approved in time.")
        return approved
