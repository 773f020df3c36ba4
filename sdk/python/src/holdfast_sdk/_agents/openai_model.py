"""Makes each model request of the OpenAI Agents SDK a step."""

import dataclasses
import email.utils
import json
import re
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import suppress
from typing import Any

import agents
from agents import Model, ModelResponse, ModelSettings, TResponseInputItem, Usage
from openai.types.responses import Response
from pydantic import TypeAdapter

from .. import codes
from .._engine.frames import Position
from .._errors import PauseKey, PermanentError, RetryableError, text_of
from .._jobs.meter import Needs, needs_of
from .._values.codec import Message
from .errors import is_account_problem, reports_rate_limit
from .openai_chat import with_checked_responses
from .openai_settings import Settings, current_position, reject
from .openai_tools import check_durable
from .openai_turn import DELTAS
from .records import REQUEST, RequestRecord, digest_of, names_in
from .steps import (
    BYTES_PER_TOKEN,
    DEFAULT_PAUSE_SECONDS,
    FILE_TOKENS,
    LONGEST_RETRY_AFTER_SECONDS,
    REJECTIONS,
    agent_step,
    estimate_for,
    needs_estimate,
    report_usage,
    storable,
    stream_at,
    token_units,
)

_Input = str | list[TResponseInputItem]

_USAGE = TypeAdapter(Usage)
# Only its message shows that a response has exceeded max_tokens, as a paid retry would too.
_TRUNCATED = re.compile(r"finish_reason='length'|response\.incomplete")
# These come after the status 200 in a failed response or an event, but blame the request.
_REJECTED = re.compile(r"\bcode='?(context_length_exceeded|invalid_prompt)\b")
_FILE_TYPES = ("input_image", "input_file", "input_audio")


class DurableProvider(agents.ModelProvider):
    def __init__(self, provider: agents.ModelProvider, settings: Settings, prompt: _Input) -> None:
        self._provider, self._settings, self._prompt = provider, settings, prompt

    def get_model(self, model_name: str | None) -> Model:
        return DurableModel(self._provider.get_model(model_name), self._settings, self._prompt)


class DurableModel(Model):
    def __init__(self, model: Model, settings: Settings, prompt: _Input) -> None:
        """`prompt` is the input of the run, which tells its records from those of another."""
        self._model, self._settings = model, settings
        self._streams = settings.stream is not None or settings.draft is not None
        self._prompt = digest_of(_latest_user_text(prompt))

    def get_default_model_settings(self) -> ModelSettings | None:
        return self._model.get_default_model_settings()

    def _get_request_settings(self, settings: ModelSettings, **options: Any) -> ModelSettings:
        return self._model._get_request_settings(settings, **options)

    async def _cleanup_on_run_end(self, owner: object) -> None:
        await self._model._cleanup_on_run_end(owner)

    def stream_response(self, *args: Any, **options: Any) -> AsyncIterator[Any]:
        reject("Runner.run_streamed", "pass stream= to HoldfastRunner")

    async def get_response(
        self,
        system_instructions: str | None,
        input: _Input,
        model_settings: ModelSettings,
        tools: list[agents.Tool],
        output_schema: agents.AgentOutputSchemaBase | None,
        handoffs: list[agents.Handoff[Any, Any]],
        tracing: agents.ModelTracing,
        **extras: Any,
    ) -> ModelResponse:
        for tool in tools:
            check_durable(tool)
        if model_settings.timeout is not None:
            reject("the timeout in ModelSettings", 'pass model_steps={"timeout": ...}')
        if self._streams and model_settings.include_usage is None:
            model_settings = dataclasses.replace(model_settings, include_usage=True)
        args = system_instructions, input, model_settings, tools, output_schema, handoffs, tracing

        where = current_position()
        name = names_in(where).take(self._settings.name + REQUEST)
        offered = {tool.name for tool in tools} | {handoff.tool_name for handoff in handoffs}
        request = None
        if isinstance(where, Position):
            request = RequestRecord(where, name, {"prompt": self._prompt}, offered)
        options = self._settings.model_steps.copy()
        options.setdefault("title", str(getattr(self._model, "model", type(self._model).__name__)))
        if needs_estimate(where, options, name):
            size = _size([system_instructions, input, _schemas(tools, output_schema)])
            estimate = estimate_for(size, model_settings.max_tokens)
            options["estimate"] = {**estimate, **needs_of(options).estimate}

        async def send() -> Any:
            events: set[str] = set()
            try:
                response = await self._request(args, extras, events)
            except Exception as error:
                has_output = any(each.endswith(".delta") for each in events)
                if failure := _failure_for(error, needs_of(options), has_output):
                    raise failure from error
                raise
            report_usage(token_units(response.usage.input_tokens, response.usage.output_tokens))
            record = storable(_record_of(response))
            if request:
                request.note_response(_tools_called_in(record))
            return record

        if draft := self._settings.draft:
            await draft.settle(input)
            response = _response_in(await agent_step(where, name, send, (), options, {}))
            draft.add_items(response.to_input_items(), handoffs)
            return response
        if request is None:
            return _response_in(await agent_step(where, name, send, (), options, {}))
        request.check_prompt()
        record = await agent_step(where, name, send, (), options, request.hints)
        request.check_tools(_tools_called_in(record))
        return _response_in(record)

    async def _request(
        self, args: tuple[Any, ...], extras: Mapping[str, Any], events: set[str]
    ) -> ModelResponse:
        """Adds the types of a stream's events to `events`."""
        model = with_checked_responses(self._model)
        if not self._streams:
            return await model.get_response(*args, **extras)
        stream, draft = self._settings.stream, self._settings.draft
        out = None if stream is None else stream_at(current_position(), stream)
        if draft:
            draft.begin_request()
        response, items = None, []
        async for event in model.stream_response(*args, **extras):
            if getattr(event, "delta", None) != "":
                events.add(event.type)
            if draft and event.type in DELTAS and (text := getattr(event, "delta", "")):
                draft.write({"type": DELTAS[event.type], "text": text})
            if out and event.type == "response.output_text.delta":
                out.write(event.delta)
            elif event.type == "response.output_item.done":
                items.append(event.item)
            elif event.type == "response.completed":
                response = event.response
        if response is None:
            raise RetryableError(codes.INCOMPLETE_RESPONSE, "the model's stream has ended early")
        # Some providers leave the items out of the last event.
        return ModelResponse(response.output or items, _usage_of(response), response.id)


