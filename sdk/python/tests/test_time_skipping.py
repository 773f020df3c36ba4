"""A cluster that skips time. Spec A3."""

import asyncio
import itertools
import threading
from datetime import timedelta

import pytest
import sqlalchemy

from holdfast_sdk import Backoff, ClusterError, JobFailedError, Worker
from holdfast_sdk._engine.delays import Delays
from holdfast_sdk._transport.transport import Transport
from holdfast_sdk.sqlalchemy import Database
from holdfast_sdk.testing import Cluster

DAY = timedelta(days=1)


@pytest.fixture
def cluster():
    with Cluster(time_skipping=True) as cluster:
        yield cluster


def test_advance_fires_timers_backoffs_and_schedules_in_order(cluster, app):
    events = []

    @app.job("nap", version=1)
    async def nap(run, _):
        for day in 1, 2, 3:
            await run.sleep(f"day {day}", DAY)
            await run.step(f"wake {day}", events.append, f"day {day}")

    @app.job("flaky", backoff=Backoff(first=1.5 * DAY, longest=1.5 * DAY), attempts=2)
    async def flaky(run, _):
        events.append("attempt")
        raise RuntimeError("down")

    @app.job("tick")
    async def tick(run, _):
        ticks.append(run.job_id)

    ticks = []
    app.schedule("hourly", "@every 1h", tick, None)
    with cluster.worker(app):
        began = cluster.now()
        napping, failing = app.sync.submit(nap, None), app.sync.submit(flaky, None)
        cluster.advance(days=3)
        assert events == ["attempt", "day 1", "attempt", "day 2", "day 3"]
        assert [app.sync.get(job).state for job in (napping, failing)] == ["completed", "failed"]
        assert len(ticks) in (72, 73)  # real time passes too
        assert ticks == sorted(set(ticks))
        assert 3 * DAY <= cluster.now() - began < 3 * DAY + timedelta(minutes=1)


def test_a_group_of_timers_wakes_its_job_once(cluster, app):
    @app.job("timers", version=1)
    async def timers(run, _):
        await run.all([run.timer(f"day {day}", day * DAY) for day in (1, 3, 2)])
        return run.attempt

    with cluster.worker(app):
        began = cluster.now()
        assert app.sync.result(app.sync.submit(timers, None), timeout=20) == 2
        assert cluster.now() - began >= 3 * DAY


def test_frequent_schedules_stay_active_between_their_declarations(cluster, app):
    ticks = []

    @app.job("tick")
    async def tick(run, _):
        ticks.append(run.job_id)

    app.schedule("often", "@every 20s", tick, None)
    with cluster.worker(app):
        cluster.advance(minutes=10)
        assert len(ticks) >= 30


def test_a_deadline_does_not_fire_early(cluster, app):
    @app.job("refund", version=1)
    async def refund(run, _) -> bool:
        return await run.ask("approve", bool, timeout=3 * DAY)

    with cluster.worker(app):
        answered, ignored = app.sync.submit(refund, None), app.sync.submit(refund, None)
        cluster.advance(days=2, hours=23)
        app.sync.answer(answered, True)
        assert app.sync.result(answered) is True
        assert app.sync.get(ignored).state == "running"
        cluster.advance(hours=1)
        assert app.sync.get(ignored).state == "failed"


def test_awaiting_skips_as_far_as_its_job_needs(cluster, app):
    @app.job("nap", version=1)
    async def nap(run, days: int):
        await run.sleep("nap", days * DAY)

    with cluster.worker(app):
        began = cluster.now()
        short, long = app.sync.submit(nap, 2), app.sync.submit(nap, 300)
        app.sync.result(short)
        assert (cluster.now() - began).days == 2
        app.sync.result(long)
        assert (cluster.now() - began).days == 300


def test_schedules_alone_make_no_await_skip(cluster, app):
    @app.job("listen", version=1)
    async def listen(run, _):
        await run.wait_for("never", str)

    app.schedule("hourly", "@every 1h", listen, None)
    with cluster.worker(app):
        began = cluster.now()
        with pytest.raises(TimeoutError):
            app.sync.result(app.sync.submit(listen, None), timeout=0.5)
        assert cluster.now() - began < timedelta(minutes=1)


def test_a_rate_limit_and_a_job_timeout_are_skipped_to(cluster, app):
    @app.job("mail")
    async def mail(run, _):
        pass

    app.sync.limits.set("kind/mail", rate=(1, timedelta(hours=1)))
    with cluster.worker(app):
        began = cluster.now()
        for job in [app.sync.submit(mail, None) for _ in range(3)]:
            app.sync.result(job)
        assert (cluster.now() - began) // timedelta(hours=1) == 2
        with pytest.raises(JobFailedError, match="timeout"):
            app.sync.result(app.sync.submit(mail, None, not_before=9 * DAY, timeout=DAY))


def test_a_running_job_holds_the_clock_unless_told_and_keeps_its_lease(cluster, app):
    started, release = threading.Event(), threading.Event()

    @app.job("slow", attempts=1, attempt_timeout=60)
    def slow(run, _):
        started.set()
        release.wait()
        return "done"

    with cluster.worker(app):
        job = app.sync.submit(slow, None, id="slow-1")
        started.wait()
        with pytest.raises(TimeoutError, match="job slow-1 is still ready or running"):
            cluster.advance(days=1, timeout=0.1)
        cluster.advance(days=1, wait=False)
        release.set()
        assert app.sync.result(job) == "done"


