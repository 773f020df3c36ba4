"""The support agent. Each of its model requests and refunds is a step of a workflow."""

from datetime import timedelta

from mock_model import model
from pydantic_ai import Agent, RunContext
from sqlalchemy.ext.asyncio import AsyncSession
from store import Refund, app, db

from holdfast_sdk import Run, Worker
from holdfast_sdk.pydantic_ai import HoldfastDurability

# region agent
agent = Agent(
    model,
    name="support",
    deps_type=Run,
    instructions="Help the customers of a shop. Refund an order if they ask for that.",
    capabilities=[
        HoldfastDurability(
            model_steps={"limit_keys": ["model"]},
            approval_timeout=timedelta(days=3),
            stream="reply",
        )
    ],
)


@agent.tool(requires_approval=True, durable=False)  # workflow code, which has its own steps
async def refund(context: RunContext[Run], order: str, cents: int) -> str:
    """Refunds an order."""
    await db.step(context.deps, "book", book_refund, order, cents)  # commits exactly once
    return f"refunded {cents} cents for order {order}"


@app.workflow("support", budget={"tokens": 20_000})
async def support(run: Run, message: str) -> str:
    result = await agent.run(message, deps=run)
    return result.output


# endregion


async def book_refund(session: AsyncSession, order: str, cents: int) -> None:
    session.add(Refund(order=order, cents=cents))


if __name__ == "__main__":
    Worker(app).run()
