"""The support agent. Each message of a chat has a workflow of its own, which replies to it."""

from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from mock_model import model
from pydantic_ai import Agent, RunContext, Tool
from pydantic_ai.messages import ModelMessage, ModelMessagesTypeAdapter, ModelRequest
from sqlalchemy import select, update
from sqlalchemy.ext.asyncio import AsyncSession
from store import Message, Refund, app, db, sessions

from holdfast_sdk import PermanentError, Run, Worker
from holdfast_sdk.chat import Reply, Turn
from holdfast_sdk.pydantic_ai import HoldfastChat, HoldfastDurability


@dataclass
class Input:
    user: str
    chat: str
    position: int


# A turn that a deploy has stalled cannot clean up. Once it is canceled, the timeout frees its chat.
@app.workflow("support", budget={"tokens": 50_000}, cancel_over_budget=True, cleanup_timeout=3)
async def support(run: Run, input: Input) -> None:
    *earlier, (prompt, previous) = await run.step("load", load, run.job_id, input)
    history: list[ModelMessage] = []
    for text, reply in earlier:
        history.append(ModelRequest.user_text_prompt(text))
        history += ModelMessagesTypeAdapter.validate_python(reply["messages"] if reply else [])
    chat = HoldfastChat(Turn(partial(save, run.job_id), previous))
    await agent_for(input.user).run(prompt, message_history=history, deps=run, capabilities=[chat])


def agent_for(user: str) -> Agent[Run, str]:
    durability = HoldfastDurability[Run](
        # A 429 pauses the first key, which therefore is not the user's.
        model_steps={"attempts": 3, "limit_keys": ["model", f"spending/{user}"]},
        approval_timeout=timedelta(days=3),
    )
    return Agent(
        model,
        name="support",
        deps_type=Run,
        instructions="Help the customers of a shop. Refund an order if they ask for that.",
        tools=[Tool(refund, requires_approval=True, durable=False)],  # it has its own steps
        capabilities=[durability],
    )


async def refund(context: RunContext[Run], order: str, cents: int) -> str:
    """Refunds an order."""
    await db.step(context.deps, "book", book_refund, order, cents)  # commits exactly once
    return f"refunded {cents} cents for order {order}"


async def book_refund(session: AsyncSession, order: str, cents: int) -> None:
    session.add(Refund(order=order, cents=cents))


async def load(job: str, input: Input) -> list[tuple[str, Reply | None]]:
    """Omits later messages, or two turns could act on one request."""
    query = select(Message).filter_by(user=input.user, chat=input.chat)
    query = query.where(Message.position <= input.position).order_by(Message.position.desc())
    async with sessions() as session:
        latest = (await session.scalars(query.limit(10))).all()
    if latest[0].job != job:
        raise PermanentError("no_turn", "another job replies to this message")
    return [(each.text, each.reply) for each in reversed(latest)]


async def save(job: str, reply: Reply) -> None:
    """Ignores a job that was replaced, and the late write of a worker that has lost its lease."""
    revision = reply["revision"]
    older = update(Message).where(Message.job == job, Message.revision < revision)
    async with sessions.begin() as session:
        await session.execute(older.values(reply=reply, revision=revision))


if __name__ == "__main__":
    # If it dies, its replies pause until it has restarted or the lease has expired.
    Worker(app, lease_ttl=5, reclaim=True).run()
