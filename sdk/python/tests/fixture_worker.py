"""Records and finishes the workflows of a release's fixture, so it must keep its calls.

See sdk/scenarios/README.md.
"""

import asyncio
import json
import os
from typing import Any

import agents
import aiohttp
import pydantic_ai
from openai import AsyncOpenAI
from pydantic_ai.messages import ModelMessagesTypeAdapter
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider

from holdfast_sdk import FailedJob, Holdfast, PermanentError, Run, Worker
from holdfast_sdk.chat import Reply, Turn
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastChat, HoldfastDurability

DECADES = 50 * 365 * 24 * 3600
NEEDS_APPROVAL = {"lookup": False, "refund": True}

agents.set_trace_processors([])
app = Holdfast()
client = AsyncOpenAI(base_url=os.environ["SCENARIO_MODEL_URL"], api_key="mock")
openai_model = agents.OpenAIChatCompletionsModel("mock", client)
pydantic_model = OpenAIChatModel("mock", provider=OpenAIProvider(openai_client=client))


async def effect(run: Run, name: str, **fields: object) -> Any:
    body = {"job": run.job_id, "name": name, "key": run.idempotency_key, **fields}
    async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
        reply = await response.json()
    if reply.get("code"):
        raise PermanentError(reply["code"])
    return reply["value"]


@app.workflow("python")
async def order(run: Run, _: object) -> list[str]:
    finished: list[str] = []

    async def step(name: str) -> None:
        finished.append(await run.step(name, effect, run, name))

    await asyncio.gather(step("slow"), step("fast"))
    try:
        async with asyncio.timeout(0.01):
            await run.wait_for("never", bool)
    except TimeoutError:
        await step("remind")
    async with asyncio.timeout(DECADES):
        await run.wait_for("go", bool)
    await step("charge")
    return finished


async def handle_failure(run: Run, failed: FailedJob[object]) -> None:
    async def handle() -> None:
        await effect(run, f"handle {failed.error_code}", job=failed.id)

    await run.step("handle", handle)


class Chat:
    def __init__(self, run: Run) -> None:
        self.run = run

    async def tool(self, item: str) -> str:
        return str(await effect(self.run, item))

    async def save(self, reply: Reply) -> None:
        await effect(self.run, "save", number=reply["revision"], reply=json.dumps(reply))


@app.workflow("openai-agents")
async def openai_agents_turn(run: Run, _: object) -> str:
    chat = Chat(run)
    messages = await run.step("load", effect, run, "load")
    tools: list[agents.Tool] = [
        agents.function_tool(chat.tool, name_override=name, needs_approval=needed)
        for name, needed in NEEDS_APPROVAL.items()
    ]
    agent = agents.Agent("support", model=openai_model, tools=tools)
    runner = HoldfastRunner(approval_timeout=DECADES)
    result = await runner.run(agent, messages, chat=Turn(chat.save))
    return str(result.final_output)


@app.workflow("pydantic-ai")
async def pydantic_ai_turn(run: Run, _: object) -> str:
    chat = Chat(run)
    messages = await run.step("load", effect, run, "load")
    tools = [
        pydantic_ai.Tool[None](chat.tool, name=name, requires_approval=needed)
        for name, needed in NEEDS_APPROVAL.items()
    ]
    durable = HoldfastDurability[None](approval_timeout=DECADES)
    agent = pydantic_ai.Agent(pydantic_model, name="support", tools=tools, capabilities=[durable])
    result = await agent.run(
        message_history=ModelMessagesTypeAdapter.validate_python(messages),
        capabilities=[HoldfastChat(Turn(chat.save))],
    )
    return result.output


if __name__ == "__main__":
    if "SCENARIO_DEPLOYED" in os.environ:
        app.failure_handler("python-failed", version=1)(handle_failure)
    Worker(app).run()
