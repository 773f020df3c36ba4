"""A model that needs no API key. It requests a refund for the order that a message names."""

import json
import re
from collections.abc import AsyncIterator

from pydantic_ai.messages import ModelMessage, ToolReturnPart, UserPromptPart
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, DeltaToolCalls, FunctionModel


async def respond(
    messages: list[ModelMessage], _: AgentInfo
) -> AsyncIterator[str | DeltaToolCalls]:
    match messages[-1].parts[-1]:
        case UserPromptPart(content=str(text)) if order := re.search(r"order (\d+)", text):
            arguments = json.dumps({"order": order[1], "cents": 2500})
            yield {0: DeltaToolCall("refund", arguments)}
            return
        case ToolReturnPart(outcome="success", content=receipt):
            reply = f"I have {receipt}."
        case ToolReturnPart():
            reply = "Sorry, the refund was not approved."
        case _ if len(messages) > 1:
            reply = "Is there anything else?"
        case _:
            reply = "Which order is this about?"
    for word in re.findall(r"\S+ ?", reply):
        yield word


model = FunctionModel(stream_function=respond, model_name="mock")
