import asyncio
import contextlib
import inspect
import threading

import pytest
from support import both_modes, eventually, forever, warnings_of

from holdfast_sdk import Backoff


@pytest.fixture
def dropped(cluster, app, start):
    """Runs a job to its end, and returns what its warnings say was dropped."""

    def dropped(job):
        submitted = start(job)
        app.sync.result(submitted, timeout=20)
        return [text.partition(" was dropped")[0] for text in warnings_of(cluster, submitted)]

    return dropped


@both_modes
def test_a_task_that_starts_after_the_return(app, kind, step, effects, dropped, version):
    tasks = []

    async def nest(run, depth):
        await asyncio.gather(nest(run, depth - 1) if depth else step(run, "nested"))

    @app.job(kind, version=version)
    async def job(run, _):
        tasks.append(asyncio.create_task(step(run, "mail")))
        tasks.append(asyncio.create_task(nest(run, 5)))

    assert (dropped(job), effects) == (["'mail'", "'nested'"], [])


def test_a_step_that_has_not_started_by_the_return(app, kind, step, effects, dropped):
    tasks = []

    @app.job(kind)
    async def job(run, _):
        tasks.append(asyncio.create_task(run.wait_for("never", bool)))
        tasks.append(asyncio.create_task(step(run, "mail")))
        await asyncio.sleep(0)

    assert (dropped(job), effects) == (["'mail'"], [])


def test_a_step_that_waits_for_its_retry(app, kind, dropped):
    tasks = []

    @app.job(kind)
    async def job(run, _):
        async def await_backoff():
            while not run._attempt.advancer.waiters:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

        failing = run.step("mail", lambda: 1 / 0, backoff=Backoff(600))
        tasks.append(asyncio.create_task(failing))
        await run.step("other", await_backoff)

    assert dropped(job) == ["'mail'"]


def test_the_second_step_of_a_branch_inside_a_step(app, kind, step, effects, dropped):
    tasks = []

    @app.job(kind)
    async def job(run, _):
        async def branch():
            await step(run, "charge")
            await step(run, "ship")

        async def order():
            tasks.append(asyncio.create_task(branch()))
            while not effects:  # noqa: ASYNC110
                await asyncio.sleep(0)

        await run.step("order", order)

    assert (dropped(job), effects) == (["'order/ship'"], ["charge"])


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_call_that_is_never_awaited(app, kind, step, dropped):
    @app.job(kind)
    async def job(run, _):
        assert inspect.iscoroutinefunction(run.step)
        assert run.step.__name__ == "step"
        step(run, "mail")
        await step(run, "awaited")
        run.sleep("pause", 1)

    assert dropped(job) == ["'mail'", "'pause'"]


def test_a_thread_that_calls_after_the_job_has_finished(app, kind, result, effects, caplog):
    finished, threads = threading.Event(), []

    @app.job(kind)
    def job(run, _):
        def late():
            finished.wait()
            with contextlib.suppress(asyncio.CancelledError):
                run.step("late", effects.append, "ran")

        threads.append(threading.Thread(target=late, daemon=True))
        threads[0].start()

    result(job)
    finished.set()
    eventually(lambda: not threads[0].is_alive())
    assert "step_dropped: 'late' was dropped" in caplog.text
    assert effects == []


def test_calls_that_are_canceled_or_still_wait_are_not_reported(app, kind, step, dropped):
    tasks = []

    @app.job(kind)
    async def job(run, _):
        tasks.append(asyncio.create_task(run.wait_for("never", bool)))
        running = asyncio.create_task(run.step("loser", forever))
        await step(run, "winner")
        running.cancel()
        asyncio.create_task(step(run, "unstarted")).cancel()

    assert dropped(job) == []
