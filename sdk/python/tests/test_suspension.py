"""Provisional suspension: a handler whose branches may still be running gives up its slot."""

import asyncio
import contextlib
import dataclasses
import itertools
import json
import threading

import anyio
import pytest
from support import eventually, forever, pass_time, proxy, running

from holdfast_sdk import Holdfast, SyncRun
from holdfast_sdk._engine import leftovers as _leftovers
from holdfast_sdk._engine.delays import Delays
from holdfast_sdk._engine.extensions import Extensions
from holdfast_sdk._engine.tasks import Tasks


@pytest.fixture(autouse=True)
def _short_delays(monkeypatch):
    delays = dataclasses.replace(Delays(), grace=0.02, patience=0.05)
    monkeypatch.setattr(Delays, "from_environment", lambda: delays)
    monkeypatch.setattr(_leftovers, "_CHECK_SECONDS", 0.01)


@pytest.fixture
def updates():
    return []


@pytest.fixture
def app(cluster, updates):
    """An app whose updates of suspensions are noted."""

    def note(method, request, _):
        if method == "UpdateProcess":
            updates.append(json.loads(request)["suspension"].get("late", {}).get("path"))

    with proxy(cluster.urls[0], tamper=note) as url:
        yield Holdfast(url)


async def ping():
    while True:
        await asyncio.gather(asyncio.sleep(0), asyncio.sleep(0.005))


def pinging_job(app, kind, log):
    @app.job(kind)
    async def job(run, _):
        log.append(f"began {run.job_id}")
        pinging = asyncio.create_task(ping())
        try:
            await run.wait_for("go", bool)
        finally:
            pinging.cancel()
            log.append(f"unwound {run.job_id}")

    return job


def test_a_background_task_does_not_hold_a_slot_or_delay_a_shutdown(app, kind):
    log = []
    job = pinging_job(app, kind, log)
    a, b = (app.sync.submit(job, None).id for _ in range(2))
    with running(app, concurrency=1):
        eventually(lambda: len(log) == 2)
        app.sync.signal(a, "go", True)
        app.sync.result(a, timeout=10)
        assert f"unwound {b}" not in log
    assert log.count(f"unwound {a}") == 2
    assert f"unwound {b}" in log


def test_a_branch_that_outlasts_its_time_gets_more_until_it_has_made_its_call(
    app, kind, updates, monkeypatch
):
    monkeypatch.setattr(_leftovers, "_CONFIRM_SECONDS", 0)
    monkeypatch.setattr(_leftovers, "_LINGER_SECONDS", 0.05)
    monkeypatch.setattr(_leftovers, "_DISPLACED_SECONDS", 0.001)

    @app.job(kind)
    async def job(run, _):
        async def request():
            await asyncio.sleep(3600 if run.attempt == 1 else 0.2)
            await run.step("request", lambda: app.sync.signal(run.job_id, "reply", True))

        await asyncio.gather(request(), run.wait_for("reply", bool))
        return "done"

    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=20) == "done"
    assert "work.stopped 1" in updates


def test_a_suspended_handler_has_ended_before_the_next_begins(app, kind, updates, monkeypatch):
    monkeypatch.setattr(_leftovers, "_CONFIRM_SECONDS", 0)
    log = []

    @app.job(kind)
    async def job(run, _):
        log.append("open")
        pinging = asyncio.create_task(ping())
        try:
            await run.wait_for("go", bool)
        finally:
            pinging.cancel()
            await asyncio.sleep(0.05)
            log.append("close")

    submitted = app.sync.submit(job, None)
    with running(app):
        eventually(lambda: updates)
        app.sync.signal(submitted, "go", True)
        app.sync.result(submitted, timeout=10)
    assert log == ["open", "close"] * 2


def test_a_job_whose_branches_are_displaced_is_woken_ever_more_rarely(
    app, kind, updates, monkeypatch
):
    monkeypatch.setattr(_leftovers, "_CONFIRM_SECONDS", 0)
    monkeypatch.setattr(_leftovers, "_MAX_LINGERING", 1)
    monkeypatch.setattr(_leftovers, "_DISPLACED_SECONDS", 0.01)
    monkeypatch.setattr(_leftovers, "_CHECK_SECONDS", 0)
    job = pinging_job(app, kind, [])
    with running(app):
        app.sync.submit(job, None)
        eventually(lambda: updates)
        app.sync.submit(job, None)
        eventually(lambda: "work.stopped 2" in updates)


