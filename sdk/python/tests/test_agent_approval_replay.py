"""A replay decides anew whether a tool call needs approval, and the record must win."""

from types import SimpleNamespace

import pytest

pytest.importorskip("pydantic_ai")

from pydantic_ai import Agent, ApprovalRequired, DeferredToolRequests, RunContext, Tool
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.toolsets import AbstractToolset, FunctionToolset, WrapperToolset
from support import cli, eventually

from holdfast_sdk.pydantic_ai import HoldfastDurability

DENIED = "The tool call was denied."


class CustomToolset(AbstractToolset):
    """Pydantic AI does not make steps of its calls."""

    id = None

    def __init__(self, tools):
        self._tools = tools

    async def get_tools(self, ctx):
        return await self._tools.get_tools(ctx)

    async def call_tool(self, *args):
        return await self._tools.call_tool(*args)


class ScopedToolset(WrapperToolset):
    """Runs each call in a scope of its own, which the call's question is not in."""

    async def call_tool(self, name, args, ctx, tool):
        with ctx.deps.scope(f"tool {ctx.tool_call_approved}"):
            return await super().call_tool(name, args, ctx, tool)


def agent_with(settings, effects, responses):
    """Returns an agent whose model asks for these refunds, and reuses its IDs in each response."""

    def respond(messages, info):
        amounts = responses[len(messages) // 2 :]
        if not amounts:
            return ModelResponse([TextPart("done")])
        calls = enumerate(amounts[0])
        return ModelResponse([ToolCallPart("pay_refund", {"cents": n}, f"c{i}") for i, n in calls])

    async def refund(context: RunContext, cents: int) -> str:
        if settings.by == "tool" and not context.tool_call_approved:
            raise ApprovalRequired
        effects.append(cents)
        return f"refunded {cents}"

    def approve_small(_, requests):
        small = [each for each in requests.approvals if each.args["cents"] <= settings.limit]
        return requests.build_results(approvals={each.tool_call_id: True for each in small})

    declared = settings.by == "handler" or (settings.by == "deploy" and settings.limit < 500)
    tools = FunctionToolset([Tool(refund, requires_approval=declared)], id="tools")
    if settings.by == "custom":
        tools = CustomToolset(tools)
    if settings.by in ("toolset", "custom", "scope"):
        tools = tools.approval_required(lambda _, __, args: args["cents"] > settings.limit)
    if settings.by == "scope":
        tools = ScopedToolset(tools)
    capabilities = [HoldfastDurability(approval_timeout=settings.timeout)]
    if settings.by in ("handler", "tool"):
        capabilities.append(HandleDeferredToolCalls(approve_small))
    return Agent(
        FunctionModel(respond, model_name="fake"),
        name="support",
        output_type=[str, DeferredToolRequests],
        toolsets=[tools.prefixed("pay")],
        capabilities=capabilities,
    )


@pytest.fixture
def play(app, kind, start, effects):
    """Starts a job that runs the agent, and then asks "next". It returns the tools' results."""

    def play(by, version, responses, limit=100, timeout=600):
        settings = SimpleNamespace(by=by, limit=limit, timeout=timeout)

        @app.job(kind, version=version)
        async def handler(run, _):
            result = await agent_with(settings, effects, responses).run("Refund.", deps=run)
            await run.ask("next", bool, timeout=600)
            return [part.content for each in result.all_messages()[2::2] for part in each.parts]

        return start(handler), settings

    return play


@pytest.fixture
def question(app):
    """Waits until a job is suspended with the question about this amount, or else with "next"."""

    def question(job, cents=None):
        def find():
            payload = cents and {"cents": cents}
            return [q for q in app.sync.questions(job=job) if q.deadline and q.payload == payload]

        (found,) = eventually(find)
        eventually(lambda: app.sync.get(job).view.holder is None)
        return found

    return question


@pytest.mark.parametrize(
    ("by", "version"),
    [
        ("handler", None),
        ("toolset", None),
        ("custom", None),
        ("scope", None),
        ("deploy", 1),
        ("tool", 1),
    ],
)
def test_a_rejection_outlasts_the_need_for_approval(app, play, question, effects, by, version):
    job, settings = play(by, version, [[500]])
    app.sync.answer(question(job, 500), False)
    last = question(job)
    settings.limit = 1000
    app.sync.answer(last, True)
    assert (app.sync.result(job, timeout=20), effects) == ([DENIED], [])


def test_an_expired_question_stays_a_denial(app, play, question, effects):
    job, settings = play("handler", None, [[500]], timeout=0.01)
    last = question(job)
    settings.limit = 1000
    app.sync.answer(last, True)
    assert app.sync.result(job, timeout=20) == ["The tool call was not approved in time."]
    assert effects == []


@pytest.mark.parametrize("by", ["handler", "toolset"])
def test_an_open_question_is_still_awaited(app, play, question, effects, by):
    job, settings = play(by, 1, [[500, 600]])
    first, second = question(job, 500), question(job, 600)
    settings.limit = 1000
    app.sync.answer(first, True)
    question(job, 600)
    app.sync.answer(second, False)
    app.sync.answer(question(job), True)
    assert (app.sync.result(job, timeout=20), effects) == (["refunded 500", DENIED], [500])


def test_a_question_belongs_to_one_use_of_an_id(app, play, question, effects):
    job, settings = play("toolset", 1, [[5], [500], [600], [6]])
    app.sync.answer(question(job, 500), False)
    app.sync.answer(question(job, 600), True)
    last = question(job)
    settings.limit = 550
    app.sync.answer(last, True)
    assert app.sync.result(job, timeout=20) == ["refunded 5", DENIED, "refunded 600", "refunded 6"]
    assert effects == [5, 600, 6]


@pytest.mark.usefixtures("short_expiry")
def test_a_lenient_release_obeys_the_rejection(cluster, app, play, question, effects):
    job, settings = play("handler", 1, [[500, 9000]])
    app.sync.answer(question(job, 500), False)
    app.sync.answer(question(job, 9000), False)
    last = question(job)
    settings.limit = 1000  # the two questions are no longer asked together
    app.sync.answer(last, True)
    eventually(lambda: app.sync.get(job).error_code == "replay_diverged")
    cli("--addrs", cluster.addrs[0], "job", "release", job.id, "--lenient")
    assert (app.sync.result(job, timeout=20), effects) == ([DENIED, DENIED], [])


@pytest.mark.parametrize(("by", "version"), [("handler", 1), ("deploy", None)])
def test_a_call_that_has_run_is_not_asked_about(app, play, question, effects, by, version):
    job, settings = play(by, version, [[500], [600]], limit=1000)
    last = question(job)
    settings.limit = 100
    app.sync.answer(last, True)
    assert app.sync.result(job, timeout=20) == ["refunded 500", "refunded 600"]
    assert effects == [500, 600]


@pytest.mark.parametrize(("by", "limit"), [("deploy", 1000), ("deploy", 100)])
def test_a_question_needs_its_approval_timeout(app, play, question, effects, by, limit):
    job, settings = play(by, None, [[500]])
    asked = question(job, 500)
    settings.limit, settings.timeout = limit, None
    app.sync.answer(asked, False)
    eventually(lambda: app.sync.get(job).error_code == "step_changed")
    assert "no approval_timeout" in app.sync.get(job).error_message
    assert effects == []
