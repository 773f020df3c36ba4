"""Limits, budgets and usage of Pydantic AI agents."""

import threading
import time
from decimal import Decimal

import pytest

pytest.importorskip("pydantic_ai")

from pydantic_ai import Agent, BinaryContent
from pydantic_ai.exceptions import ModelHTTPError, UsageLimitExceeded
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import DeltaToolCall, FunctionModel
from pydantic_ai.models.test import TestModel as FakeModel
from pydantic_ai.usage import RequestUsage, UsageLimits
from support import proxy, running

from holdfast_sdk import Backoff, Holdfast, JobFailedError, StepError, pydantic_ai
from holdfast_sdk.pydantic_ai import HoldfastDurability

USAGE = RequestUsage(input_tokens=70, output_tokens=30)


def reply(messages, info):
    return ModelResponse([TextPart("hi")], usage=USAGE)


@pytest.mark.parametrize("mode", ["plain", "streamed"])
def test_an_agent_without_limits_reports_tokens_and_needs_no_permit(cluster, kind, mode):
    requests = []
    durability = HoldfastDurability(stream="out" if mode == "streamed" else None)
    agent = Agent(FakeModel(), name="a", capabilities=[durability])
    with proxy(cluster.urls[0], intercept=lambda _, request: requests.append(request)) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run, _):
            usage = (await agent.run("Hello?")).usage
            return usage.input_tokens, usage.output_tokens

        with running(app):
            submitted = app.sync.submit(job, None)
            input, output = app.sync.result(submitted, timeout=20)
        usage = app.sync.get(submitted).usage
    assert input > 0
    units = {"tokens": input + output, "input_tokens": input, "output_tokens": output}
    assert usage == units
    assert b"permit" not in b"".join(requests)


@pytest.mark.parametrize("mode", ["plain", "streamed", "in a tool"])
def test_a_budget_stops_a_runaway_agent(app, kind, start, mode):
    def respond(messages, info):
        return ModelResponse([ToolCallPart("again")], usage=USAGE)

    async def stream(messages, info):
        yield {0: DeltaToolCall("again", "{}")}

    agent = Agent(
        FunctionModel(respond, stream_function=stream),
        name="runaway",
        model_settings={"max_tokens": 200},
        capabilities=[HoldfastDurability(stream="out" if mode == "streamed" else None)],
    )
    agent.tool_plain(lambda: "more", name="again")
    outer = Agent(FakeModel(), name="outer", capabilities=[HoldfastDurability()])

    @outer.tool_plain
    async def delegate() -> str:
        return (await agent.run("Go.")).output

    @app.job(kind, version=1, budget={"tokens": 1200 if mode == "in a tool" else 500})
    async def job(run, _):
        await (outer if mode == "in a tool" else agent).run("Go.")

    submitted = start(job)
    with pytest.raises(JobFailedError) as failed:
        app.sync.result(submitted, timeout=20)
    found = app.sync.get(submitted)
    assert (failed.value.code, found.attempts) == ("budget_exhausted", 1)
    assert 0 <= found.budgets[0].total["tokens"] - found.usage["tokens"] < 300


@pytest.mark.parametrize(
    ("prompt", "estimate", "fits"),
    [
        ("x" * 400, None, True),
        ("x" * 4000, None, False),
        ("x" * 4000, {"tokens": 10}, True),
        (["x", BinaryContent(b"x", media_type="image/png")], None, False),
    ],
    ids=["short", "long", "overridden", "image"],
)
def test_the_estimate_has_the_input_and_max_tokens(app, kind, result, prompt, estimate, fits):
    durability = HoldfastDurability(model_steps={"estimate": estimate})
    model = FunctionModel(reply, settings={"max_tokens": 300})
    agent = Agent(model, name="a", capabilities=[durability])

    @app.job(kind, budget={"tokens": 500})
    async def job(run, _):
        try:
            return (await agent.run(prompt)).output
        except StepError as error:
            return error.code

    assert result(job) == ("hi" if fits else "budget_exhausted")


@pytest.mark.parametrize("headers", [{"retry-after": "1"}, None])
def test_a_429_pauses_the_first_key_and_costs_nothing(app, kind, start, headers, monkeypatch):
    monkeypatch.setattr(pydantic_ai, "DEFAULT_PAUSE_SECONDS", 0.4)
    times = []

    def respond(messages, info):
        times.append(time.monotonic())
        if len(times) == 1:
            raise ModelHTTPError(429, "fake", headers=headers)
        return reply(messages, info)

    steps = {"limit_keys": [kind, f"{kind}-other"], "attempts": 1}
    durability = HoldfastDurability(model_steps=steps)
    agent = Agent(FunctionModel(respond), name="a", capabilities=[durability])

    @app.job(kind, version=1)
    async def job(run, _):
        with pytest.raises(ModelHTTPError, match="429"):
            await agent.run("Hello?")
        await agent.run("Hello?")

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    assert times[1] - times[0] > (0.9 if headers else 0.3)
    assert app.sync.get(submitted).usage["tokens"] == 100


