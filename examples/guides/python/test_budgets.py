import asyncio
from dataclasses import dataclass

from holdfast_sdk import Holdfast, Run, StepError

app = Holdfast()


@dataclass
class Reply:
    text: str
    tokens: int


async def complete(prompt: str) -> Reply:
    return Reply("a draft", tokens=3000)


# region step
async def draft(run: Run, name: str, prompt: str) -> str:
    async def call_model() -> str:
        reply = await complete(prompt)
        run.report_usage(tokens=reply.tokens)
        return reply.text

    return await run.step(name, call_model, estimate={"tokens": 4000})
    # endregion


@app.workflow("research")
async def research(run: Run, topic: str) -> list[str]:
    drafts = []
    try:
        for i in range(5):
            drafts.append(await draft(run, f"draft {i}", topic))
    except StepError as error:
        if error.code != "budget_exhausted":
            raise
    return drafts


async def test_exhausted() -> None:
    topic = "raft"
    # region submit
    job = await app.submit(research, topic, budget={"tokens": 10_000}, cancel_over_budget=True)
    # endregion
    assert len(await app.result(job)) == 3
    job = await app.get(job)
    tokens = job.tree_usage["tokens"]
    assert tokens == 9000


async def test_wait() -> None:
    topic = "raft"
    job = await app.submit(research, topic, budget={"tokens": 10_000}, wait_for_budget=True)
    while not (await app.get(job)).budgets[0].exhausted:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    await app.raise_budget(job, {"tokens": 50_000})
    assert len(await app.result(job)) == 5
