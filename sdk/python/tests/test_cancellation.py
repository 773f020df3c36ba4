"""The replay of a canceled job, its cleanup, and waits for children that are interrupted."""

import asyncio
import threading

import pytest
from support import both_modes, cli, eventually, forever, pass_time, proxy, running, warnings_of

from holdfast_sdk import ClusterError, Holdfast, JobFailedError, PermanentError, Snooze, SyncRun
from holdfast_sdk._jobs.journal import idempotency_key


def cancel(app, job):
    app.sync.cancel(job, "too late")
    with pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(job, timeout=10)


@both_modes
@pytest.mark.parametrize("sync", [False, True])
def test_cleanup_inside_an_outer_step_runs_and_is_marked(app, cluster, kind, start, version, sync):
    effects, suspended = [], threading.Event()

    async def async_job(run, _):
        async def book():
            await run.step("reserve", effects.append, "reserve")
            try:
                await run.wait_for("paid", bool)
            finally:
                suspended.set()
                if run.cancel_reason is not None:
                    with run.cleanup():
                        await run.step("release", effects.append, "release")

        await run.step("hotel", book)

    def sync_job(run: SyncRun, _):
        def book():
            run.step("reserve", effects.append, "reserve")
            try:
                run.wait_for("paid", bool)
            finally:
                suspended.set()
                if run.cancel_reason is not None:
                    with run.cleanup():
                        run.step("release", effects.append, "release")

        run.step("hotel", book)

    job = app.job(kind, version=version)(sync_job if sync else async_job)
    submitted = start(job, cleanup_timeout=60)
    assert suspended.wait(10)
    cancel(app, submitted)
    assert effects == ["reserve", "release"]
    with pytest.raises(AssertionError, match="clean"):
        cli("--addrs", cluster.addrs[0], "job", "continue", submitted.id)


def test_a_cleanup_after_the_jobs_own_error_prevents_a_continue(app, kind, start):
    @app.job(kind)
    async def job(run, _):
        await run.step("pay", bool)
        await run.step("stock", bool)
        with run.cleanup():
            await run.step("refund", bool)
        raise PermanentError("sold_out")

    submitted = start(job)
    with pytest.raises(JobFailedError, match="sold_out"):
        app.sync.result(submitted, timeout=10)
    for from_step in (None, "stock"):
        with pytest.raises(ClusterError, match='has called "refund"'):
            app.sync.continue_job(submitted, from_step=from_step)


@both_modes
def test_a_cleanup_that_a_step_has_already_begun_is_not_interrupted(
    app, kind, result, step, effects, version
):
    @app.job(kind, version=version)
    async def job(run, _):
        async def book():
            await app.cancel(run.job_id)
            run.progress("booked")  # the response has the news
            while run.cancel_reason is None:  # noqa: ASYNC110 - it must see that before the SDK acts
                await asyncio.sleep(0)
            with run.cleanup():
                await step(run, "release", 0.05)
                effects.append("released")
            await forever()

        await run.step("hotel", book)

    with pytest.raises(JobFailedError, match="cancelled"):
        result(job, cleanup_timeout=60)
    assert effects == ["release", "released"]


def test_a_cancel_that_arrives_after_the_handler_has_failed_gets_its_cleanup(
    cluster, kind, step, effects
):
    failed = threading.Event()

    def cancel_first(method, _):
        if method == "AdvanceJobs" and not effects and failed.wait(10):
            app.sync.cancel(submitted)

    with proxy(cluster.urls[0], intercept=cancel_first) as url:
        app = Holdfast(url)

        @app.job(kind, version=1)
        async def job(run, _):
            if run.attempt == 1:
                run.progress("failing")
                asyncio.get_running_loop().call_later(0.01, failed.set)
                raise ConnectionError
            with run.cleanup():
                await step(run, "refund")

        submitted = app.sync.submit(job, None, cleanup_timeout=60)
        with running(app), pytest.raises(JobFailedError, match="cancelled"):
            app.sync.result(submitted, timeout=10)
    assert effects == ["refund"]


