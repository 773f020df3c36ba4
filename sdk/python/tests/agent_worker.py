"""The worker of both Python frameworks for the agent scenarios. See sdk/scenarios/README.md."""

import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import agents
import aiohttp
import pydantic_ai
from anthropic import AsyncAnthropic
from openai import AsyncOpenAI
from pydantic_ai.models import Model
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

from holdfast_sdk import Holdfast, PermanentError, RetryableError, Run, Worker
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastDurability

DEPLOYED = bool(os.environ.get("SCENARIO_DEPLOYED"))
INSTRUCTIONS = "Be brief." if DEPLOYED else "Be kind."

agents.set_trace_processors([])
app = Holdfast()
URL = os.environ["SCENARIO_MODEL_URL"]
client = AsyncOpenAI(base_url=URL, api_key="mock")
openai = client.with_options(base_url=f"{URL}/v1")
anthropic = AnthropicProvider(anthropic_client=AsyncAnthropic(base_url=URL, api_key="mock"))

# These are by the API that a job names.
OPENAI_AGENTS_MODELS: dict[str, agents.Model] = {
    "": agents.OpenAIChatCompletionsModel("mock", client),
    "chat": agents.OpenAIChatCompletionsModel("mock", openai),
    "responses": agents.OpenAIResponsesModel("mock", openai),
}
PYDANTIC_AI_MODELS: dict[str, Model] = {
    "": OpenAIChatModel("mock", provider=OpenAIProvider(openai_client=client)),
    "chat": OpenAIChatModel("mock", provider=OpenAIProvider(openai_client=openai)),
    "responses": OpenAIResponsesModel("mock", provider=OpenAIProvider(openai_client=openai)),
    "messages": AnthropicModel("mock", provider=anthropic, settings={"max_tokens": 1000}),
    "messages-long": AnthropicModel("mock", provider=anthropic, settings={"max_tokens": 64000}),
}


@dataclass
class Task:
    prompt: str
    stream: bool
    approval_ms: int
    limit_keys: list[str] = field(default_factory=list)
    api: str = ""
    change: str = ""

    def changes(self, what: str) -> bool:
        return DEPLOYED and self.change == what

    @property
    def text(self) -> str:
        return f"{self.prompt} " if self.changes("prompt") else self.prompt

    @property
    def stream_name(self) -> str | None:
        return "out" if self.stream != self.changes("stream") else None

    @property
    def tools(self) -> dict[str, bool]:
        """Whether each tool needs approval."""
        swapped = self.changes("approval")
        return {"find" if self.changes("tool") else "lookup": swapped, "refund": not swapped}


def effect_of(run: Run) -> Callable[[str], Awaitable[str]]:
    async def effect(item: str) -> str:
        if item == "crash":
            raise TypeError("a bug")
        body = {"job": run.job_id, "name": item, "key": run.idempotency_key}
        async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
            reply = await response.json()
        if reply.get("code"):
            raise (PermanentError if reply.get("final") else RetryableError)(reply["code"])
        return str(reply["value"])

    return effect


@app.job("openai-agents", version=1)
async def with_openai_agents(run: Run, task: Task) -> str:
    runner = HoldfastRunner(
        model_steps={"limit_keys": task.limit_keys},
        stream=task.stream_name,
        approval_timeout=task.approval_ms / 1000,
    )
    tools: list[agents.Tool] = [
        agents.function_tool(effect_of(run), name_override=name, needs_approval=needs_approval)
        for name, needs_approval in task.tools.items()
    ]
    model = OPENAI_AGENTS_MODELS[task.api]
    agent = agents.Agent("support", instructions=INSTRUCTIONS, model=model, tools=tools)
    return str((await runner.run(agent, task.text)).final_output)


@app.job("pydantic-ai", version=1)
async def with_pydantic_ai(run: Run, task: Task) -> str:
    durability = HoldfastDurability[None](
        model_steps={"limit_keys": task.limit_keys},
        stream=task.stream_name,
        approval_timeout=task.approval_ms / 1000,
    )
    tools = [
        pydantic_ai.Tool[None](effect_of(run), name=name, requires_approval=needs_approval)
        for name, needs_approval in task.tools.items()
    ]
    agent = pydantic_ai.Agent(
        PYDANTIC_AI_MODELS[task.api],
        model_settings={"max_retries": 0},
        name="support",
        instructions=INSTRUCTIONS,
        tools=tools,
        capabilities=[durability],
    )
    return (await agent.run(task.text)).output


if __name__ == "__main__":
    Worker(app, concurrency=64, lease_ttl=int(os.environ["SCENARIO_LEASE_MS"]) / 1000).run()
