"""The Python code of docs/guides/agents.md. Its models are fakes, which need no network."""

import asyncio
import os
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import TypedDict

import agents
import pydantic_ai
import pytest
from agents.testing import ScriptedModel, assistant_message, function_call
from langgraph.graph import END, START, StateGraph
from langgraph.runtime import Runtime
from pydantic_ai.models.test import TestModel as FakeModel
from waiting import suspended

from holdfast_sdk import Holdfast, JobFailedError, Run
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastDurability

app = Holdfast()
agents.set_trace_processors([])
refunds: list[str] = []
drafts: list[str] = []


@pytest.fixture(autouse=True)
def _reset(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for name in list(os.environ):
        if name.startswith(("LANGSMITH_", "LANGCHAIN_")):  # they can turn on a tracing exporter
            monkeypatch.delenv(name)
    yield
    refunds.clear()
    drafts.clear()


async def pay_back(order: str, idempotency_key: str) -> str:
    refunds.append(idempotency_key)
    return f"refunded {order}"


async def answer(job_id: str, approved: bool) -> None:
    (question,) = [each async for each in app.questions(job=job_id)]
    await app.answer(question, approved)


model = FakeModel(custom_output_text="Done.")

# region pydantic-ai
support_agent = pydantic_ai.Agent(
    model,
    name="support",
    deps_type=Run,
    capabilities=[HoldfastDurability(stream="answer", approval_timeout=timedelta(days=3))],
)


@support_agent.tool(requires_approval=True)
async def refund(context: pydantic_ai.RunContext[Run], order: str) -> str:
    return await pay_back(order, context.deps.idempotency_key)


@app.workflow("support")
async def support(run: Run, request: str) -> str:
    result = await support_agent.run(request, deps=run)
    return result.output


# endregion

openai_model = ScriptedModel(
    [[function_call("refund_order", {"order": "17"}, call_id="1")], [assistant_message("Done.")]]
)

# region openai-agents
runner = HoldfastRunner(stream="answer", approval_timeout=timedelta(days=3))


@agents.function_tool(needs_approval=True)
async def refund_order(context: agents.RunContextWrapper[Run], order: str) -> str:
    return await pay_back(order, context.context.idempotency_key)


desk_agent = agents.Agent[Run]("desk", model=openai_model, tools=[refund_order])


@app.workflow("desk")
async def desk(run: Run, request: str) -> str:
    result = await runner.run(desk_agent, request, context=run)  # instead of Runner.run
    return str(result.final_output)


# endregion


@pytest.mark.parametrize("kind", ["support", "desk"])
async def test_an_agent_refunds_once_after_its_approval(kind: str) -> None:
    job = await app.submit(kind, "Please refund order 17.")
    await suspended(app, job)
    assert refunds == []
    await answer(job.id, True)
    assert await app.result(job) == "Done."
    (key,) = refunds
    assert uuid.UUID(key)
    assert "".join([chunk.text async for chunk in app.follow(job, "answer")]) == "Done."


durability = HoldfastDurability[None](model_steps={"limit_keys": ["openai"], "timeout": 120})
researcher = pydantic_ai.Agent(model, name="researcher", capabilities=[durability])


@app.workflow("research", budget={"tokens": 100_000}, cancel_over_budget=True)
async def research(run: Run, topic: str) -> str:
    return (await researcher.run(topic)).output


async def test_a_budget_limits_an_agent() -> None:
    job = await app.submit(research, "buses")
    assert await app.result(job) == "Done."
    assert (await app.get(job)).usage["tokens"] > 0
    with pytest.raises(JobFailedError, match="budget_exhausted"):
        await app.result(await app.submit(research, "buses", budget={"tokens": 10}))


# region workflow-tool
editor = pydantic_ai.Agent(model, name="editor", capabilities=[HoldfastDurability()])


@editor.tool_plain(durable=False)
async def look_into(topic: str) -> str:
    try:
        async with asyncio.timeout(600):
            return (await researcher.run(topic)).output
    except TimeoutError:
        return "The research took too long."


# endregion


@app.workflow("edit")
async def edit(run: Run, request: str) -> str:
    return (await editor.run(request)).output


async def test_a_tool_runs_another_agent() -> None:
    assert await app.result(await app.submit(edit, "buses")) == "Done."


async def write_draft(topic: str) -> str:
    drafts.append(topic)
    return f"draft {len(drafts)} on {topic}"


@dataclass
class Context:
    run: Run


class Article(TypedDict):
    topic: str
    text: str
    round: int
    approved: bool


# region langgraph
async def draft(state: Article, runtime: Runtime[Context]) -> dict[str, object]:
    round = state["round"] + 1
    text = await runtime.context.run.step(f"draft {round}", write_draft, state["topic"])
    return {"text": text, "round": round}
    # endregion


async def review(state: Article, runtime: Runtime[Context]) -> dict[str, object]:
    approved = await runtime.context.run.ask(
        f"review {state['round']}", bool, payload=state["text"], timeout=timedelta(days=3)
    )
    return {"approved": approved}


async def next_node(state: Article) -> str:
    return END if state["approved"] else "draft"


builder = StateGraph(Article, context_schema=Context)
builder.add_sequence([draft, review])
builder.add_edge(START, "draft")
builder.add_conditional_edges("review", next_node)
graph = builder.compile()  # without a checkpointer


@app.workflow("article")
async def article(run: Run, topic: str) -> str:
    start = Article(topic=topic, text="", round=0, approved=False)
    state = await graph.ainvoke(start, context=Context(run))
    return str(state["text"])


async def test_a_graph_repeats_no_step_in_its_replays() -> None:
    job = await app.submit(article, "buses")
    for approved in (False, True):
        await suspended(app, job)
        await answer(job.id, approved)
    assert await app.result(job) == "draft 2 on buses"
    assert drafts == ["buses", "buses"]


async def test_a_graph_can_be_canceled() -> None:
    job = await app.submit(article, "buses")
    await suspended(app, job)
    await app.cancel(job)
    with pytest.raises(JobFailedError, match="finished as cancelled"):
        await app.result(job)
    assert drafts == ["buses"]