@pytest.mark.parametrize("where", ["before", "after"])
def test_a_strict_replay_that_fails_by_itself_still_cleans_up(
    app, kind, start, step, effects, where
):
    failed = threading.Event()

    @app.job(kind, version=1)
    async def job(run, _):
        try:
            if where == "before" and run.attempt == 2:
                raise ConnectionError
            await step(run, "charge")
            raise Snooze(3600)
        finally:
            failed.set()
            if run.cancel_reason is not None:
                with run.cleanup():
                    await step(run, "refund")

    submitted = start(job, cleanup_timeout=60)
    assert failed.wait(10)
    cancel(app, submitted)
    assert effects == ["charge", "refund"]


def test_a_slow_strict_replay_leaves_the_cleanup_most_of_its_time(app, kind, start, step):
    reasons, suspended = [], threading.Event()

    @app.job(kind, version=1)
    async def job(run, _):
        try:
            await step(run, "first")
            if run.attempt > 1:
                await run.sleep("added", 3600)
            pass_time(run, 1800)
            await step(run, "book")
            await run.wait_for("paid", bool)
        finally:
            reasons.append(run.cancel_reason)
            suspended.set()

    submitted = start(job, cleanup_timeout=6)
    assert suspended.wait(10)
    cancel(app, submitted)
    assert reasons == [None, "too late"]


def test_a_compensating_child_outlives_its_canceled_parent(app, kind, start):
    children, suspended = [], threading.Event()

    @app.job(f"{kind}-child")
    async def child(run, _):
        return await run.wait_for("go", str)

    @app.job(kind, version=1)
    async def job(run, _):
        try:
            await run.wait_for("paid", bool)
        finally:
            suspended.set()
            if run.cancel_reason is not None:
                with run.cleanup():
                    refund = run.spawn("refund", child, None, compensating=True)
                    children.append(await run.child_id(refund))

    submitted = start(job, cleanup_timeout=60)
    assert suspended.wait(10)
    cancel(app, submitted)
    app.sync.signal(children[0], "go", "refunded")
    assert app.sync.result(children[0], timeout=10) == "refunded"


def test_a_strict_replay_receives_the_cancellation_where_the_first_run_did(app, kind, start):
    reasons, arrived = [], threading.Event()

    @app.job(kind, version=1)
    async def job(run, _):
        reasons.append(run.cancel_reason)
        await asyncio.sleep(0.02)
        await run.step("book", lambda: None)
        try:
            arrived.set()
            await forever()
        except asyncio.CancelledError:
            reasons.append(run.cancel_reason)
            with run.cleanup():
                await run.sleep("pause", 0.3)  # which suspends the job
                await run.step("refund", reasons.append, "refund")
            raise

    submitted = start(job, cleanup_timeout=60, worker={"lease_ttl": 2})
    assert arrived.wait(10)
    cancel(app, submitted)
    assert reasons == [None, "too late", None, "too late", "refund"]


@both_modes
def test_settle_reports_a_child_whose_wait_was_interrupted(app, kind, start, version):
    settled, waiting = [], threading.Event()

    @app.job(f"{kind}-child")
    async def child(run, _):
        return await run.wait_for("go", str)

    @app.job(kind, version=version)
    async def job(run, _):
        refund = run.spawn("refund", child, None, compensating=True)
        try:
            await refund
        finally:
            waiting.set()
            if run.cancel_reason is not None:
                with run.cleanup():
                    child_id = await run.child_id(refund)
                    await run.step("go", lambda: app.sync.signal(child_id, "go", "refunded"))
                    settled.extend(await run.settle([refund]))

    submitted = start(job, cleanup_timeout=60)
    assert waiting.wait(10)
    cancel(app, submitted)
    assert settled == ["refunded"]


@both_modes
@pytest.mark.parametrize("canceled", [False, True])
def test_polling_a_child_neither_spins_nor_ignores_a_cancel(app, kind, version, canceled):
    timeouts, polled = [], asyncio.Event()

    @app.job(f"{kind}-child")
    async def child(run, _):
        await (forever() if canceled else polled.wait())
        return "done"

    @app.job(kind, version=version)
    async def job(run, _):
        future = run.spawn("child", child, None)

        async def watch():
            while True:
                try:
                    return await asyncio.wait_for(future, 0.03)
                except TimeoutError:
                    timeouts.append(1)
                    if len(timeouts) == 3:
                        polled.set()

        return (await asyncio.gather(watch(), run.step("own", polled.wait)))[0]

    with running(app, lease_ttl=2):
        submitted = app.sync.submit(job, None)
        if canceled:
            eventually(polled.is_set)
            cancel(app, submitted)
        else:
            assert app.sync.result(submitted, timeout=10) == "done"
    assert len(timeouts) < 100


