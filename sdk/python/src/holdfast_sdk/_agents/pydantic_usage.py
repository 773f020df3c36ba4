"""Estimates the tokens of a Pydantic AI model request, and reads the usage of its response."""

import dataclasses
import math
from collections.abc import Mapping, Sequence
from typing import Any

from pydantic_ai.messages import (
    BinaryContent,
    FileUrl,
    ModelMessage,
    ModelMessagesTypeAdapter,
    ModelResponse,
)
from pydantic_ai.models import ModelRequestParameters

from .steps import BYTES_PER_TOKEN, FILE_TOKENS, estimate_for, token_units

MONEY = "microdollars"

# The fields of a message's parts that the model reads.
_TEXT_FIELDS = ("content", "tool_name", "args")


def estimate_of(
    messages: Sequence[ModelMessage], offer: ModelRequestParameters, max_tokens: int | None
) -> dict[str, int]:
    return estimate_for(_input_bytes(messages, offer), max_tokens)


def usage_in(response: Any) -> dict[str, int]:
    """Takes the JSON of a response. If the provider has sent no counts, the estimate stands."""
    usage = response.get("usage") or {}
    input, output = (max(0, int(usage.get(f"{side}_tokens") or 0)) for side in ("input", "output"))
    return token_units(input, output)


def cost_in(response: Any) -> dict[str, int]:
    """Takes the JSON of a response. If its price is unknown, the estimate stands."""
    try:
        (message,) = ModelMessagesTypeAdapter.validate_python([{**response, "parts": []}])
        assert isinstance(message, ModelResponse)
        dollars = message.usage.cost
        if dollars is None and usage_in(response):
            dollars = message.cost().total_price
        return {} if dollars is None else {MONEY: max(0, math.ceil(dollars * 1_000_000))}
    except Exception:  # the request has been paid for, so a price list must not fail its step
        return {}


def _input_bytes(messages: Sequence[ModelMessage], offer: ModelRequestParameters) -> int:
    tools = [
        (tool.name, tool.description, tool.parameters_json_schema)
        for tool in offer.tool_defs.values()
    ]
    schema = offer.output_object.json_schema if offer.output_object else None
    parts = [*(offer.instruction_parts or ()), *(p for each in messages for p in each.parts)]
    texts = [getattr(part, name, None) for part in parts for name in _TEXT_FIELDS]
    return _size([tools, schema, texts])


def _size(value: object) -> int:
    """Returns about how many bytes of text a value is worth."""
    match value:
        case None:
            return 0
        case str():
            return len(value.encode(errors="replace"))
        case BinaryContent() | FileUrl():
            return FILE_TOKENS * BYTES_PER_TOKEN
        case Mapping():
            return _size(list(value.items()))
        case list() | tuple():
            return sum(_size(item) + 1 for item in value if item is not None)
    if dataclasses.is_dataclass(value):
        return _size([getattr(value, field.name) for field in dataclasses.fields(value)])
    return _size(str(value))
