"""Shows that each wrong example of the guide goes wrong, and that the right one does not."""

import asyncio
import itertools
import subprocess
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any
from uuid import UUID, uuid4

import pytest

from holdfast_sdk import Holdfast, Job, JobFailedError, Run
from holdfast_sdk.testing import Cluster, find_binary

Workflow = Callable[[Run, str], Awaitable[object]]

app = Holdfast()

HOUR = 3600
PRICES: dict[str, int] = {}
effects: list[str] = []
stalled = threading.Event()


@pytest.fixture(scope="module")
def worker() -> None:
    """These tests run their own workers."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(time_skipping=True) as cluster, cluster.connect(app):
        yield cluster


@pytest.fixture(autouse=True)
def _reset() -> None:
    PRICES["tea"] = 20
    effects.clear()
    stalled.clear()


def submit(workflow: Workflow) -> Job[Any]:
    return app.sync.submit(workflow.__name__, "tea")


@contextmanager
def running(cluster: Cluster, workflow: Workflow) -> Iterator[None]:
    worker_app = Holdfast()
    worker_app.workflow(workflow.__name__)(workflow)
    with cluster.worker(worker_app, drain_timeout=0):
        yield


def result(cluster: Cluster, workflow: Workflow) -> Any:
    with running(cluster, workflow):
        return app.sync.result(submit(workflow))


def price_of(item: str) -> int:
    return PRICES[item]


async def changes_a_variable(run: Run, item: str) -> list[int]:
    prices: list[int] = []
    # region variable
    # Wrong: a replay skips the function, so the list stays empty.
    await run.step("price", lambda: prices.append(price_of(item)))
    # endregion
    return prices


async def returns_a_value(run: Run, item: str) -> list[int]:
    prices: list[int] = []
    # region variable
    # Right
    prices.append(await run.step("price", price_of, item))
    # endregion
    return prices


def test_variable(cluster: Cluster) -> None:
    with pytest.raises(JobFailedError, match="a second run of the workflow differs"):
        result(cluster, changes_a_variable)
    assert result(cluster, returns_a_value) == [20]


async def reads_the_clock(run: Run, _: str) -> str:
    # region clock
    # Wrong: every replay gets other values.
    issued = datetime.now()
    ticket = uuid4()
    # endregion
    return f"{ticket} of {issued}"


async def records_the_clock(run: Run, _: str) -> str:
    # region clock
    # Right
    issued = run.now()
    ticket = await run.step("ticket", uuid4, returns=UUID)
    # endregion
    return f"{ticket} of {issued}"


def test_clock(cluster: Cluster) -> None:
    with pytest.raises(JobFailedError, match="a second run of the workflow differs"):
        result(cluster, reads_the_clock)
    assert result(cluster, records_the_clock)


def charge(price: int) -> None:
    effects.append(f"charge {price}")


async def refund_later(run: Run, price: int) -> None:
    await asyncio.sleep(2 * HOUR)
    await run.step("refund", effects.append, f"refund {price}")


async def captures_a_value(run: Run, item: str) -> None:
    # region closure
    # Wrong: if PRICES changes, a replay proceeds with a price that was never charged.
    price = PRICES[item]
    await run.step("charge", lambda: charge(price))
    # endregion
    await refund_later(run, price)


async def passes_a_value(run: Run, item: str) -> None:
    # region closure
    # Right: the price is recorded, and a replay with another argument would stop.
    price = await run.step("price", price_of, item)
    await run.step("charge", charge, price)
    # endregion
    await refund_later(run, price)


@pytest.mark.parametrize(("workflow", "refund"), [(captures_a_value, 30), (passes_a_value, 20)])
def test_closure(cluster: Cluster, workflow: Workflow, refund: int) -> None:
    with running(cluster, workflow):
        job = submit(workflow)
        cluster.advance(hours=1)
        PRICES["tea"] = 30
        app.sync.result(job)
    assert effects == ["charge 20", f"refund {refund}"]


async def book(room: str) -> str:
    """The first request takes effect, but its response never arrives."""
    if not stalled.is_set():
        effects.append(room)
        stalled.set()
        await asyncio.Event().wait()
    return "booked"


async def release(room: str) -> None:
    effects.remove(room)


async def forgets_a_step(run: Run, room: str) -> str:
    # region given-up
    # Wrong: the room may be booked all the same.
    try:
        return await asyncio.wait_for(run.step("book", book, room), 60)
    except TimeoutError:
        return "not booked"
    # endregion


async def undoes_a_step(run: Run, room: str) -> str:
    # region given-up
    # Right
    try:
        return await asyncio.wait_for(run.step("book", book, room), 60)
    except TimeoutError:
        with run.cleanup():
            await run.step("release", release, room)
        return "not booked"
    # endregion


def result_after_an_outage(cluster: Cluster, workflow: Workflow) -> Any:
    with running(cluster, workflow):
        job = submit(workflow)
        assert stalled.wait(30)
    cluster.advance(hours=1, wait=False)
    with running(cluster, workflow):
        return app.sync.result(job)


@pytest.mark.parametrize(("workflow", "bookings"), [(forgets_a_step, 1), (undoes_a_step, 0)])
def test_given_up(cluster: Cluster, workflow: Workflow, bookings: int) -> None:
    assert result_after_an_outage(cluster, workflow) == "not booked"
    assert len(effects) == bookings


async def limits_all_tries(run: Run, room: str) -> str:
    # region outage
    # Wrong: if the workers are down for a minute, the step is given up.
    async with asyncio.timeout(60):
        return await run.step("book", book, room)
    # endregion


async def limits_each_try(run: Run, room: str) -> str:
    # region outage
    # Right: each try gets a minute.
    return await run.step("book", book, room, timeout=60)
    # endregion


def test_outage(cluster: Cluster) -> None:
    with pytest.raises(JobFailedError, match="workflow_timeout"):
        result_after_an_outage(cluster, limits_all_tries)
    stalled.clear()
    assert result_after_an_outage(cluster, limits_each_try) == "booked"


async def next_reply(run: Run) -> str:
    with run.scope("again"):
        return await run.wait_for("reply", str)


async def leaves_a_loser(run: Run, _: str) -> str:
    # region loser
    # Wrong: after the hour, the task takes the reply that a later wait should get.
    reply = asyncio.create_task(run.wait_for("reply", str))
    await asyncio.wait([reply], timeout=HOUR)
    # endregion
    return await next_reply(run)


async def selects(run: Run, _: str) -> str:
    # region loser
    # Right: if the timer wins, the reply stays available for a later wait.
    reply = run.signal("reply", str)
    await run.select(reply, run.timer("deadline", HOUR))
    # endregion
    return await next_reply(run)


def test_loser(cluster: Cluster) -> None:
    with running(cluster, leaves_a_loser):
        job = submit(leaves_a_loser)
        cluster.advance(hours=2)
        with pytest.raises(JobFailedError, match="has lost a race"):
            app.sync.result(job)
    with running(cluster, selects):
        job = submit(selects)
        cluster.advance(hours=2)
        app.sync.signal(job, "reply", "first")
        assert app.sync.result(job) == "first"


async def check(site: str) -> None:
    effects.append(site)


async def polls_forever(run: Run, site: str) -> None:
    # Wrong: the journal grows until the job fails.
    for poll in itertools.count():
        await run.step(f"check {poll}", check, site)
        await asyncio.sleep(HOUR)


async def starts_over(run: Run, site: str) -> None:
    # Right
    for poll in range(24):
        await run.step(f"check {poll}", check, site)
        await asyncio.sleep(HOUR)
    run.continue_as_new(site)


@pytest.mark.parametrize(("workflow", "timers"), [(polls_forever, 25), (starts_over, 1)])
def test_timers(cluster: Cluster, workflow: Workflow, timers: int) -> None:
    with running(cluster, workflow):
        job = submit(workflow)
        cluster.advance(hours=25, minutes=30)
        command = ["job", "history", job.id, "--output", "json", "--addrs", cluster.addrs[0]]
        history = subprocess.check_output([find_binary(), *command], text=True)
        app.sync.cancel(job)
        with pytest.raises(JobFailedError, match="cancelled"):
            app.sync.result(job)
    assert len(effects) == 26
    assert history.count('"fired"') == timers
