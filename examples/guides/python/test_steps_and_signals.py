import itertools
from collections.abc import Iterator
from datetime import timedelta

import pytest
from pydantic import BaseModel
from waiting import suspended

from holdfast_sdk import Holdfast, JobFailedError, PermanentError, Run, StepError

app = Holdfast()

POLL_INTERVAL = timedelta(milliseconds=10)
effects: list[str] = []


@pytest.fixture(autouse=True)
def _forget_effects() -> Iterator[None]:
    yield
    effects.clear()


class Order(BaseModel):
    item: str
    cents: int


async def charge(order: Order) -> None:
    effects.append("charge")


async def ship(order: Order, address: str) -> str:
    effects.append("ship")
    return f"{order.item} to {address}"


# region order
@app.workflow("order")
async def process_order(run: Run, order: Order) -> str:
    await run.step("charge", charge, order)
    address = await run.wait_for("address", str)  # for days, without a worker
    return await run.step("ship", ship, order, address)
    # endregion


async def test_replay_skips_the_charge() -> None:
    job = await app.submit(process_order, Order(item="tea", cents=250))
    await suspended(app, job)
    # region signal
    await app.signal(job, "address", "12 Main Street")
    # endregion
    assert await app.result(job) == "tea to 12 Main Street"
    assert effects == ["charge", "ship"]


# region cart
@app.workflow("shopping-cart", keep_in_memory=True)
async def cart(run: Run, _: None) -> list[str]:
    items: list[str] = []
    for turn in itertools.count():
        with run.scope(f"turn {turn}"):
            add, checkout = run.signal("add", str), run.signal("checkout", bool)
            if await run.select(add, checkout) is checkout:
                break
            items.append(await add)
    return items
    # endregion


async def test_a_loop_gets_every_signal() -> None:
    job = await app.submit(cart, None)
    for item in ("tea", "jam"):
        await app.signal(job, "add", item)
    await app.signal(job, "checkout", True)
    assert await app.result(job) == ["tea", "jam"]


async def has_arrived(parcel: str) -> bool:
    effects.append("track")
    return len(effects) == 3


@app.workflow("track")
async def track(run: Run, parcel: str) -> None:
    # region loop
    for poll in itertools.count():
        with run.scope(f"poll {poll}"):
            if await run.step("track", has_arrived, parcel):
                break
            await run.sleep("pause", POLL_INTERVAL)
    # endregion


async def test_loop() -> None:
    await app.result(await app.submit(track, "parcel-1"))
    assert effects == ["track"] * 3


async def pay_by_card(order: Order) -> str:
    raise PermanentError("declined")


async def pay_by_wallet(order: Order) -> str:
    return "wallet"


@app.workflow("checkout")
async def checkout(run: Run, order: Order) -> str:
    # region fallback
    try:
        return await run.step("card", pay_by_card, order, attempts=5, timeout=60)
    except StepError as error:
        if error.code != "declined":
            raise
        return await run.step("wallet", pay_by_wallet, order)
    # endregion


async def test_fallback() -> None:
    job = await app.submit(checkout, Order(item="tea", cents=250))
    assert await app.result(job) == "wallet"


async def download(url: str) -> str:
    return f"page {url}"


@app.workflow("crawl")
async def crawl(run: Run, urls: list[str]) -> list[str]:
    # region map
    return await run.map("pages", urls, lambda url: run.step("fetch", download, url), limit=8)
    # endregion


async def test_map() -> None:
    job = await app.submit(crawl, ["a", "b"])
    assert await app.result(job) == ["page a", "page b"]


async def wire(cents: int) -> None:
    effects.append("wire")
    raise ConnectionResetError


@app.job("payout", version=1)
async def payout(run: Run, cents: int) -> None:
    await run.step("wire", wire, cents, once=True)


async def test_once_is_not_retried() -> None:
    with pytest.raises(JobFailedError):
        await app.result(await app.submit(payout, 250))
    assert effects == ["wire"]
