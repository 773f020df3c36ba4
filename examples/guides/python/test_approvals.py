from datetime import timedelta

import pytest
from pydantic import BaseModel
from waiting import suspended

from holdfast_sdk import Holdfast, JobFailedError, Run, StepError
from holdfast_sdk.testing import Cluster

app = Holdfast()


class Refund(BaseModel):
    order: str
    cents: int


async def pay(refund: Refund) -> str:
    return "refunded"


# region ask
@app.workflow("refund")
async def process_refund(run: Run, refund: Refund) -> str:
    try:
        approved = await run.ask(
            "approve",
            bool,
            title=f"Refund order {refund.order}?",
            payload={"order": refund.order, "cents": refund.cents},
            timeout=timedelta(days=3),
        )
    except StepError as error:
        if error.code != "no_answer":
            raise
        return "expired"
    if not approved:
        return "rejected"
    return await run.step("pay", pay, refund)
    # endregion


async def review(title: str, payload: dict[str, object]) -> bool:
    return title == "Refund order 17?" and payload["cents"] == 250


async def test_approve_and_reject() -> None:
    small = await app.submit(process_refund, Refund(order="17", cents=250))
    large = await app.submit(process_refund, Refund(order="18", cents=90_000))
    await suspended(app, small)
    await suspended(app, large)
    # region answer
    async for question in app.questions(kind="refund"):
        approved = await review(question.title, question.payload)
        await app.answer(question, approved)
    # endregion
    assert await app.result(small) == "refunded"
    assert await app.result(large) == "rejected"


@app.workflow("payout", attempts=1)
async def payout(run: Run, refund: Refund) -> str:
    approved = await run.ask(
        "approve", bool, payload=refund, approvers=["token/finance"], timeout=timedelta(days=3)
    )
    return await run.step("pay", pay, refund) if approved else "rejected"


async def test_approvers_need_tls() -> None:
    with pytest.raises(JobFailedError, match="TLS"):
        await app.result(await app.submit(payout, Refund(order="17", cents=250)))


payouts = Holdfast()


@payouts.workflow("payout")
async def group_payout(run: Run, cents: int) -> bool:
    approvers = ["group/corp/finance"]
    return await run.ask("approve", bool, approvers=approvers, timeout=timedelta(days=3))


def test_a_member_approves() -> None:
    # region answer-as
    ann = ["oidc/corp/ann@example.com", "group/corp/finance"]
    with Cluster(time_skipping=True, answer_as=ann) as cluster, cluster.worker(payouts):
        job = payouts.sync.submit(group_payout, 250)
        # endregion
        cluster.advance(days=1)
        for question in payouts.sync.questions(kind="payout"):
            payouts.sync.answer(question, True)
        assert payouts.sync.result(job) is True