@pytest.mark.parametrize("second", [429, 500])
def test_a_fallback_model_pauses_its_key_if_all_models_are_limited(app, kind, start, second):
    def failing(status, seconds):
        def respond(messages, info):
            raise ModelHTTPError(status, "fake", headers={"retry-after": seconds})

        return FunctionModel(respond)

    durability = HoldfastDurability(model_steps={"limit_keys": [kind], "attempts": 1})
    model = FallbackModel(failing(429, "600"), failing(second, "1"))
    agent = Agent(model, name="a", capabilities=[durability])

    @app.job(kind, version=1)
    async def job(run, _):
        with pytest.raises(StepError) as failed:
            await agent.run("Hello?")
        await run.step("next", lambda: None, limit_keys=[kind])
        return failed.value.code

    began = time.monotonic()
    submitted = start(job)
    code = app.sync.result(submitted, timeout=20)
    charged = app.sync.get(submitted).usage.get("tokens", 0) > 0
    assert (code, charged) == (
        ("rate_limited", False) if second == 429 else ("handler_failed", True)
    )
    assert second != 429 or time.monotonic() - began > 1


@pytest.mark.parametrize(
    ("model", "cost", "stream", "charge"),
    [
        ("unknown", Decimal("0.0003001"), None, 301),
        ("gpt-4o", None, None, 475),
        ("unknown", None, None, 400),
        ("unknown", None, "out", 400),
    ],
    ids=["reported", "priced", "unpriced", "streamed"],
)
def test_a_budget_of_money_stops_an_agent(app, kind, start, model, cost, stream, charge):
    def respond(messages, info):
        usage = RequestUsage(input_tokens=70, output_tokens=30, cost=cost)
        return ModelResponse([ToolCallPart("again")], usage=usage)

    async def chunks(messages, info):
        yield {0: DeltaToolCall("again", "{}")}

    steps = {"estimate": {"microdollars": 400}}
    agent = Agent(
        FunctionModel(respond, stream_function=chunks, model_name=model),
        name="a",
        capabilities=[HoldfastDurability(model_steps=steps, stream=stream)],
    )
    agent.tool_plain(lambda: "more", name="again")

    @app.job(kind, version=1, budget={"microdollars": 900})
    async def job(run, _):
        await agent.run("Go.")

    submitted = start(job)
    with pytest.raises(JobFailedError, match="budget_exhausted"):
        app.sync.result(submitted, timeout=20)
    assert app.sync.get(submitted).usage["microdollars"] == 2 * charge


@pytest.mark.parametrize(
    ("options", "code", "attempts"),
    [
        ({"version": 1}, "UsageLimitExceeded", 1),
        ({"budget": {"calls": 1}}, "UsageLimitExceeded", 1),
        ({}, "handler_failed", 2),
    ],
    ids=["versioned", "budgeted", "neither"],
)
def test_a_usage_limit_is_final(app, kind, start, effects, options, code, attempts):
    agent = Agent(FunctionModel(reply), name="a", capabilities=[HoldfastDurability()])

    @app.job(kind, attempts=2, backoff=Backoff(0.001), **options)
    async def job(run, _):
        try:
            await agent.run("Go.", usage_limits=UsageLimits(total_tokens_limit=10))
        except UsageLimitExceeded:
            effects.append("caught")
            raise

    with pytest.raises(JobFailedError) as failed:
        app.sync.result(start(job), timeout=20)
    assert (failed.value.code, len(effects)) == (code, attempts)


def test_a_sync_tool_with_a_permit_is_awaited_after_its_timeout(app, kind, result):
    returned = threading.Event()
    steps = {"once": True, "timeout": 0.2}
    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability(tool_steps=steps)])
    runs = []

    @agent.tool_plain
    def slow() -> str:
        while not any(frame.interrupted for frame in runs[0]._attempt.frames()):
            time.sleep(0.01)
        time.sleep(0.2)
        returned.set()
        return "late"

    @app.job(kind)
    async def job(run, _):
        runs.append(run)
        with pytest.raises(StepError, match="outcome_unknown"):
            await agent.run("Go.")
        return returned.is_set()

    assert result(job)
