"""At-most-once steps in a worker that is shutting down."""

import asyncio
import threading

import pytest
from support import proxy, running

from holdfast_sdk import Holdfast, Run

# With a free slot, a stopping worker's last poll could get the job again and add an attempt.
NO_FREE_SLOT = {"concurrency": 1, "max_hung": 0}


@pytest.mark.parametrize("when", ["before the request", "during the request"])
def test_the_step_is_left_to_the_next_worker(cluster, kind, when):
    reached, stopping = threading.Event(), threading.Event()

    def await_stop():
        reached.set()
        stopping.wait(20)

    def delay_grant(method, request, _):
        if method == "AdvanceJobs" and b'"permit"' in request:
            await_stop()

    async def sibling(run):
        await asyncio.to_thread(stopping.wait, 20)
        await asyncio.sleep(0.3)
        return run.attempt

    async def pay(run):
        if when == "before the request":
            await run.step("first", await_stop)
        return await run.step("pay", lambda: run.attempt, once=True, estimate={"tokens": 10})

    with proxy(cluster.urls[0], delay_grant) as url:
        app = Holdfast(url)

        @app.job(kind, version=1, attempts=1)
        async def job(run: Run, _: None) -> list[int]:
            return list(await asyncio.gather(run.step("sibling", sibling, run), pay(run)))

        with running(app, drain_timeout=20, **NO_FREE_SLOT) as worker:
            submitted = app.sync.submit(job, None)
            assert reached.wait(20)
            worker.stop()
            stopping.set()
        with running(app):
            assert app.sync.result(submitted, timeout=20) == [1, 2]
        assert app.sync.get(submitted).usage == {"tokens": 10}


@pytest.mark.parametrize(("once", "attempt"), [(False, 2), (True, 1)])
def test_only_an_at_most_once_job_runs_the_step(cluster, app, kind, once, attempt):
    stopping = threading.Event()

    @app.job(kind, once=once)
    def job(run, _):
        first.stop()
        stopping.set()
        return run.step("pay", lambda: run.attempt, once=True)

    with cluster.connect(app):
        with running(app, drain_timeout=600, **NO_FREE_SLOT) as first:
            submitted = app.sync.submit(job, None)
            assert stopping.wait(20)
        with running(app):
            assert app.sync.result(submitted, timeout=20) == attempt
