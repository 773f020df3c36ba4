"""A replay takes the path of the first run, also with branches and timeouts."""

import asyncio
import contextlib
import contextvars
import json
import threading
import time

import pytest
from support import cli, eventually, needs_311, proxy, running

from holdfast_sdk import Backoff, Holdfast, Snooze, StepError, SyncRun

REPLAY = Snooze(0.001)

both_modes = pytest.mark.parametrize("version", [None, 1], ids=["lenient", "strict"])


@pytest.fixture
def short_expiry(monkeypatch):
    monkeypatch.setenv("HOLDFAST_REPLAY_TIMEOUT_MS", "50")


@pytest.fixture
def effects():
    return []


@pytest.fixture
def step(effects):
    """Runs a step that notes its effect, and then takes some time."""

    async def act(name, seconds):
        effects.append(name)
        await asyncio.sleep(seconds)
        return name

    return lambda run, name, seconds=0: run.step(name, act, name, seconds)


@pytest.fixture
def replay_once(app):
    """Suspends the job, and wakes it. After a failure, a strict job would be replayed leniently."""

    async def suspend(run):
        try:
            await run.wait_for("again", bool)
        except asyncio.CancelledError:
            await app.signal(run.job_id, "again", True)
            raise

    return suspend


async def first(*coroutines):
    tasks = [asyncio.create_task(each) for each in coroutines]
    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    return done.pop().result(), tasks


@both_modes
def test_a_race_keeps_a_winner_that_is_slow_after_its_step(
    app, kind, replay_once, result, step, version
):
    winners = []

    @app.job(kind, version=version)
    async def job(run, _):
        booking = asyncio.Event()

        async def slow_afterwards():
            await step(run, "a")
            await asyncio.sleep(0.02)
            return "a"

        async def second():
            await booking.wait()
            return "b"

        winner, tasks = await first(slow_afterwards(), run.step("b", second))
        winners.append(winner)
        await run.step("book", notify, booking)
        await asyncio.gather(*tasks)
        await replay_once(run)

    result(job)
    assert winners == ["a", "a"]


async def notify(event):
    event.set()


@both_modes
def test_a_retried_step_replays_its_inner_calls_in_order(app, kind, result, step, version):
    orders = []

    @app.job(kind, version=version)
    async def job(run, _):
        async def outer():
            order, followed = [], asyncio.Event()

            async def leader():
                await step(run, "a")
                await asyncio.sleep(0.02)
                order.append("a")
                await run.step("then", notify, followed)

            async def follower():
                await run.step("b", followed.wait)
                order.append("b")

            await asyncio.gather(leader(), follower())
            orders.append(order)
            if len(orders) == 1:
                raise ConnectionError

        await run.step("outer", outer, backoff=Backoff(0.001))
        return run.attempt

    assert (result(job), orders) == (1, [["a", "b"]] * 2)


async def returning_exceptions(run, step):
    await asyncio.gather(step(run, "quick"), step(run, "slow", 5), return_exceptions=True)


async def catching(run, step):
    for name in ("slow", "late"):
        with contextlib.suppress(StepError):
            await step(run, name, 5)


async def limited(run, step):
    gate = asyncio.Semaphore(2)

    async def one(name):
        async with gate:
            await step(run, name, 5)

    await asyncio.gather(*map(one, ("slow", "stuck", "late")))


async def shielded(run, step):
    await asyncio.shield(step(run, "slow", 0.2))


async def grouped(run, step):
    async with asyncio.TaskGroup() as group:
        group.create_task(step(run, "slow", 5))


async def beside_a_sleeper(run, step):
    async def late():
        await asyncio.sleep(0.15)
        await step(run, "late")

    await asyncio.gather(step(run, "slow", 5), late())


@needs_311
@pytest.mark.parametrize("mode", ["strict", "instant"])
@pytest.mark.parametrize(
    "form", [returning_exceptions, catching, limited, shielded, grouped, beside_a_sleeper]
)
def test_a_timeout_that_has_fired_fires_again(
    app, kind, replay_once, result, step, effects, monkeypatch, mode, form
):
    if mode == "instant":  # a lenient replay waits only for a timeout that is shorter than this
        monkeypatch.setenv("HOLDFAST_REPLAY_TIMEOUT_MS", "90")

    @app.job(kind, version=1 if mode == "strict" else None)
    async def job(run, _):
        try:
            async with asyncio.timeout(0.1):
                await form(run, step)
            path = await step(run, "confirm")
        except TimeoutError:
            path = await step(run, "refund")
        await replay_once(run)
        if form is beside_a_sleeper:
            await asyncio.sleep(0.2)
        return path

    assert result(job, attempts=1) == "refund"
    assert not {"confirm", "late"} & set(effects)


@needs_311
@both_modes
def test_a_timeout_fires_again_although_both_paths_make_the_same_calls(
    app, kind, replay_once, result, step, version
):
    @app.job(kind, version=version)
    async def job(run, _):
        try:
            async with asyncio.timeout(0.05):
                await catching(run, step)
            choice = "in time"
        except TimeoutError:
            choice = "late"
        await replay_once(run)
        return choice

    assert result(job) == "late"


