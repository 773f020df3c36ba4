import asyncio
import functools
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from asgiref.local import Local

from holdfast_sdk import Backoff, JobFailedError, SyncRun


def test_steps_run_in_the_thread_of_the_handler_with_its_scope(app, kind, result):
    @app.job(kind)
    def job(run: SyncRun, _):
        def outer():
            return run.step("inner", threading.get_ident), run.idempotency_key

        outcomes = []
        for name in "ab":
            with run.scope(name):
                outcomes.append(run.step("outer", outer))
        assert [ident for ident, _ in outcomes] == [threading.get_ident()] * 2
        return len({key for _, key in outcomes})

    assert result(job, attempts=1) == 2


def test_the_locals_of_django_reach_other_threads(app, kind, result):
    active = Local()  # as for its time zone and language

    @app.job(kind)
    def job(run: SyncRun, _):
        active.zone = "Asia/Tokyo"
        return run.map("zones", [1], lambda _: run.step("zone", lambda: active.zone), limit=1)

    assert result(job, attempts=1) == ["Asia/Tokyo"]


def test_a_suspension_passes_except_exception(app, kind, start):
    log, suspended = [], threading.Event()

    @app.job(f"{kind}-child")
    def double(run: SyncRun, number: int) -> int:
        return 2 * number

    @app.job(kind)
    def job(run: SyncRun, _):
        try:
            go = run.step("outer", lambda: run.wait_for("go", int))
        except Exception:
            log.append("except")
        finally:
            suspended.set()
        run.sleep("pause", 0.01)
        children = run.all(run.spawn(str(i), double, i) for i in range(go))
        return children, run.wait(run.select(run.spawn("last", double, 5)))

    submitted = start(job)
    assert suspended.wait(5)
    app.sync.signal(submitted, "go", 3)
    assert (app.sync.result(submitted, timeout=10), log) == ([[0, 2, 4], 10], [])


def test_steps_in_a_thread_pool(app, kind, result):
    together = threading.Barrier(3, timeout=5)

    @app.job(kind)
    def job(run: SyncRun, _):
        with ThreadPoolExecutor(3) as pool:
            return sorted(pool.map(lambda name: run.step(name, together.wait), "abc"))

    assert result(job, attempts=1) == [0, 1, 2]


def spin(run):
    while True:
        run.raise_if_interrupted()
        time.sleep(0.005)


def test_a_thread_notices_a_cancellation_and_cleans_up(app, kind, start):
    log, began = [], threading.Event()

    @app.job(kind)
    def job(run: SyncRun, _):
        try:
            run.step("spin", lambda: began.set() or spin(run))
        except asyncio.CancelledError:
            with run.cleanup():
                run.step("undo", log.append, "undone")
            raise

    submitted = start(job, worker={"lease_ttl": 2})
    assert began.wait(10)
    app.sync.cancel(submitted)
    with pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(submitted, timeout=10)
    assert log == ["undone"]


def test_a_thread_notices_the_timeout_of_its_step(app, kind, result):
    job = app.job(kind)(lambda run, _: run.step("spin", spin, run, timeout=0.02, attempts=1))
    with pytest.raises(JobFailedError, match="step_timeout"):
        result(job)


@pytest.mark.parametrize("function", [sys.exit, iter([]).__next__])
def test_no_exception_stops_the_worker(app, kind, result, function):
    job = app.job(kind)(lambda run, _: function() if run.attempt == 1 else "retried")
    assert result(job, backoff=Backoff(0.001)) == "retried"


def test_handler_that_is_a_partial_of_an_async_object_is_async(app, kind, result, step):
    class Handler:
        async def __call__(self, name, run, _):
            return await step(run, name)

    assert result(app.job(kind)(functools.partial(Handler(), "charge"))) == "charge"