def test_the_keys_of_a_strict_job_s_child_derive_from_its_spawn(app, kind, result):
    @app.job(f"{kind}-child")
    async def child(run, _):
        key = await run.step("pay", lambda: run.idempotency_key)
        own = [idempotency_key(run.job_id, epoch, "pay") for epoch in (0, 1)]
        return key in own

    @app.job(kind, version=1)
    async def job(run, _):
        return await run.spawn("child", child, None)

    assert result(job) is False


@both_modes
@pytest.mark.parametrize("form", ["sequential", "branch", "unwinding"])
def test_cancel_during_a_cleanup_block_reaches_the_handler_once(
    app, kind, result, step, effects, version, form
):
    @app.job(kind, version=version)
    async def job(run, _):
        async def release():
            with run.cleanup():
                await run.step("cancel", app.cancel, run.job_id)
                await step(run, "release")

        try:
            if form == "sequential":
                await release()
                await forever()
            branches = asyncio.create_task(release()), run.step("work", forever)
            await asyncio.gather(*branches, forever(), return_exceptions=form == "branch")
        finally:
            if form == "unwinding":
                await branches[0]
                await app.get(run.job_id)
            with run.cleanup():
                await step(run, "refund")

    with pytest.raises(JobFailedError, match="cancelled"):
        result(job, cleanup_timeout=60)
    assert effects == ["release", "refund"]


@both_modes
def test_every_branch_of_a_canceled_step_cleans_up(app, kind, result, step, effects, version):
    @app.job(kind, version=version)
    async def job(run, _):
        async def room():
            try:
                await app.cancel(run.job_id)
                await run.wait_for("paid", bool)
            finally:
                with run.cleanup():
                    await step(run, "release")
                    await step(run, "refund")

        async def book():
            await asyncio.gather(room(), forever())

        await run.step("book", book)

    with pytest.raises(JobFailedError, match="cancelled"):
        result(job, cleanup_timeout=60)
    assert effects == ["release", "refund"]


def test_a_canceled_map_enters_the_items_that_were_in_flight(app, kind, start, step, effects):
    suspended = threading.Event()

    @app.job(kind)
    async def job(run, _):
        async def book(room):
            if room == 0:
                if run.cancel_reason is not None:  # the replay is slower than the cancellation
                    await forever()
                return
            try:
                await run.wait_for("paid", bool)
            finally:
                suspended.set()
                if run.cancel_reason is not None:
                    with run.cleanup():
                        await step(run, f"release {room}")

        await run.map("rooms", range(5), book, limit=2)

    submitted = start(job, cleanup_timeout=60)
    assert suspended.wait(10)
    cancel(app, submitted)
    assert sorted(effects) == ["release 1", "release 2"]


@both_modes
@pytest.mark.parametrize(
    ("fault", "warning"), [("early", None), ("late", "no tenant"), ("name", "invalid_step")]
)
def test_a_cleanup_survives_or_shows_an_error(app, cluster, kind, start, version, fault, warning):
    effects, outages, suspended = [], [OSError("no tenant")], threading.Event()

    @app.job(kind, version=version)
    async def job(run, _):
        if fault == "early" and suspended.is_set() and outages:
            raise outages.pop()
        await run.step("reserve", effects.append, "reserve")
        try:
            await run.wait_for("paid", bool)
        finally:
            suspended.set()
            if run.cancel_reason is not None:
                with run.cleanup():
                    if fault == "late":
                        raise outages.pop()
                    if fault == "name":
                        await run.wait_for("paid", bool)
                    await run.step("release", effects.append, "release")

    submitted = start(job, cleanup_timeout=60)
    assert suspended.wait(10)
    cancel(app, submitted)
    assert effects == (["reserve"] if warning else ["reserve", "release"])
    shown = warnings_of(cluster, submitted)
    assert [warning in text for text in shown] == ([True] if warning else [])