@needs_311
def test_a_strict_job_replays_a_deadline_between_steps(
    app, kind, replay_once, result, step, effects
):
    confirm = app.job(f"{kind}-confirm")(lambda run, _: effects.append("confirm"))

    @app.job(kind, version=1)
    async def job(run, _):
        try:
            async with asyncio.timeout(0.15):
                await step(run, "one", 0.08)
                await asyncio.sleep(0.1)
                await run.spawn("confirm", confirm, None)
        except TimeoutError:
            await step(run, "refund")
        await replay_once(run)

    result(job)
    assert effects == ["one", "refund"]


@needs_311
@pytest.mark.parametrize(("blocked_runs", "attempts"), [(1, 2), (4, 3)])
def test_a_blocked_loop_does_not_time_out_recorded_steps(
    app, kind, replay_once, result, step, effects, blocked_runs, attempts
):
    runs = []

    @app.job(kind)
    async def job(run, _):
        runs.append(run.attempt)
        blocked = 1 < len(runs) <= 1 + blocked_runs
        try:
            async with asyncio.timeout(0.01 if blocked else 10):
                steps = asyncio.gather(step(run, "card"), step(run, "stock"))
                asyncio.get_running_loop().call_soon(time.sleep, 0.02 if blocked else 0)
                await steps
        except TimeoutError:
            await step(run, "wallet")
        await replay_once(run)
        return run.attempt

    assert (result(job, attempts=1), effects) == (attempts, ["card", "stock"])


def test_a_timer_does_not_win_against_a_withheld_outcome(
    app, kind, replay_once, result, step, effects
):
    @app.job(kind)
    async def job(run, _):
        async def hurried():
            await step(run, "prepare", 0.3)
            winner, tasks = await first(step(run, "card"), asyncio.sleep(0.15, "timer"))
            await step(run, f"after {winner}")
            await asyncio.wait(tasks)

        async def slow():
            await asyncio.sleep(0.25)
            await step(run, "other", 0.15)

        await asyncio.gather(hurried(), slow())
        await replay_once(run)

    result(job)
    assert "after timer" not in effects


def test_a_timer_does_not_choose_the_argument_of_a_recorded_call(
    app, kind, replay_once, result, step
):
    runs = []

    @app.job(kind, version=1)
    async def job(run, _):
        runs.append(run.attempt)

        async def hurried():
            winner, tasks = await first(step(run, "card", 0.02), asyncio.sleep(0.3, "timer"))
            await step(run, "notify")
            await asyncio.wait(tasks[:1])
            tasks[1].cancel()
            return winner

        async def slow_once():
            await asyncio.sleep(0.5 if len(runs) == 2 else 0)
            await step(run, "other")

        winner, _ = await asyncio.gather(hurried(), slow_once())
        await replay_once(run)
        return winner

    assert result(job) == "card"


def test_a_strict_job_stops_at_a_divergence(app, cluster, kind, start, step, effects, short_expiry):
    @app.job(kind, version=1)
    async def job(run, _):
        if run.attempt > 1:
            run.timer("wrong timer", 60)
        await step(run, "old" if run.attempt == 1 else "new")
        await run.wait_for("go", bool)
        return run.handler_version

    submitted = start(job, attempts=1)
    eventually(lambda: effects)
    eventually(lambda: "go" in cli("--addrs", cluster.addrs[0], "job", "get", submitted.id))
    app.sync.signal(submitted, "go", True)
    app.sync.signal(submitted, "wake", True)
    failing = eventually(lambda: (job := app.sync.get(submitted)).error_code and job)
    assert (failing.error_code, effects) == ("replay_diverged", ["old"])
    assert "'wrong timer'" in failing.error_message
    assert "'old'" in failing.error_message
    cli("--addrs", cluster.addrs[0], "job", "release", submitted.id, "--lenient")
    assert (app.sync.result(submitted, timeout=10), effects) == (1, ["old", "new"])


def test_a_job_stays_strict_after_a_failure(app, kind, start, step, effects, short_expiry):
    @app.job(kind, version=1)
    async def job(run, _):
        await step(run, "old" if run.attempt == 1 else "new")
        raise REPLAY

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).error_code == "replay_diverged")
    assert effects == ["old"]


def test_a_job_keeps_the_version_that_started_it(cluster, kind):
    def deploy(version, suspended):
        app = Holdfast(cluster.urls)

        @app.job(kind, version=version)
        def job(run: SyncRun, _):
            try:
                run.wait_for("go", bool)
            finally:
                suspended.set()
            return run.handler_version

        return app

    suspended = threading.Event()
    with running(app := deploy(1, suspended)):
        old = app.sync.submit(kind, None)
        assert suspended.wait(10)
    new = app.sync.submit(kind, None)
    for job in old, new:
        app.sync.signal(job, "go", True)
    with running(deploy(2, suspended)):
        assert [app.sync.result(job, timeout=10) for job in (old, new)] == [1, 2]


