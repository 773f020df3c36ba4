import asyncio
import logging
import subprocess
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from pydantic import BaseModel

from holdfast_sdk import ClusterError, Holdfast, Job, JobFailedError, PermanentError, Run, StepError
from holdfast_sdk.testing import Cluster, find_binary

app = Holdfast()
log = logging.getLogger("trips")

DAY = 86_400
effects: list[str] = []


@pytest.fixture(scope="module", autouse=True)
def worker() -> Iterator[Cluster]:
    """The workflows get a node of their own, whose clock the tests advance."""
    with Cluster(time_skipping=True) as cluster, cluster.worker(app):
        yield cluster


@pytest.fixture(autouse=True)
def _forget_effects() -> None:
    effects.clear()


class Order(BaseModel):
    city: str


async def book_flight(order: Order) -> None:
    if order.city == "Atlantis":
        raise PermanentError("sold_out", "no seat is left")
    effects.append("flight")


async def book_hotel(order: Order) -> None:
    if order.city == "Atlantis":
        await asyncio.Event().wait()
    effects.append("hotel")


async def release(order: Order) -> None:
    if order.city == "Bergen" and "outage" not in effects:
        effects.append("outage")
        raise PermanentError("unavailable", "the provider is down")
    effects.append("release")


# region first
@app.workflow("booking")
async def booking(run: Run, order: Order) -> str:
    await run.step("flight", book_flight, order)
    await run.step("hotel", book_hotel, order)
    return await run.wait_for("confirmed", str)
    # endregion


@app.workflow("parallel-booking")
async def parallel_booking(run: Run, order: Order) -> str:
    # region parallel
    await asyncio.gather(
        run.step("flight", book_flight, order),
        run.step("hotel", book_hotel, order),
    )
    # endregion
    return await run.wait_for("confirmed", str)


# region trip
@app.workflow("trip")
async def trip(run: Run, order: Order) -> str:
    try:
        async with asyncio.timeout(3 * DAY):  # the deadline survives restarts
            async with asyncio.TaskGroup() as bookings:  # if one fails, the other is canceled
                bookings.create_task(run.step("flight", book_flight, order))
                bookings.create_task(run.step("hotel", book_hotel, order))
            return await run.wait_for("confirmed", str)
    except StepError, ExceptionGroup, TimeoutError, asyncio.CancelledError:
        with run.cleanup():  # runs even if the job is canceled
            await run.step("release", release, order)  # harmless if nothing was booked
        raise
    # endregion


def holdfast(cluster: Cluster, *args: str) -> str:
    return subprocess.check_output([find_binary(), *args, "--addrs", cluster.addrs[0]], text=True)


def failure_code(job: Job[Any]) -> str:
    with pytest.raises(JobFailedError) as failed:
        app.sync.result(job)
    return failed.value.code


@pytest.mark.parametrize("kind", ["booking", "parallel-booking"])
def test_a_replay_books_nothing_twice(worker: Cluster, kind: str) -> None:
    job = app.sync.submit(kind, Order(city="Oslo"))
    worker.advance(days=2)
    app.sync.signal(job, "confirmed", "enjoy")
    assert app.sync.result(job) == "enjoy"
    assert sorted(effects) == ["flight", "hotel"]


def test_trip_is_confirmed(worker: Cluster) -> None:
    job = app.sync.submit(trip, Order(city="Oslo"))
    worker.advance(days=2)
    app.sync.signal(job, "confirmed", "enjoy")
    assert app.sync.result(job) == "enjoy"
    assert sorted(effects) == ["flight", "hotel"]


def test_trip_is_sold_out() -> None:
    assert failure_code(app.sync.submit(trip, Order(city="Atlantis"))) == "sold_out"
    assert effects == ["release"]