def test_a_shutdown_wakes_a_confirmed_job_whose_branch_it_stops(app, kind, updates, monkeypatch):
    monkeypatch.setattr(_leftovers, "_CONFIRM_SECONDS", 0)

    @app.job(kind)
    async def job(run, _):
        async def request():
            await asyncio.sleep(3600 if run.attempt == 1 else 0)
            await run.step("request", lambda: app.sync.signal(run.job_id, "reply", True))

        await asyncio.gather(request(), run.wait_for("reply", bool))
        return "done"

    submitted = app.sync.submit(job, None)
    with running(app):
        eventually(lambda: updates)
    with running(app):
        assert app.sync.result(submitted, timeout=10) == "done"


def test_a_branch_that_polls_beside_a_wait_is_late_only_once(app, kind, monkeypatch):
    delays = dataclasses.replace(Delays(), grace=0.01)
    monkeypatch.setattr(Delays, "from_environment", lambda: delays)

    @app.job(kind)
    async def job(run, _):
        aborted = asyncio.create_task(run.wait_for("abort", bool))
        for number in range(3):
            await asyncio.sleep(0.1)
            await run.step(f"poll {number}", asyncio.sleep, 0)
        aborted.cancel()
        return run.attempt

    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=10) <= 2


@pytest.mark.parametrize("confirmed", [False, True])
def test_a_branch_that_waits_for_a_shared_limiter_wakes_its_job(
    app, kind, updates, monkeypatch, confirmed
):
    monkeypatch.setattr(_leftovers, "_CONFIRM_SECONDS", 0 if confirmed else 20)
    upstream = asyncio.Semaphore(0)

    @app.job(f"{kind}-export")
    async def export(run, _):
        upstream.release()

    @app.job(kind)
    async def job(run, _):
        async def request():
            async with upstream:
                await asyncio.sleep(0.1)  # longer than the grace, in the replay too
                await run.step("request", lambda: app.sync.signal(run.job_id, "reply", True))

        await asyncio.gather(request(), run.wait_for("reply", bool))
        return run.attempt

    submitted = app.sync.submit(job, None)
    with running(app, concurrency=1):
        eventually(lambda: updates or not confirmed)
        app.sync.submit(export, None)
        assert app.sync.result(submitted, timeout=10) in (2, 3)
    assert updates == [None] * confirmed + ["request"]


def test_a_branch_that_ends_confirms_the_suspension(app, kind, updates):
    unwound = threading.Event()

    @app.job(kind)
    async def job(run, _):
        try:
            await asyncio.gather(asyncio.sleep(0.3), run.wait_for("go", bool))
        finally:
            unwound.set()

    app.sync.submit(job, None)
    with running(app):
        assert unwound.wait(10)
        assert updates == [None]


def test_a_timeout_of_asyncio_wait_is_no_proof_of_idleness(app, kind):
    @app.job(kind)
    async def job(run, _):
        done, _ = await asyncio.wait([asyncio.create_task(run.sleep("long", 3600))], timeout=0.2)
        return len(done)

    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=10) == 0


def test_a_step_with_work_beside_a_wait_finishes_with_a_warning(app, kind, caplog):
    @app.job(kind)
    async def job(run, _):
        async def export():
            deadline = asyncio.create_task(run.sleep("deadline", 3600))
            await asyncio.sleep(0.3)
            deadline.cancel()

        await run.step("export", export)
        return run.attempt

    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=10) == 2
    assert "suspended by a wait inside step 'export'" in caplog.text


def test_a_thread_of_a_sync_handler_wakes_its_job(app, kind):
    @app.job(kind)
    def job(run: SyncRun, _):
        def request():
            try:
                run.step("request", lambda: app.sync.signal(run.job_id, "reply", True))
            except asyncio.CancelledError:
                return

        threading.Timer(0.2, request).start()
        return run.wait_for("reply", bool)

    with running(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=10)


def test_a_step_that_the_handler_has_canceled_does_not_start_again(app, kind):
    starts, suspended = [], threading.Event()

    async def upload():
        starts.append(1)
        await forever()

    @app.job(kind)
    async def job(run, _):
        def cancel_once_started():
            if starts:
                uploading.cancel()
            else:
                loop.call_later(0.05, cancel_once_started)

        loop = asyncio.get_running_loop()
        uploading = asyncio.create_task(run.step("upload", upload))
        loop.call_later(0.05, cancel_once_started)
        try:
            await run.wait_for("go", bool)
        finally:
            suspended.set()

    with running(app):
        submitted = app.sync.submit(job, None)
        assert suspended.wait(10)
        app.sync.signal(submitted, "go", True)
        app.sync.result(submitted, timeout=10)
    assert starts == [1]