def test_a_removed_step_delays_only_the_first_job(app, kind, step, caplog, short_expiry):
    suspended = []

    @app.job(kind)
    async def job(run, _):
        calls = [step(run, "kept", 0.02)] + ([step(run, "removed")] if run.attempt == 1 else [])
        await asyncio.gather(*calls)
        try:
            await run.wait_for("go", bool)
        finally:
            suspended.append(run.job_id)

    jobs = [app.sync.submit(job, None) for _ in range(2)]
    with running(app):
        eventually(lambda: len(suspended) == 2)
        for each in jobs:
            app.sync.signal(each, "go", True)
            app.sync.result(each, timeout=10)
    assert caplog.text.count("replay_timeout") == 1
    assert caplog.text.count("declares no version") == 1


@needs_311
def test_a_removed_step_does_not_stop_a_job_with_a_short_timeout(
    app, kind, replay_once, result, step
):
    @app.job(kind)
    async def job(run, _):
        calls = [step(run, "kept", 0.02)] + ([step(run, "removed")] if run.attempt == 1 else [])
        async with asyncio.timeout(10 if run.attempt == 1 else 0.1):
            await asyncio.gather(*calls)
        await replay_once(run)
        return run.attempt

    assert result(job) == 2


@pytest.mark.parametrize("foreign_attempt", [1, 2])
def test_a_call_in_the_context_of_another_job_finds_its_entry(
    app, kind, replay_once, start, step, effects, foreign_attempt
):
    contexts = []

    @app.job(f"{kind}-other")
    async def other(run, _):
        contexts.append(contextvars.copy_context())

    @app.job(kind)
    async def job(run, _):
        with run.scope("order"):
            foreign = run.attempt == foreign_attempt
            context = contexts[0] if foreign else contextvars.copy_context()
            await context.run(asyncio.ensure_future, step(run, "charge"))
        await replay_once(run)

    app.sync.result(start(other), timeout=10)
    app.sync.result(app.sync.submit(job, None), timeout=10)
    assert effects == ["charge"]


def test_a_race_of_waits_is_won_by_the_first_to_be_ready(app, kind, start):
    ready = threading.Event()

    @app.job(kind, version=1)
    async def job(run, _):
        async def wait(future, hops):
            for _ in range(hops):
                await asyncio.sleep(0)
            await future
            return hops

        signal, timer = run.signal("go", bool), run.timer("deadline", 0.01)
        await run.step("until both are ready", lambda: ready.wait(10) and time.sleep(0.02))
        return (await first(wait(timer, 0), wait(signal, 3)))[0]

    submitted = app.sync.submit(job, None)
    app.sync.signal(submitted, "go", True)
    ready.set()
    with running(app):
        assert app.sync.result(submitted, timeout=10) == 3


def test_a_strict_job_stores_the_start_of_a_step_among_branches(cluster, kind):
    stored = []

    def note(method, request, _):
        if method == "AdvanceJobs":
            trace = json.loads(request)["attempts"][0].get("trace", [])
            stored.extend(event["path"] for event in trace if event["type"] == "called")

    with proxy(cluster.urls[0], tamper=note) as url:
        app = Holdfast(url)

        @app.job(kind, version=1)
        async def job(run, _):
            async def is_stored(name):
                return name in stored

            alone = await run.step("alone", is_stored, "alone")
            branches = await asyncio.gather(*(run.step(name, is_stored, name) for name in "ab"))
            return alone, branches[1]

        with running(app):
            assert app.sync.result(app.sync.submit(job, None), timeout=10) == [False, True]


def test_map_runs_every_item_in_its_scope_within_the_limit(app, kind, replay_once, result):
    running_now, most, errors = set(), [], []

    async def invert(number: int) -> float:
        running_now.add(number)
        most.append(len(running_now))
        await asyncio.sleep(0.03 if number == 0 else 0.005)
        running_now.remove(number)
        return 1 / (number % 3)

    @app.job(kind, version=1)
    async def job(run, _):
        def item(number):
            return run.step("invert", invert, number, attempts=1)

        try:
            await run.map("all", range(5), item, limit=2)
        except StepError as error:
            errors.append(error.path)
        inverses = await run.map("some", [2, 1], item, limit=1)
        await replay_once(run)
        return inverses

    assert result(job) == [0.5, 1]
    assert (errors, len(most), max(most)) == (["all/0/invert"] * 2, 7, 2)


def test_a_sync_map_has_a_thread_for_each_item(app, kind, result):
    together = threading.Barrier(3, timeout=5)

    @app.job(kind, version=1)
    def job(run: SyncRun, _):
        return sorted(run.map("meet", "abc", lambda _: run.step("wait", together.wait), limit=3))

    assert result(job, attempts=1) == [0, 1, 2]


@pytest.mark.parametrize("version", [0, 1001, "1"])
def test_an_invalid_version_is_rejected(app, version):
    with pytest.raises(ValueError, match="between 1 and 1000"):
        app.job("kind", version=version)
