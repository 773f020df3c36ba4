"""A replay takes the path of the first run, also with branches."""

import asyncio
import contextvars
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import both_modes, cli, eventually, first, pass_time, proxy, running, text_of

from holdfast_sdk import Backoff, Holdfast, Snooze, StepError, SyncRun
from holdfast_sdk._engine import trace as _trace
from holdfast_sdk._engine import withholding as _withholding

REPLAY = Snooze(0.001)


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


def test_a_call_that_came_after_a_race_does_not_win_it(app, kind, replay_once, result, step):
    @app.job(kind)
    async def job(run, _):
        booked = asyncio.Event()

        async def slow_afterwards():
            await step(run, "a")
            await asyncio.sleep(0.02)
            return "a"

        async def loser():
            await step(run, "other")
            if run.attempt == 1:
                await booked.wait()
            return await step(run, "b")

        winner, tasks = await first(slow_afterwards(), loser())
        await step(run, "book")
        booked.set()
        await asyncio.gather(*tasks)
        await replay_once(run)
        return winner

    assert result(job) == "a"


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


def test_a_divergence_comes_before_the_attempt_timeout_and_writes_nothing(app, kind, start, step):
    deployed = threading.Event()

    @app.job(kind, version=1)
    async def job(run, _):
        name = "new" if deployed.is_set() else "old"
        run.progress(name)
        run.stream("log").write(name)
        pass_time(run, 0 if deployed.is_set() else 1800)
        await step(run, name)
        deployed.set()
        raise REPLAY

    submitted = start(job, attempts=0, attempt_timeout=1.5, backoff=Backoff(0.001))
    eventually(lambda: app.sync.get(submitted).error_code == "replay_diverged")
    assert app.sync.get(submitted).progress == "old"
    app.sync.cancel(submitted)
    assert text_of(app.sync.follow(submitted, "log")) == "old"


def test_a_slow_branch_does_not_restart_a_handler_without_timeouts(
    app, kind, replay_once, result, step
):
    runs = []

    @app.job(kind, version=1)
    async def job(run, _):
        runs.append(run.attempt)
        slow_called, quick_done, last_called = (asyncio.Event() for _ in range(3))

        async def quick():
            await run.step("quick", slow_called.wait)
            quick_done.set()

        async def slow():
            if run.attempt > 1:
                await last_called.wait()
            await run.step("slow", notify, slow_called)

        async def last():
            await (quick_done.wait() if run.attempt == 1 else asyncio.sleep(0.1))
            last_called.set()
            await step(run, "last")

        await asyncio.gather(quick(), slow(), last())
        await replay_once(run)

    result(job)
    assert runs == [1, 2]


def test_a_removed_step_does_not_cost_the_time_of_a_long_first_run(
    app, kind, replay_once, result, step, short_expiry, monkeypatch
):
    monkeypatch.setattr(_withholding, "PATIENCE_MS", 50)
    runs = []

    @app.job(kind)
    async def job(run, _):
        runs.append(run.attempt)
        pass_time(run, 1800 if run.attempt == 1 else 0)
        await step(run, "long")
        calls = [step(run, "kept")] + ([step(run, "removed")] if run.attempt == 1 else [])
        await asyncio.gather(*calls)
        await replay_once(run)

    result(job)
    assert runs == [1, 2]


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


def test_a_call_that_another_job_has_skipped_still_decides_a_race(
    app, kind, replay_once, result, step
):
    @app.job(kind)
    async def job(run, _):
        booking = asyncio.Event()

        async def slow_afterwards():
            await step(run, "a")
            await asyncio.sleep(0.02)
            return "a"

        run._attempt.kind.note_absent(["book"])
        winner, tasks = await first(slow_afterwards(), run.step("b", booking.wait))
        await run.step("book", notify, booking)
        await asyncio.gather(*tasks)
        await replay_once(run)
        return winner

    assert result(job) == "a"


def test_a_replay_that_begins_late_in_its_attempt_keeps_the_order(
    app, kind, replay_once, result, step
):
    @app.job(kind, version=1)
    async def job(run, _):
        called = asyncio.Event()

        async def later():
            await asyncio.sleep(0.01)
            await run.step("b", notify, called)

        run._attempt.began -= 900
        await asyncio.gather(run.step("a", called.wait), later())
        await replay_once(run)
        return run.attempt

    assert result(job, attempt_timeout=1000) == 2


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


@pytest.mark.parametrize("earlier", ["deadline", "rival"])
def test_the_winner_of_a_select_races_by_its_time_of_readiness(
    app, kind, replay_once, result, earlier
):
    winners = []

    @app.job(kind, version=1)
    async def job(run, _):
        async def wait(name):
            await timers[name]
            return name

        later = "rival" if earlier == "deadline" else "deadline"
        timers = {earlier: run.timer(earlier, 0.001), later: run.timer(later, 0.02)}
        await run.sleep("until both are ready", 0.03)
        await run.select(timers["deadline"], run.signal("never", bool))
        winner, tasks = await first(wait("deadline"), wait("rival"))
        winners.append(winner)
        await asyncio.wait(tasks)
        await replay_once(run)

    result(job)
    assert winners == [earlier] * 2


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
            await asyncio.sleep(0)  # a timeout may fire here
            paused = await run.step("paused", is_stored, "paused")
            _, tasks = await first(run.step("winner", is_stored, "winner"))
            branches = await asyncio.gather(*(run.step(name, is_stored, name) for name in "ab"))
            return alone, paused, tasks[0].result(), branches[1]

        with running(app):
            assert app.sync.result(app.sync.submit(job, None), timeout=10) == [
                False,
                True,
                True,
                True,
            ]


