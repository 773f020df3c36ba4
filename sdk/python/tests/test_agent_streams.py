"""Both Python integrations tell a whole response from a broken one, whatever the provider omits."""

import json

import pytest

pytest.importorskip("agents")
pytest.importorskip("pydantic_ai")

import agents
import httpx2
import pydantic_ai
from openai import AsyncOpenAI
from pydantic_ai.capabilities import ModelFallback
from pydantic_ai.exceptions import ModelAPIError
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.models.test import TestModel as FakeModel
from pydantic_ai.providers.openai import OpenAIProvider
from support import warnings_of

from holdfast_sdk import Backoff, StepError
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastDurability

agents.set_trace_processors([])

STEPS = {"attempts": 2, "backoff": Backoff(0.01)}
DONE = "[DONE]"
USAGE = {"prompt_tokens": 7, "completion_tokens": 3, "total_tokens": 10}
RESPONSE = {"id": "id", "model": "mock", "created_at": 1, "status": "in_progress", "output": []}
CREATED = {"type": "response.created", "response": RESPONSE}


async def with_openai_agents(client, is_chat, stream):
    model_type = agents.OpenAIChatCompletionsModel if is_chat else agents.OpenAIResponsesModel
    agent = agents.Agent("a", model=model_type("mock", client))
    return (await HoldfastRunner(stream=stream, model_steps=STEPS).run(agent, "Hello")).final_output


async def with_pydantic_ai(client, is_chat, stream, *capabilities, models=None):
    model_type = OpenAIChatModel if is_chat else OpenAIResponsesModel
    model = model_type("mock", provider=OpenAIProvider(openai_client=client))
    durability = HoldfastDurability(stream=stream, model_steps=STEPS, models=models)
    agent = pydantic_ai.Agent(model, name="a", capabilities=[*capabilities, durability])
    return (await agent.run("Hello")).output


def response_with(body):
    """A list has the events of a stream."""
    if not isinstance(body, list):
        headers = {"content-type": "application/json"}
        return httpx2.Response(200, text=json.dumps(body), headers=headers)
    text = "".join(f"data: {each if each == DONE else json.dumps(each)}\n\n" for each in body)
    return httpx2.Response(200, text=text, headers={"content-type": "text/event-stream"})


@pytest.fixture
def outcome(app, kind, result):
    """Returns the text or the error code, and the number of requests. The last body is repeated."""

    def outcome(converse, *bodies, version=1):
        requests = []
        stream = "out" if isinstance(bodies[0], list) else None
        is_chat = not stream or "choices" in bodies[0][0]

        def respond(request):
            requests.append(request)
            return response_with(bodies[: len(requests)][-1])

        @app.job(kind, version=version, attempts=1)
        async def job(run, _):
            async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as http:
                client = AsyncOpenAI(base_url="http://127.0.0.1/v1", api_key="x", http_client=http)
                try:
                    return await converse(client, is_chat, stream)
                except StepError as error:
                    return error.code
                except ModelAPIError as error:
                    return type(error).__name__

        return result(job, id=kind), len(requests)

    return outcome


def completion(text, reason="stop"):
    choice = {"index": 0, "message": {"role": "assistant", "content": text}}
    choices = [{**choice, "finish_reason": reason}]
    return {**chunk(), "object": "chat.completion", "choices": choices}


def chunk(text=None, reason=None, **fields):
    choice = {"index": 0, "delta": {"content": text}, "finish_reason": reason}
    return {"id": "id", "model": "mock", "created": 1, "choices": [choice], **fields}