@pytest.mark.parametrize(("version", "workers"), [(None, 1), (1, 2)])
def test_a_slow_branch_makes_its_call_although_another_keeps_waking_the_job(
    cluster, kind, step, effects, version, workers
):
    client = Holdfast(cluster.urls)

    def wake(method, _, response):
        if method == "AdvanceJobs" and b'"suspended"' in response:
            client.sync.signal(submitted, "tick", True)

    async def job(run, _):
        async def poll():
            for number in itertools.count():
                with run.scope(str(number)):
                    await run.wait_for("tick", bool)

        polling = asyncio.create_task(poll())
        await asyncio.sleep(0.2)
        await step(run, "mail")
        polling.cancel()

    submitted = client.sync.submit(kind, None)
    with proxy(cluster.urls[0], tamper=wake) as url, contextlib.ExitStack() as stack:
        app = Holdfast(url)
        app.job(kind, version=version)(job)
        for _ in range(workers):
            stack.enter_context(running(app))
        client.sync.result(submitted, timeout=10)
    assert effects == ["mail"]


def test_extensions_double_and_leave_slots_for_other_jobs():
    extensions = Extensions(slots=2)
    granted = []
    for _ in range(9):
        extensions.end_attempt("a", has_branches=True)
        extensions.earn("a", 1)
        extensions.earn("b", 1)
        granted.append(extensions.begin_attempt("a"))
    assert granted == [0, 0, 3, 0, 0, 0, 0, 0, 6]
    assert extensions.begin_attempt("b") == 0
    extensions.end_attempt("a", has_branches=False)
    assert extensions.begin_attempt("b") == 9


def test_extensions_cost_about_a_second_for_each_attempt():
    extensions = Extensions(slots=1)
    granted = []
    for _ in range(100):
        extensions.earn("a", 60)
        granted.append(extensions.begin_attempt("a"))
        extensions.end_attempt("a", has_branches=True)
        assert sum(granted) <= len(granted) + 6
    assert [seconds for seconds in granted if seconds] == [9, 18, 36]


@pytest.mark.parametrize("record", ["result", "trace"])
def test_a_suspension_that_comes_with_a_record_of_a_step_is_undone(app, kind, result, record):
    @app.job(kind, version=1)
    async def job(run, _):
        # As if each request had waited for longer than the grace.
        run._attempt.delays = dataclasses.replace(run._attempt.delays, grace=0, patience=0)
        waiting = asyncio.create_task(run.wait_for("never", bool))
        if record == "trace":  # a handler that is slow to reach a step stores its trace first
            pass_time(run, 0.1)
        value = await run.step("step", lambda: 5, once=record == "result")
        waiting.cancel()
        return value

    assert result(job) == 5


def test_a_task_that_waits_for_a_thread_of_anyio_is_busy():
    started, released = threading.Event(), threading.Event()

    def work():
        started.set()
        released.wait()

    async def seems_idle():
        task = asyncio.create_task(anyio.to_thread.run_sync(work))
        await asyncio.to_thread(started.wait)
        idle = Tasks().seems_idle(task)
        released.set()
        await task
        return idle

    assert not asyncio.run(seems_idle())


@contextlib.asynccontextmanager
async def anyio_timeout(seconds):
    with anyio.fail_after(seconds):
        yield


@contextlib.asynccontextmanager
async def wrapped_timeout(seconds):
    async with contextlib.AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(seconds))
        yield


ASYNCIO_TIMEOUTS = [asyncio.timeout, wrapped_timeout]


@pytest.mark.parametrize("timeout", [anyio_timeout, *ASYNCIO_TIMEOUTS])
def test_a_native_timeout_around_a_wait_wakes_the_job(app, kind, result, timeout):
    @app.job(kind, version=1)
    async def job(run, _):
        with contextlib.suppress(TimeoutError):
            async with timeout(0.3):
                await run.wait_for("never", int)
        return await run.step("escalate", lambda: "escalated")

    assert result(job) == "escalated"