def test_a_trace_that_exceeds_a_request_is_stored_whole(
    app, kind, replay_once, result, monkeypatch
):
    monkeypatch.setattr(_trace, "_MAX_SENT_EVENTS", 2)
    lengths = []

    @app.job(kind)
    async def job(run, _):
        lengths.append(len(run._attempt.replay.trace.events))
        await asyncio.gather(*(run.sleep(name, 0) for name in "abcdef"))
        await replay_once(run)

    result(job)
    assert lengths[-1] == 13


def test_map_runs_every_item_in_its_scope_within_the_limit(app, kind, replay_once, result):
    running_now, most, errors = set(), [], []
    overlapped = asyncio.Event()

    async def invert(number: int) -> float:
        running_now.add(number)
        most.append(len(running_now))
        if len(most) == 2:
            overlapped.set()
        await overlapped.wait()
        await asyncio.sleep(0.005)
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


@pytest.mark.parametrize("limit", [1, 2])
def test_items_that_failed_outside_steps_catch_up_within_the_limit(
    app, kind, replay_once, result, effects, limit
):
    running, crowds = set(), []

    async def send(n):
        effects.append(n)
        running.add(n)
        await asyncio.sleep(0.01)
        crowds.append(len(running))
        running.remove(n)

    @app.job(kind, version=1)
    async def job(run, _):
        async def item(n):
            if run.attempt == 1 and n in (1, 2, 3):
                raise REPLAY
            await run.step("send", send, n)
            if n in (1, 2, 3):
                await replay_once(run)
            return n

        return await run.map("m", range(6), item, limit=limit)

    assert result(job) == sorted(effects) == list(range(6))
    assert max(crowds) <= limit


def test_a_step_error_does_not_hide_the_error_of_another_item(app, kind, result, step, effects):
    @app.job(kind, version=1)
    async def job(run, _):
        async def item(name):
            if name == "declined":
                await run.step(name, lambda: 1 / 0, attempts=1)
            if run.attempt == 1:
                raise REPLAY
            await step(run, name)

        try:
            await run.map("m", ["declined", "ship"], item, limit=2)
        except StepError:
            return "handled"

    assert (result(job), effects) == ("handled", ["ship"])


@pytest.mark.parametrize("branches", ["tasks", "joined tasks", "map threads", "pool threads"])
def test_a_busy_branch_is_not_overtaken(app, kind, result, branches):
    orders = []
    appended = threading.Event()

    def fetch(run, name):
        if name == "b":  # the first run leaves "a" much more time than it needs
            appended.wait(20)
            pass_time(run, 10)

    def append(name):
        orders[-1].append(name)
        appended.set()

    async def with_tasks(run, _):
        async def branch(name):
            call = run.step(name, fetch, run, name)
            await (call if branches == "tasks" else asyncio.gather(call))
            await asyncio.sleep(0.05 if name == "a" else 0)
            append(name)

        orders.append([])
        await asyncio.gather(*map(branch, "ab"))
        await run.step("end", int)
        if run.attempt == 1:
            raise REPLAY

    def with_threads(run, _):
        def branch(name):
            run.step(name, fetch, run, name)
            time.sleep(0.05 if name == "a" else 0)
            append(name)

        orders.append([])
        if branches == "map threads":
            run.map("m", "ab", branch, limit=2)
        else:
            with ThreadPoolExecutor(2) as pool:
                list(pool.map(branch, "ab"))
        run.step("end", int)
        if run.attempt == 1:
            raise REPLAY

    result(app.job(kind, version=1)(with_tasks if "tasks" in branches else with_threads))
    assert orders == [["a", "b"]] * 2


def test_as_completed_starts_coroutines_in_their_order(app, kind, replay_once, result, caplog):
    @app.job(kind, version=1)
    async def job(run, _):
        numbers = itertools.count()

        async def price(item):
            number = next(numbers)
            return [item, number, await run.step(f"price {number}", int, item)]

        prices = [await each for each in asyncio.as_completed([price(n) for n in range(20)])]
        for each in asyncio.as_completed({run.timer("a", 0.001), run.timer("b", 0.001)}):
            await each
        assert "unordered_start" not in caplog.text
        await replay_once(run)
        for each in asyncio.as_completed({asyncio.sleep(0), asyncio.sleep(0)}):
            await each
        return sorted(prices)

    assert result(job) == [[n, n, n] for n in range(20)]
    assert "unordered_start" in caplog.text
