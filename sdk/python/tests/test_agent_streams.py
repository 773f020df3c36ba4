"""Both Python integrations tell a whole stream from a broken one, whatever the provider omits."""

import json

import pytest

pytest.importorskip("agents")
pytest.importorskip("pydantic_ai")

import agents
import httpx2
import pydantic_ai
from openai import AsyncOpenAI
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.openai import OpenAIProvider

from holdfast_sdk import Backoff, StepError
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastDurability

agents.set_trace_processors([])

OPTIONS = {"stream": "out", "model_steps": {"attempts": 2, "backoff": Backoff(0.01)}}
USAGE = {"prompt_tokens": 7, "completion_tokens": 3, "total_tokens": 10}
RESPONSE = {"id": "id", "model": "mock", "created_at": 1, "status": "in_progress", "output": []}
CREATED = {"type": "response.created", "response": RESPONSE}


async def with_openai_agents(client, is_chat):
    model_type = agents.OpenAIChatCompletionsModel if is_chat else agents.OpenAIResponsesModel
    agent = agents.Agent("a", model=model_type("mock", client))
    return (await HoldfastRunner(**OPTIONS).run(agent, "Hello")).final_output


async def with_pydantic_ai(client, is_chat):
    model_type = OpenAIChatModel if is_chat else OpenAIResponsesModel
    model = model_type("mock", provider=OpenAIProvider(openai_client=client))
    agent = pydantic_ai.Agent(model, name="a", capabilities=[HoldfastDurability(**OPTIONS)])
    return (await agent.run("Hello")).output


@pytest.fixture
def outcome(app, kind, result):
    """Returns the text or the error code, and the number of requests that got these events."""

    def outcome(converse, events):
        requests = []

        def respond(request):
            requests.append(request)
            text = "".join(f"data: {json.dumps(event)}\n\n" for event in events)
            return httpx2.Response(200, text=text, headers={"content-type": "text/event-stream"})

        @app.job(kind, version=1, attempts=1)
        async def job(run, _):
            async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as http:
                client = AsyncOpenAI(base_url="http://127.0.0.1/v1", api_key="x", http_client=http)
                try:
                    return await converse(client, "choices" in events[0])
                except StepError as error:
                    return error.code

        return result(job), len(requests)

    return outcome


def chunk(text=None, reason=None, **fields):
    choice = {"index": 0, "delta": {"content": text}, "finish_reason": reason}
    return {"id": "id", "model": "mock", "created": 1, "choices": [choice], **fields}


WHOLE, RETRIED = ("Hi", 1), ("incomplete_response", 2)
DELTA = {"type": "response.output_text.delta", "item_id": "m", "content_index": 0, "delta": "Hi"}
STREAMS = {
    "no_usage": ([chunk("Hi"), chunk(reason="stop")], WHOLE),
    "no_finish_reason": ([chunk("Hi"), chunk(usage=USAGE)], WHOLE),
    "cut_off": ([chunk("Hi")], RETRIED),
    "error": ([chunk("Hi"), chunk(reason="error", usage=USAGE)], RETRIED),
    "responses_cut_off": ([CREATED, {**DELTA, "output_index": 0, "logprobs": []}], RETRIED),
}


@pytest.mark.parametrize("converse", [with_openai_agents, with_pydantic_ai])
@pytest.mark.parametrize(("events", "expected"), STREAMS.values(), ids=STREAMS)
def test_only_a_broken_stream_is_retried(outcome, converse, events, expected):
    assert outcome(converse, events) == expected


def test_usage_in_every_delta_does_not_end_a_stream(outcome):
    assert outcome(with_openai_agents, [chunk("Hi", usage=USAGE)]) == RETRIED


@pytest.mark.parametrize("code", ["ModelBehaviorError", "APIError"])
def test_a_request_that_is_rejected_within_its_stream_is_not_retried(outcome, code):
    error = {"code": "context_length_exceeded", "message": "too long"}
    failed = {**RESPONSE, "status": "failed", "error": error}
    events = {
        "ModelBehaviorError": {"type": "response.failed", "response": failed},
        "APIError": {"type": "error", "error": error},
    }
    assert outcome(with_openai_agents, [CREATED, events[code]]) == (code, 1)