def test_a_deadline_does_not_overtake_a_signal_in_the_outbox(cluster, app, tmp_path):
    @app.job("listen", version=1)
    async def listen(run, _) -> str:
        return await run.wait_for("paid", str, timeout=DAY)

    path = tmp_path / "app.db"
    path.touch()
    engine = sqlalchemy.create_engine(f"sqlite:///{path}", poolclass=sqlalchemy.NullPool)
    with cluster.relay(f"sqlite:{path}"), cluster.worker(app):
        job = app.sync.submit(listen, None)
        cluster.advance(hours=1)
        with engine.begin() as connection:
            Database(app, engine).signal(connection, job.id, "paid", "in time")
        assert app.sync.result(job) == "in time"


@pytest.mark.parametrize("advances", [True, False])
def test_a_deadline_does_not_overtake_a_signal_that_a_job_puts_in_the_outbox(
    cluster, app, tmp_path, advances
):
    path = tmp_path / "app.db"
    path.touch()
    engine = sqlalchemy.create_engine(f"sqlite:///{path}", poolclass=sqlalchemy.NullPool)

    def pay():
        with engine.begin() as connection:
            # A backlog keeps the relay busy until the job has finished.
            insert = "INSERT INTO holdfast_outbox (job_id, signal) VALUES (?, 'ignored')"
            connection.exec_driver_sql(insert, [("unknown",)] * 500)
            Database(app, engine).signal(connection, "listener", "paid", "in time")

    @app.job("pay", version=1)
    def payer(run, _):
        run.sleep("until it is due", DAY)
        run.step("pay", pay)

    @app.job("listen", version=1)
    async def listen(run, _) -> str:
        return await run.wait_for("paid", str, timeout=3 * DAY)

    with cluster.relay(f"sqlite:{path}"), cluster.worker(app):
        job = app.sync.submit(listen, None, id="listener")
        app.sync.submit(payer, None)
        if advances:
            cluster.advance(days=5)
        assert app.sync.result(job) == "in time"


def test_the_timeout_of_advance_covers_all_its_timers(cluster, app):
    @app.job("tick", version=1)
    async def tick(run, _):
        for day in itertools.count():
            await run.sleep(f"day {day}", DAY)

    with cluster.worker(app):
        app.sync.submit(tick, None)
        cluster.advance(hours=1)
        with pytest.raises(TimeoutError, match="left to skip"):
            cluster.advance(days=30_000, timeout=0.2)


def test_advance_async_lets_a_worker_on_the_same_loop_run(cluster, app):
    @app.job("nap", version=1)
    async def nap(run, _):
        await run.sleep("nap", DAY)

    async def test():
        worker = Worker(app)
        serving = asyncio.create_task(worker.serve())
        job = await app.submit(nap, None)
        await cluster.advance_async(DAY)
        worker.stop()
        await serving
        return await app.get(job)

    assert asyncio.run(test()).state == "completed"


def test_mistakes_are_rejected(cluster):
    with pytest.raises(ValueError, match="cannot go back"):
        cluster.advance(days=-1)
    with pytest.raises(ClusterError, match="at most 100 years"):
        cluster.advance(days=40_000)
    with pytest.raises(RuntimeError, match=r"use Cluster\(time_skipping=True\)"):
        Cluster().advance(days=1)
    with pytest.raises(ValueError, match="one node"):
        Cluster(3, time_skipping=True)


def test_a_task_that_waits_for_an_event_does_not_delay_a_skip(cluster, app, monkeypatch):
    monkeypatch.setattr("holdfast_sdk._engine.leftovers._CONFIRM_SECONDS", 3600)
    monkeypatch.setattr(Delays, "from_environment", lambda: Delays(patience=0))
    steps = []

    @app.job("nap", version=1)
    async def nap(run, _) -> int:
        async def prepare():
            if run.attempt == 1:
                await asyncio.sleep(2)  # past the first check of the suspension
            await run.step("prepare", steps.append, "prepare")
            await asyncio.Event().wait()

        background = asyncio.create_task(prepare())
        await run.sleep("nap", DAY)
        await run.step("wake", steps.append, "wake")
        background.cancel()
        return run.attempt

    with cluster.worker(app):
        attempts = app.sync.result(app.sync.submit(nap, None), timeout=50)
    assert steps == ["prepare", "wake"]
    assert attempts == 3  # the first, one for the late call, and one after the skip


def test_a_job_is_suspended_again_when_a_part_of_its_group_is_over(cluster, app, monkeypatch):
    send = Transport.send

    async def without_rechecks(self, method, *args, **kwargs):
        response = await send(self, method, *args, **kwargs)
        for status in response["statuses"] if method == "AdvanceJobs" else ():
            status["recheck_ms"] = 3_600_000
        return response

    monkeypatch.setattr(Transport, "send", without_rechecks)

    @app.job("reminders", version=1)
    async def reminders(run, _):
        await app.signal(run.job_id, "go", True)
        await run.all([run.signal("go", bool), run.timer("day", DAY)])
        return "sent"

    with cluster.worker(app):
        assert app.sync.result(app.sync.submit(reminders, None), timeout=20) == "sent"