def test_trip_times_out(worker: Cluster) -> None:
    job = app.sync.submit(trip, Order(city="Oslo"))
    assert failure_code(job) == "workflow_timeout"
    assert sorted(effects) == ["flight", "hotel", "release"]
    history = holdfast(worker, "job", "history", job.id)
    assert "work.timeout/0.1" in history


def test_trip_is_canceled(worker: Cluster) -> None:
    job = app.sync.submit(trip, Order(city="Oslo"))
    worker.advance(days=2)
    app.sync.cancel(job)
    assert failure_code(job) == "cancelled"
    assert sorted(effects) == ["flight", "hotel", "release"]


@pytest.mark.parametrize("code", ["cancelled", "workflow_timeout"])
def test_a_failed_undo_is_finished(worker: Cluster, code: str) -> None:
    job = app.sync.submit(trip, Order(city="Bergen"))
    worker.advance(days=2)
    if code == "cancelled":
        app.sync.cancel(job)
    failure_code(job)
    assert sorted(effects) == ["flight", "hotel", "outage"]
    if code == "cancelled":
        with pytest.raises(ClusterError, match=r"first finish it: .* --rerun release"):
            app.sync.continue_job(job)

    holdfast(worker, "job", "continue", job.id, "--rerun", "release")
    assert failure_code(job) == code
    assert sorted(effects) == ["flight", "hotel", "outage", "release"]


async def send_invitation(guest: str) -> None:
    effects.append(guest)


@app.workflow("invite")
async def invite_all(run: Run, guests: list[str]) -> timedelta:
    async def invite(guest: str) -> None:
        await run.step("send", send_invitation, guest)
        await asyncio.sleep(DAY)  # without a worker
        await run.step("remind", send_invitation, guest)

    began = run.now()
    log.info("inviting %d guests", len(guests))  # not repeated in a replay
    await run.map("guests", guests, invite, limit=100)
    return run.now() - began


def test_map(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, log.name)
    assert app.sync.result(app.sync.submit(invite_all, ["ann", "bob"])).days == 1
    assert sorted(effects) == ["ann", "ann", "bob", "bob"]
    assert caplog.messages.count("inviting 2 guests") == 1


@app.job("resize")
async def resize(run: Run, name: str) -> str:
    return f"small-{name}"


# region long
@app.workflow("album", keep_in_memory=True)
async def album(run: Run, photos: list[str]) -> list[str]:
    return await run.map("photos", photos, lambda name: run.spawn("resize", resize, name), limit=10)
    # endregion


def test_a_map_of_children() -> None:
    assert app.sync.execute(album, ["a.jpg", "b.jpg"]) == ["small-a.jpg", "small-b.jpg"]


@app.workflow("render")
async def render(run: Run, text: str) -> str:
    return await asyncio.to_thread(text.upper)


def test_a_thread_is_an_error(worker: Cluster) -> None:
    job = app.sync.submit(render, "tea")
    worker.advance(seconds=2)
    job = app.sync.get(job)
    holdfast(worker, "job", "cancel", job.id, "--force")
    assert (job.state, job.error_code, job.failures) == ("running", "not_deterministic", 0)
    assert f"workflow code cannot use a thread, at {__file__}:" in str(job.error_message)


async def process_order(run: Run, item: str) -> str:
    await run.wait_for("paid", bool)
    return "workflow" if "workflow" in repr(run) else "plain job"


def test_converting_a_kind(worker: Cluster) -> None:
    before, app = Holdfast(), Holdfast()
    old_order = before.job("order", version=1)(process_order)
    # region convert
    app.job("order", version=1)(process_order)  # finishes the jobs that it has started
    order = app.workflow("order", version=2)(process_order)  # starts all new jobs
    # endregion
    with worker.worker(before):
        old = before.sync.submit(old_order, "tea")
        worker.advance(days=1)
    with worker.worker(app):
        new = app.sync.submit(order, "tea")
        for job in old, new:
            app.sync.signal(job, "paid", True)
        assert app.sync.result(old) == "plain job"
        assert app.sync.result(new) == "workflow"