WHOLE, RETRIED = ("Hi", 1), ("incomplete_response", 2)
DELTA = {"type": "response.output_text.delta", "item_id": "m", "content_index": 0, "delta": "Hi"}
STREAMS = {
    "no_usage": ([chunk("Hi"), chunk(reason="stop")], WHOLE),
    "no_finish_reason": ([chunk("Hi"), chunk(usage=USAGE)], WHOLE),
    "only_done": ([chunk("Hi"), DONE], WHOLE),
    "surrogates": ([chunk("\ud83d"), chunk("\ude00 \ud83d"), DONE], ("\U0001f600 \ufffd", 1)),
    "usage_in_every_delta": ([chunk("Hi", usage=USAGE)], RETRIED),
    "cut_off": ([chunk("Hi")], RETRIED),
    "error": ([chunk("Hi"), chunk(reason="error", usage=USAGE)], RETRIED),
    "abort": ([chunk("Hi"), chunk(reason="abort"), DONE], RETRIED),
    "repetition": ([chunk("Hi"), chunk(reason="repetition"), DONE], RETRIED),
    "responses_cut_off": ([CREATED, {**DELTA, "output_index": 0, "logprobs": []}], RETRIED),
}


@pytest.mark.parametrize("converse", [with_openai_agents, with_pydantic_ai])
@pytest.mark.parametrize(("events", "expected"), STREAMS.values(), ids=STREAMS)
def test_only_a_broken_stream_is_retried(outcome, converse, events, expected):
    assert outcome(converse, events) == expected


BROKEN = {
    "error": completion("partial", "error"),
    "overloaded": completion("partial", "insufficient_system_resource"),
    "repetition": completion("and so on and so on", "repetition"),
    "no_choices": {**completion(""), "choices": []},
    "only_an_error": {"error": {"code": 502, "message": "upstream"}},
}


@pytest.mark.parametrize("converse", [with_openai_agents, with_pydantic_ai])
@pytest.mark.parametrize("body", BROKEN.values(), ids=BROKEN)
def test_a_broken_plain_response_is_retried(outcome, converse, body):
    assert outcome(converse, body, completion("Hi \ud83d"), version=None) == ("Hi \ufffd", 2)


@pytest.mark.parametrize("converse", [with_openai_agents, with_pydantic_ai])
def test_only_an_unknown_finish_reason_gets_a_warning(outcome, cluster, app, kind, converse):
    async def thrice(*args):
        return [await converse(*args) for _ in range(3)]

    bodies = [completion("Hi", reason) for reason in ("length", "eos", "tired")]
    assert outcome(thrice, *bodies) == (["Hi"] * 3, 3)
    (warning,) = warnings_of(cluster, app.sync.get(kind))
    assert "unknown finish reason 'tired'" in warning


def test_a_fallback_takes_over_at_once_after_an_empty_response(outcome):
    spare = FakeModel(custom_output_text="spare")

    def converse(*args):
        return with_pydantic_ai(*args, ModelFallback(spare), models={"spare": spare})

    assert outcome(converse, BROKEN["no_choices"], version=None) == ("spare", 1)


def test_a_job_without_a_version_retries_an_unmarked_end(outcome):
    whole, cut = [chunk("Hi"), DONE], [chunk("H", usage=USAGE)]
    assert outcome(with_pydantic_ai, cut, whole, version=None) == ("Hi", 2)


@pytest.mark.parametrize("code", ["ModelBehaviorError", "APIError"])
def test_a_request_that_is_rejected_within_its_stream_is_not_retried(outcome, code):
    error = {"code": "context_length_exceeded", "message": "too long"}
    failed = {**RESPONSE, "status": "failed", "error": error}
    events = {
        "ModelBehaviorError": {"type": "response.failed", "response": failed},
        "APIError": {"type": "error", "error": error},
    }
    assert outcome(with_openai_agents, [CREATED, events[code]]) == (code, 1)


@pytest.mark.parametrize(("retries", "warnings"), [(2, 1), (0, 0)])
def test_a_client_that_retries_by_itself_is_reported_once(outcome, caplog, retries, warnings):
    async def converse(client, *args):
        client = client.with_options(max_retries=retries)
        return [await with_pydantic_ai(client, *args) for _ in range(2)]

    assert outcome(converse, completion("Hi")) == (["Hi", "Hi"], 2)
    assert caplog.text.count("retries by itself") == warnings
