"""A Pydantic AI agent whose model requests and tool calls survive a crash of its worker.

Start `holdfast dev` and this worker, and run:

    holdfast job submit forecast '"What is the weather in Oslo?"' --wait

To share a provider's rate between all workers, run:

    holdfast limit set model --unit-rate tokens=90000/1m

support_agent/ is a whole application, with approvals and a stream.
"""

from pydantic_ai import Agent
from pydantic_ai.models.test import TestModel

from holdfast_sdk import Holdfast, Run, Worker
from holdfast_sdk.pydantic_ai import HoldfastDurability

app = Holdfast()

# TestModel calls every tool once, and needs no API key. Replace it with the name of a real model.
agent = Agent(
    TestModel(),
    name="forecaster",
    capabilities=[
        HoldfastDurability(model_steps={"attempts": 5, "timeout": 120, "limit_keys": ["model"]})
    ],
)


@agent.tool_plain
async def weather(city: str) -> str:
    """Returns the weather in a city."""
    return f"sunny in {city}"


@app.job("forecast", version=1, checkable=True, budget={"tokens": 100_000}, cancel_over_budget=True)
async def forecast(run: Run, question: str) -> str:
    return (await agent.run(question)).output


if __name__ == "__main__":
    Worker(app, reclaim=True).run()
