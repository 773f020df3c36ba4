from pathlib import Path

import pytest
from waiting import suspended

from holdfast_sdk import Holdfast, Run
from holdfast_sdk.testing import replay

app = Holdfast()

effects: list[str] = []


async def check_fraud(item: str) -> None:
    effects.append("check fraud")


async def charge(item: str) -> str:
    effects.append("charge")
    return "receipt-1"


# region order
@app.workflow("order", version=2)
async def order(run: Run, item: str) -> str:
    if run.handler_version >= 2:
        await run.step("check fraud", check_fraud, item)
    await run.step("charge", charge, item)
    return await run.wait_for("shipped", str)
    # endregion


@pytest.fixture(autouse=True)
def _beside_testdata(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(Path(__file__).parent)


# region replay
def test_old_orders_still_replay() -> None:
    replay(app, Path("testdata/order.json").read_bytes())
    # endregion


async def test_new_orders_take_the_new_path() -> None:
    job = await app.submit(order, "book")
    await suspended(app, job)
    await app.signal(job, "shipped", "today")
    assert await app.result(job) == "today"
    assert effects == ["check fraud", "charge"]
