import asyncio

import pytest

pytest.importorskip("pydantic_ai")

from pydantic_ai import Agent, ApprovalRequired, DeferredToolRequests, RunContext
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel as FakeModel
from support import crash, details_of, eventually

from holdfast_sdk import JobFailedError
from holdfast_sdk.pydantic_ai import HoldfastDurability


def refunder(effects, calls, *capabilities, output_type=str, **options):
    """Returns an agent whose model makes these tool calls at once, and repeats their results."""

    def respond(messages, info):
        if len(messages) == 1:
            return ModelResponse([ToolCallPart(tool, args) for tool, args in calls])
        return ModelResponse([TextPart("|".join(sorted(p.content for p in messages[-1].parts)))])

    agent = Agent(
        FunctionModel(respond, model_name="fake"),
        name="support",
        output_type=output_type,
        capabilities=[HoldfastDurability(**options), *capabilities],
    )

    @agent.tool_plain(requires_approval=True)
    def refund(cents: int, note: str = "") -> str:
        effects.append(cents)
        return f"refunded {cents}"

    @agent.tool
    async def credit(context: RunContext, cents: int) -> str:
        if cents > 100 and not context.tool_call_approved:
            raise ApprovalRequired(metadata={"limit": 100})
        effects.append(cents)
        return f"credited {cents}"

    @agent.tool_plain
    def broken(index: int) -> str:
        return {}[index]

    return agent


@pytest.fixture
def asked(app):
    """Waits until a job is suspended with this many questions, and returns them by their cents."""

    def asked(job, count):
        eventually(lambda: sum(bool(q.deadline) for q in app.sync.questions(job=job)) == count)
        eventually(lambda: app.sync.get(job).view.holder is None)
        return {question.payload["cents"]: question for question in app.sync.questions(job=job)}

    return asked


@pytest.mark.parametrize(("sync", "version"), [(False, 1), (True, None)])
def test_parallel_calls_become_questions(app, kind, start, effects, asked, version, sync):
    calls = [("refund", {"cents": 500}), ("refund", {"cents": 90_000})]
    calls += [("credit", {"cents": 1}), ("credit", {"cents": 200})]
    agent = refunder(effects, calls, approval_timeout=600)

    async def handler(run, _):
        output = (await agent.run("Refund.")).output
        await run.sleep("replay", 0.001)
        return output

    def sync_handler(run, _):
        with asyncio.Runner():  # it closes the event loop of run_sync
            return agent.run_sync("Refund.").output

    job = start(app.job(kind, version=version)(sync_handler if sync else handler))
    questions = asked(job, 3)
    titles = {cents: question.title for cents, question in questions.items()}
    assert titles == {500: "refund", 90_000: "refund", 200: "credit (limit: 100)"}
    app.sync.answer(questions[200], True)
    app.sync.answer(questions[90_000], False)
    assert asked(job, 1) == {500: questions[500]}
    assert effects == [1]
    app.sync.answer(questions[500], True)
    output = app.sync.result(job, timeout=20)
    assert output == "The tool call was denied.|credited 1|credited 200|refunded 500"
    assert sorted(effects) == [1, 200, 500]


def test_an_approved_tool_runs_once_despite_a_crash(app, kind, start, effects, asked):
    agent = refunder(effects, [("refund", {"cents": 500})], approval_timeout=600)
    crashed = []

    @app.job(kind, version=1)
    async def job(run, _):
        output = (await agent.run("Refund.")).output
        if not crashed:
            crashed.append(crash(run))
        return output

    submitted = start(job)
    app.sync.answer(asked(submitted, 1)[500], True)
    assert app.sync.result(submitted, timeout=20) == "refunded 500"
    assert (effects, len(crashed)) == ([500], 1)


@pytest.mark.parametrize(
    ("note", "reason"),
    [("", "not approved in time"), ("x" * (256 << 10), "cannot be shown")],
    ids=["expired", "too large"],
)
def test_a_call_without_an_answer_is_denied(app, kind, result, effects, note, reason):
    agent = refunder(effects, [("refund", {"cents": 5, "note": note})], approval_timeout=0.01)

    @app.job(kind, version=1)
    async def job(run, _):
        return (await agent.run("Refund.")).output

    assert reason in result(job)
    assert effects == []


def test_the_applications_own_handler_goes_first(app, kind, result, effects):
    own = HandleDeferredToolCalls(lambda _, requests: requests.build_results(approve_all=True))
    agent = refunder(effects, [("refund", {"cents": 5})], own, approval_timeout=600)

    @app.job(kind)
    async def job(run, _):
        return (await agent.run("Refund.")).output

    assert result(job) == "refunded 5"


def test_without_the_option_or_a_job_the_run_ends_with_the_requests(app, kind, result, effects):
    calls, output_type = [("refund", {"cents": 5})], [str, DeferredToolRequests]
    released = refunder(effects, calls, output_type=output_type)

    @app.job(kind)
    async def job(run, _):
        requests = (await released.run("Refund.")).output
        return [call.tool_name for call in requests.approvals]

    assert result(job) == ["refund"]
    outside = refunder(effects, calls, output_type=output_type, approval_timeout=600)
    assert isinstance(asyncio.run(outside.run("Refund.")).output, DeferredToolRequests)
    assert effects == []


def test_a_streamed_run_asks_too(app, kind, start, effects, asked):
    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability(approval_timeout=600)])

    @agent.tool_plain(requires_approval=True)
    def refund(cents: int) -> str:
        return "refunded"

    @app.job(kind, version=1)
    async def job(run, _):
        async with agent.run_stream("Refund.") as streamed:
            return await streamed.get_output()

    submitted = start(job)
    app.sync.answer(asked(submitted, 1)[0], True)
    assert "refunded" in app.sync.result(submitted, timeout=20)


def test_steps_show_the_model_the_tool_and_its_line(cluster, app, kind, start, effects):
    agent = refunder(effects, [("broken", {"index": 0})], tool_steps={"attempts": 1})

    @app.job(kind)
    async def job(run, _):
        await agent.run("Break.")

    submitted = start(job, worker={"record_arguments": True})
    with pytest.raises(JobFailedError, match="KeyError"):
        app.sync.result(submitted, timeout=20)
    model, tool = details_of(cluster, submitted)
    assert model == {"kind": "result", "title": "fake"}
    assert (tool["title"], tool["arguments"]) == ("broken", "{'index': 0}")
    assert tool["traceback"].endswith("in broken\n    return {}[index]\nKeyError: 0\n")