def _usage_of(response: Response) -> Usage:
    """Providers leave out counts, which must not fail a response that has been paid for."""
    counts = response.usage.model_dump(exclude_none=True) if response.usage else {}
    defaults = _USAGE.dump_python(Usage(requests=1))
    for details in ("input_tokens_details", "output_tokens_details"):
        counts[details] = {**defaults[details], **counts.get(details, {})}
    return _USAGE.validate_python({**defaults, **counts})


def _record_of(response: ModelResponse) -> Message:
    return {
        "output": [item.model_dump(mode="json", exclude_unset=True) for item in response.output],
        "usage": _USAGE.dump_python(response.usage, mode="json"),
        "response_id": response.response_id,
        "request_id": response.request_id,
        "checkpoint_reason": response.checkpoint_reason,
        "end_turn": response.end_turn,
    }


def _response_in(record: Message) -> ModelResponse:
    # Like the OpenAI client, this does not validate items, which vary between providers.
    output = Response.construct(output=record["output"]).output
    return ModelResponse(**{**record, "output": output})


def _tools_called_in(record: Message) -> set[str]:
    return {item["name"] for item in record["output"] if item.get("type") == "function_call"}


def _latest_user_text(input: _Input) -> Iterator[str]:
    items: list[Any] = [{"role": "user", "content": input}] if isinstance(input, str) else input
    asked = [item for item in items if isinstance(item, dict) and item.get("role") == "user"]
    for item in asked[-1:]:
        yield json.dumps(item.get("content"), sort_keys=True, default=str)


def _schemas(tools: list[agents.Tool], output: agents.AgentOutputSchemaBase | None) -> list[object]:
    functions = (tool for tool in tools if isinstance(tool, agents.FunctionTool))
    schemas: list[object] = [[f.name, f.description, f.params_json_schema] for f in functions]
    if output and not output.is_plain_text():
        schemas.append(output.json_schema())
    return schemas


def _size(value: object) -> int:
    """Returns about how many bytes of text a value is worth."""
    match value:
        case None:
            return 0
        case {"type": kind} if kind in _FILE_TYPES:
            return FILE_TOKENS * BYTES_PER_TOKEN
        case Mapping():
            return _size(list(value.items()))
        case list() | tuple():
            return sum(_size(item) + 1 for item in value)
    return len(str(value).encode(errors="replace"))


def _failure_for(error: Exception, needs: Needs, has_output: bool) -> Exception | None:
    """Returns the error that tells the step how to retry, or None for the default."""
    code, message = type(error).__name__, text_of(error)
    status = getattr(error, "status_code", None)
    if status is None and _REJECTED.search(f"code={getattr(error, 'code', None)} {message}"):
        return PermanentError(code, message)
    if status is None and not has_output and reports_rate_limit(error):
        status = 429
    elif isinstance(error, agents.ModelBehaviorError) and not _TRUNCATED.search(message):
        return RetryableError(code, message)  # as for a provider's error in a 200 response
    elif isinstance(error, agents.AgentsException):
        return PermanentError(code, message)
    if not isinstance(status, int):
        return None
    if 400 <= status < 500:  # the provider has not processed it
        report_usage(dict.fromkeys(needs.estimate, 0))
    if status in REJECTIONS and not is_account_problem(error):
        return PermanentError(code, message)
    after = _retry_after(getattr(getattr(error, "response", None), "headers", {}))
    if status == 429 and needs.limit_keys:
        return PauseKey(needs.limit_keys[0], after or DEFAULT_PAUSE_SECONDS, message, code)
    return RetryableError(code, message, after)


def _retry_after(headers: Mapping[str, str]) -> float | None:
    """The header has seconds or a date, and OpenAI adds one with milliseconds."""
    delay = 0.0
    with suppress(KeyError, ValueError):
        delay = email.utils.parsedate_to_datetime(headers["retry-after"]).timestamp() - time.time()
    with suppress(KeyError, ValueError):
        delay = float(headers["retry-after"])
    with suppress(KeyError, ValueError):
        delay = float(headers["retry-after-ms"]) / 1000
    return min(delay, LONGEST_RETRY_AFTER_SECONDS) if delay > 0 else None
