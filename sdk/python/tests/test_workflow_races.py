"""The programs that no trace of a plain job can decide, from section 9.16, as workflows.

Those with a call inside a step or a limiter that jobs share are in test_workflow_mistakes.py.
"""

import asyncio
import contextlib
import itertools
import random

import anyio
import pytest
from support import await_suspension, eventually, failure, first, forever

from holdfast_sdk import Backoff
from holdfast_sdk.testing import Cluster

TICK = 0.004


def work(run, name, ticks=1):
    async def take_time():
        await asyncio.sleep(random.uniform(0, 2 * ticks * TICK))
        return name

    return run.step(name, take_time)


async def close_race(run):
    winner, tasks = await first(work(run, "a"), work(run, "b"))
    await asyncio.gather(*tasks)
    return winner


async def finishes_as_its_timeout_fires(run):
    with contextlib.suppress(TimeoutError):
        return await asyncio.wait_for(work(run, "a"), TICK)


async def race_against_a_sleep(run):
    winner, _ = await first(work(run, "a"), asyncio.sleep(TICK, "slept"))
    return winner


async def timeout_that_begins_after_the_call(run):
    task = asyncio.create_task(work(run, "a", 4))
    await work(run, "b")
    watches = await asyncio.gather(*(asyncio.wait([task], timeout=n * TICK) for n in (1, 2)))
    return [len(done) for done, _ in watches]


async def timeout_around_an_event(run):
    event = asyncio.Event()
    task = asyncio.create_task(work(run, "a"))
    task.add_done_callback(lambda _: event.set())
    with contextlib.suppress(TimeoutError):
        return await asyncio.wait_for(event.wait(), TICK)


async def timeout_around_a_shield(run):
    both = asyncio.gather(work(run, "a"), work(run, "b"))
    try:
        return await asyncio.wait_for(asyncio.shield(both), TICK)
    except TimeoutError:
        return ["late", *await both]


async def names_from_shared_state(run):
    async def branch(name):
        await work(run, name)
        return await run.step(f"save {next(numbers)}", str, name)

    numbers = itertools.count()
    return [await each for each in asyncio.as_completed([branch(name) for name in "abcd"])]


async def deadline_between_steps(run):
    rounds = 0
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(8 * TICK):
            for rounds in itertools.count():
                await work(run, f"round {rounds}")
                await asyncio.sleep(TICK)
    return rounds


async def swallowed_timeout(run):
    try:
        await asyncio.wait_for(run.step("a", forever), TICK)
    except Exception as error:
        return await run.step("b", str, type(error).__name__)


async def limiter(run):
    async def branch(name):
        async with slots:
            order.append(await work(run, name))

    slots, order = asyncio.Semaphore(2), []
    await asyncio.gather(*map(branch, "abcde"))
    return order


async def varying_delay_beside_a_timeout(run):
    async def delayed():
        await asyncio.sleep(random.uniform(TICK / 2, 4 * TICK))
        return await work(run, "b")

    return await asyncio.gather(delayed(), finishes_as_its_timeout_fires(run))


async def race_against_a_retry(run):
    async def flaky():
        return 1 / random.randrange(2)

    retried = run.step("a", flaky, attempts=0, backoff=Backoff(TICK, 1))
    winner, _ = await first(retried, work(run, "b", 2))
    return winner


async def scopes_of_anyio(run):
    async def branch(name):
        try:
            with anyio.CancelScope():
                await work(run, name, 2)
        finally:
            order.append(name)

    order = []
    with anyio.move_on_after(TICK):
        async with anyio.create_task_group() as group:
            for name in "abcd":
                group.start_soon(branch, name)
    return order


@pytest.mark.parametrize(
    "program",
    [
        close_race,
        finishes_as_its_timeout_fires,
        race_against_a_sleep,
        timeout_that_begins_after_the_call,
        timeout_around_an_event,
        timeout_around_a_shield,
        names_from_shared_state,
        deadline_between_steps,
        swallowed_timeout,
        limiter,
        varying_delay_beside_a_timeout,
        race_against_a_retry,
        scopes_of_anyio,
    ],
)
def test_a_replay_sees_what_the_first_run_saw(app, kind, start, program, caplog):
    seen = []

    @app.workflow(kind)
    async def job(run, _):
        seen.append(await run.map("copies", range(4), lambda _: program(run), limit=1))
        await run.wait_for("again", bool)

    submitted = start(job)
    eventually(lambda: seen)
    await_suspension(app, submitted)
    app.sync.signal(submitted, "again", True)
    app.sync.result(submitted, timeout=20)
    assert len(seen) > 1
    assert all(each == seen[0] for each in seen), seen
    assert "replay_diverged" not in caplog.text


@pytest.mark.parametrize("seconds", [60, 0], ids=["in a step", "suspended"])
def test_a_cleanup_needs_no_block(app, kind, start, step, effects, seconds):
    @app.workflow(kind)
    async def sandbox(run, _):
        try:
            await step(run, "provision", seconds)
            await run.wait_for("approve", bool)
        except asyncio.CancelledError:
            await step(run, "teardown")
            raise

    job = start(sandbox)
    eventually(lambda: effects)
    if not seconds:
        await_suspension(app, job)
    app.sync.cancel(job)
    assert failure(app, job).state == "cancelled"
    assert effects == ["provision", "teardown"]


def test_a_wait_that_has_lost_a_race_leaves_its_signal(app, kind):
    @app.workflow(kind)
    async def crawl(run, _):
        for page in itertools.count():
            with run.scope(f"page {page}"):
                paused, tasks = await first(run.sleep("gap", 600), run.wait_for("pause", bool))
                for task in tasks:
                    task.cancel()
                if paused:
                    break
        return page

    with Cluster(time_skipping=True) as cluster, cluster.connect(app):
        with cluster.worker(app):
            job = app.sync.submit(crawl, None)
            await_suspension(app, job)
        cluster.advance(hours=1, wait=False)
        app.sync.signal(job, "pause", True)
        with cluster.worker(app):
            assert app.sync.result(job, timeout=20) == 1


def test_a_deploy_fixes_a_bug_in_an_item_of_a_map(app, kind, result, step, effects):
    @app.workflow(kind, attempts=2)
    async def job(run, _):
        async def copy(name):
            await step(run, f"get {name}")
            if name == "a" and run.attempt == 1:
                raise KeyError("a bug")
            await step(run, f"put {name}")

        await run.map("files", "ab", copy, limit=1)

    result(job)
    assert effects == ["get a", "put a", "get b", "put b"]
