"""Limits on steps, budgets, usage and at-most-once steps."""

import asyncio
import contextlib
import dataclasses
import os
import subprocess
import sys
import threading
import time
from decimal import Decimal

import pytest
from support import (
    both_modes,
    cli,
    eventually,
    first,
    forever,
    proxy,
    running,
)

from holdfast_sdk import (
    Backoff,
    BudgetStatus,
    Holdfast,
    JobFailedError,
    PauseKey,
    PermanentError,
    Run,
    Snooze,
    StepError,
    Submission,
    SyncRun,
)
from holdfast_sdk._engine import permits as _permits
from holdfast_sdk._engine import yielding as _yielding

FAST = Backoff(0.001)


@pytest.fixture
def limit(cluster, kind):
    """Sets a limit on the key that is named like the test's kind."""
    return lambda *flags: cli("limit", "set", kind, *flags, "--addrs", cluster.addrs[0])


@pytest.fixture
def steps_under(app, kind):
    """Returns how many steps are running and waiting under that key."""

    def count():
        limits = asyncio.run(app._call("ListLimits"))["limits"]
        steps = next(each for each in limits if each["key"] == kind).get("steps", {})
        return steps.get("running", 0), steps.get("waiting", 0)

    return count


async def nothing():
    pass


async def spend(run, tokens):
    run.report_usage(tokens=tokens)


async def code_of(step):
    try:
        await step
    except StepError as failure:
        return failure.code
    return None


@both_modes
def test_steps_of_many_jobs_share_a_concurrency(app, kind, cluster, limit, version, monkeypatch):
    monkeypatch.setattr(_permits, "_MAX_ALIKE", 2)
    limit("--concurrency", "2")
    inside, counts = set(), []

    async def work(run):
        inside.add(run.idempotency_key)
        counts.append(len(inside))
        await asyncio.sleep(0.02)
        inside.remove(run.idempotency_key)

    @app.job(kind, version=version)
    async def job(run: Run, _: None) -> None:
        await asyncio.gather(*(run.step(f"s{i}", work, run, limit_keys=[kind]) for i in range(5)))

    with cluster.worker(app):
        for each in app.sync.submit_many(Submission(job, None) for _ in range(3)):
            app.sync.result(each, timeout=20)
    assert len(counts) == 15
    assert max(counts) == 2


def test_a_waiting_step_suspends_its_job(app, kind, start, limit):
    limit("--concurrency", "0")

    @app.job(kind, version=1)
    def job(run: SyncRun, _: None) -> bool:
        thread = run.step("a", threading.get_ident, limit_keys=[kind])
        return thread == threading.get_ident()

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")
    limit("--concurrency", "1")
    assert app.sync.result(submitted, timeout=20)
    assert app.sync.get(submitted).attempts == 2


def test_a_timeout_does_not_count_the_wait(app, kind, result, limit):
    limit("--concurrency", "1")

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        slow = run.step("slow", asyncio.sleep, 0.4, limit_keys=[kind])
        fast = run.step("fast", nothing, limit_keys=[kind], timeout=0.2, attempts=1)
        await asyncio.gather(slow, fast)

    result(job)


async def within_timeout(step):
    async with asyncio.timeout(1):
        await step()


async def within_wait_for(step):
    await asyncio.wait_for(step(), 1)


@pytest.mark.parametrize(
    ("within", "nested", "version"),
    [
        (within_timeout, False, 1),
        (within_timeout, True, None),
        (within_wait_for, False, 1),
    ],
)
def test_an_asyncio_timeout_gives_up_a_waiting_step(
    app, kind, result, limit, effects, replay_once, clock, within, nested, version
):
    limit("--concurrency", "0")

    @app.job(kind, version=version)
    async def job(run: Run, _: None) -> None:
        async def step():
            await run.step("late", effects.append, "ran", limit_keys=[kind])

        async def outer():
            await asyncio.gather(run.step("outer", step))

        with pytest.raises(asyncio.TimeoutError):
            await (asyncio.create_task(within(outer)) if nested else within(step))
        await asyncio.to_thread(limit, "--concurrency", "1")
        await replay_once(run)

    result(job)
    assert effects == []


@pytest.mark.parametrize("reason", ["outlasts the attempt", "inside a permit"])
def test_a_timeout_does_not_always_prevent_a_suspension(app, kind, start, limit, reason):
    limit("--concurrency", "0")

    async def step(run, seconds):
        async with asyncio.timeout(seconds):
            await run.step("a", nothing, limit_keys=[kind])

    @app.job(kind, version=1, attempt_timeout=100)
    async def job(run: Run, _: None) -> None:
        if reason == "inside a permit":
            await run.step("outer", step, run, 60, estimate={"tokens": 1})
        else:
            await step(run, 90)

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")


def test_a_timer_gives_up_a_waiting_step_after_a_suspension(app, kind, result, limit, effects):
    limit("--concurrency", "0")

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        effects.append("began")
        step = run.step("late", effects.append, "ran", limit_keys=[kind])
        _, tasks = await first(step, run.sleep("deadline", 2))
        for task in tasks:
            task.cancel()
        await asyncio.to_thread(limit, "--concurrency", "1")
        await run.step("next", nothing, limit_keys=[kind])

    result(job)
    assert set(effects) == {"began"}


def test_a_suspension_settles_the_steps_around_the_wait(app, kind, start, limit, steps_under):
    limit("--concurrency", "1")

    async def inner(run):
        run.report_usage(calls=1)
        await run.step("borrower", nothing, limit_keys=[kind])
        await run.wait_for("go", bool)

    async def outer(run):
        run.report_usage(tokens=3)
        await run.step("inner", inner, run)

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        await run.step("outer", outer, run, limit_keys=[kind], estimate={"tokens": 10})

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")
    assert steps_under() == (0, 0)
    assert app.sync.get(submitted).usage == {"calls": 1, "tokens": 3}
    app.sync.signal(submitted, "go", True)
    app.sync.result(submitted, timeout=20)
    assert app.sync.get(submitted).usage == {"calls": 2, "tokens": 6}


def test_a_step_that_is_given_up_is_released_at_once(app, kind, start, limit, steps_under):
    limit("--concurrency", "1")
    began, give_up = threading.Event(), threading.Event()

    async def hold(run):
        run.report_usage(tokens=7)
        began.set()
        await forever()

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        options = {"limit_keys": [kind], "estimate": {"tokens": 100}}
        tasks = [asyncio.create_task(run.step(name, hold, run, **options)) for name in "ab"]
        await asyncio.to_thread(give_up.wait, 20)
        for task in reversed(tasks):
            task.cancel()
        await forever()  # without another call, the interruptions are never recorded

    submitted = start(job)
    assert began.wait(10)
    eventually(lambda: steps_under() == (1, 1))
    give_up.set()
    eventually(lambda: steps_under() == (0, 0))
    assert app.sync.get(submitted).usage == {"tokens": 7}


def test_a_grant_that_comes_after_its_caller_has_left_is_not_charged(cluster, kind, effects):
    granted, left = threading.Event(), threading.Event()

    def delay(method, request, response):
        if b'"granted":["a"]' in response:
            granted.set()
            left.wait(20)

    with proxy(cluster.urls[0], delay) as url:
        app = Holdfast(url)

        @app.job(kind, version=1, budget={"tokens": 10})
        async def job(run: Run, _: None) -> None:
            options = {"estimate": {"tokens": 10}, "once": True}
            task = asyncio.create_task(run.step("a", effects.append, "a", **options))
            await asyncio.to_thread(granted.wait, 20)
            task.cancel()
            await asyncio.wait([task])
            left.set()
            await run.step("b", effects.append, "b", **options)

        with running(app):
            submitted = app.sync.submit(job, None)
            app.sync.result(submitted, timeout=20)
        assert app.sync.get(submitted).usage == {"tokens": 10}
    assert granted.is_set()
    assert effects == ["b"]


def test_a_thread_keeps_its_permit_after_its_timeout(app, kind, start, limit, steps_under):
    limit("--concurrency", "1")
    timed_out, done = threading.Event(), threading.Event()

    def block(run):
        with contextlib.suppress(asyncio.CancelledError):
            eventually(run.raise_if_interrupted)
        timed_out.set()
        done.wait(20)
        run.report_usage(tokens=5)

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> str | None:
        return await code_of(run.step("a", block, run, limit_keys=[kind], timeout=0.1, attempts=1))

    submitted = start(job)
    assert timed_out.wait(10)
    assert steps_under() == (1, 0)
    done.set()
    assert app.sync.result(submitted, timeout=20) == "step_timeout"
    assert app.sync.get(submitted).usage == {"tokens": 5}


@both_modes
def test_limited_steps_of_a_canceled_job_clean_up(app, kind, start, limit, effects, version):
    async def book(run, name):
        await run.step("reserve", effects.append, f"reserve {name}")
        try:
            await run.wait_for(name, bool)
        except asyncio.CancelledError:
            if run.cancel_reason is not None:
                with run.cleanup():
                    await run.step("undo", effects.append, f"undo {name}", estimate={"tokens": 50})
            raise

    @app.job(kind, version=version, cleanup_timeout=30, budget={"tokens": 10})
    async def job(run: Run, _: None) -> None:
        options = {"limit_keys": [kind], "estimate": {"tokens": 5}}
        await asyncio.gather(*(run.step(name, book, run, name, **options) for name in "ab"))

    limit("--concurrency", "2")
    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")
    limit("--concurrency", "1")
    app.sync.cancel(submitted)
    with pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(submitted, timeout=20)
    assert sorted(effects) == ["reserve a", "reserve b", "undo a", "undo b"]


def test_a_cancellation_stops_a_waiting_step(app, kind, start, limit, steps_under, effects):
    limit("--concurrency", "0")

    @app.job(kind, once=True)  # so it waits in place
    async def job(run: Run, _: None) -> None:
        await run.step("a", effects.append, "a", limit_keys=[kind], estimate={"tokens": 1})

    submitted = start(job)
    eventually(lambda: steps_under() == (0, 1))
    app.sync.cancel(submitted)
    with pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(submitted, timeout=20)
    assert (effects, steps_under(), app.sync.get(submitted).usage) == ([], (0, 0), {})


def test_a_restart_releases_a_waiting_step_while_it_drains(app, kind, start, limit, steps_under):
    limit("--concurrency", "0")
    restart, finish, runs = threading.Event(), threading.Event(), []

    async def slow(run):
        runs.append("slow")
        await asyncio.to_thread(restart.wait, 20)
        run._attempt.restart()
        await asyncio.to_thread(finish.wait, 20)

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        limited = run.step("a", runs.append, "a", limit_keys=[kind], once=True)
        await asyncio.gather(limited, run.step("slow", slow, run, once=True))

    submitted = start(job)
    eventually(lambda: steps_under() == (0, 1))
    restart.set()
    eventually(lambda: steps_under() == (0, 0))
    limit("--concurrency", "1")
    finish.set()
    app.sync.result(submitted, timeout=20)
    assert runs == ["slow", "a"]


def test_a_grant_is_given_back_if_the_slot_is_lent(cluster, kind, effects, monkeypatch):
    monkeypatch.setattr(_yielding, "_PATIENCE_SECONDS", 0)
    full = {"code": "Overloaded", "message": "full", "definite": True, "field": "state"}
    released = threading.Event()

    def shortage(method, request):
        if b'"unused":true' in request:
            released.set()
        if method == "AdvanceJobs" and "borrowed" not in effects:
            return 200, {"statuses": [{"retry": full}]}
        return None

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)
        borrower = app.job(f"{kind}-borrower")(lambda run, _: effects.append("borrowed"))

        @app.job(kind)
        async def job(run: Run, _: None) -> None:
            await app.submit(borrower, None)
            await run.step("a", effects.append, "a", once=True, estimate={"tokens": 1})

        with running(app, concurrency=1, max_hung=1):
            submitted = app.sync.submit(job, None)
            app.sync.result(submitted, timeout=20)
        assert app.sync.get(submitted).usage == {"tokens": 1}
    assert released.is_set()
    assert effects == ["borrowed", "a"]


def test_a_report_counts_its_valid_units_and_never_repeats_the_step(app, kind, start, effects):
    nine = {f"u{i}": 1 for i in range(9)}
    mistakes = [-0.5, float("nan"), float("inf"), Decimal("NaN"), "1", True]
    reports = [
        {"tokens": 1, "cost": 12.5, "exact": Decimal("0.1"), "estimated": None},
        *({"cost": mistake, "tokens": 1} for mistake in mistakes),
        {"1st": 1, "tokens": 1},
        {"tokens": 1, **nine},
    ]

    @app.job(kind, attempts=2, backoff=FAST)
    async def job(run: Run, _: None) -> list[str | None]:
        async def pay(usage):
            effects.append("paid")
            run.report_usage(**usage)

        return [
            await code_of(run.step(f"pay {i}", pay, usage, estimate={"estimated": 1}))
            for i, usage in enumerate(reports)
        ]

    started, calls = start(job), len(reports)
    assert app.sync.result(started, timeout=20) == [None] + ["invalid_step"] * (calls - 1)
    assert len(effects) == calls
    expected = {"tokens": calls, "estimated": calls, "cost": 13, "exact": 1}
    assert app.sync.get(started).usage == expected | {f"u{i}": 1 for i in range(7)}


def test_a_step_that_waited_through_a_denial_does_not_prevent_a_continue(
    app, kind, start, limit, steps_under
):
    limit("--concurrency", "1")
    raised = threading.Event()

    @app.job(kind, version=1, budget={"tokens": 100})
    async def job(run: Run, _: None) -> None:
        denied = asyncio.Event()

        async def draft():
            if not raised.is_set():
                await asyncio.to_thread(eventually, lambda: steps_under() == (1, 1))
            try:
                await run.step("draft", nothing, estimate={"tokens": 500})
            finally:
                denied.set()

        steps = (run.step(name, denied.wait, limit_keys=[kind]) for name in "ab")
        outcomes = await asyncio.gather(*steps, draft(), return_exceptions=True)
        if denial := outcomes[-1]:
            raise denial

    started = start(job)
    with pytest.raises(JobFailedError, match="budget_exhausted"):
        app.sync.result(started, timeout=20)
    app.sync.raise_budget(started, {"tokens": 1000})
    raised.set()
    asyncio.run(app._call("ContinueProcess", process_id=started.id))
    app.sync.result(started, timeout=20)


def test_a_pause_without_a_valid_delay_lasts_5_s(app, kind, result):
    for after in (None, "6", float("nan"), float("inf"), 0, -1):
        assert PauseKey(kind, after).after is None
    assert "'6' is not a duration" in str(PauseKey(kind, "6"))
    assert PauseKey(kind, 1e9).after == 3600

    async def call():
        raise PauseKey(kind, "6")

    @app.job(kind)
    async def job(run: Run, _: None) -> str | None:
        return await code_of(run.step("a", call, limit_keys=[kind], attempts=1))

    assert result(job) == "rate_limited"
    limits = asyncio.run(app._call("ListLimits"))["limits"]
    paused = next(each for each in limits if each["key"] == kind)["paused"]
    assert int(paused["until_ms"]) - int(paused["at_ms"]) == 5000


def test_a_step_pauses_its_key_for_other_jobs(app, kind, cluster, caplog):
    starts = []

    async def call():
        starts.append(time.monotonic())
        if len(starts) == 1:
            raise PauseKey(kind, 0.7)

    async def stranger():
        raise PauseKey("another key", 60)

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> list[str | None]:
        first = await code_of(run.step("a", call, limit_keys=[kind], attempts=1))
        return [first, await code_of(run.step("b", stranger, attempts=1))]

    with cluster.worker(app):
        assert app.sync.result(app.sync.submit(job, None), timeout=20) == ["rate_limited"] * 2
        assert app.sync.result(app.sync.submit(job, None), timeout=20) == [None, "rate_limited"]
    assert starts[1] - starts[0] > 0.6
    assert "cannot pause 'another key'" in caplog.text


def test_every_run_is_charged_and_a_replay_is_free(app, kind, start, replay_once):
    runs = []

    def flaky(run):
        runs.append(1)
        if len(runs) == 1:
            raise ConnectionError
        run.report_usage(tokens=1)
        run.report_usage(tokens=2, calls=1)

    @app.job(kind, version=1, budget={"tokens": 20})
    async def job(run: Run, _: None) -> list[str | None]:
        await run.step("a", flaky, run, estimate={"tokens": 10, "cents": 2}, backoff=FAST)
        denied = await code_of(run.step("b", flaky, run, estimate={"tokens": 8}))
        await replay_once(run)
        return [denied, await code_of(run.step("c", spend, run, 100))]

    submitted = start(job)
    assert app.sync.result(submitted, timeout=20) == ["budget_exhausted", None]
    found = app.sync.get(submitted)
    assert (len(runs), found.usage) == (2, {"calls": 1, "cents": 4, "tokens": 113})
    amounts = {"tokens": 20}, {"tokens": 113}, {"tokens": 0}
    assert list(found.budgets) == [BudgetStatus(found.id, *amounts, wait=False, exhausted=False)]


def test_a_tree_waits_until_its_budget_is_raised(cluster, kind):
    drops = ["drop"]

    def lose_response(method, *_):
        return drops.pop() if method == "RaiseBudget" and drops else None

    with proxy(cluster.urls[0], lose_response) as url:
        app = Holdfast(url)

        @app.job(f"{kind}-child", version=1)
        async def child(run: Run, _: None) -> str | None:
            return await code_of(run.step("a", nothing, estimate={"tokens": 6}))

        @app.job(kind, version=1)
        async def job(run: Run, _: None) -> list[str | None]:
            small = await run.spawn("small", child, None, budget={"tokens": 5})
            return [small, *await run.all([run.spawn(name, child, None) for name in "ab"])]

        with running(app):
            root = app.sync.submit(job, None, budget={"tokens": 10}, wait_for_budget=True)
            eventually(lambda: app.sync.get(root).budgets[0].exhausted)
            app.sync.raise_budget(root, {"tokens": 2})
            assert app.sync.result(root, timeout=20) == ["budget_exhausted", None, None]
        found = app.sync.get(root)
    assert not drops
    assert (found.usage, found.tree_usage) == ({}, {"tokens": 12})
    assert found.budgets[0].total == {"tokens": 12}


def test_a_plain_step_sends_nothing_about_permits(cluster, kind):
    requests = []
    with proxy(cluster.urls[0], intercept=lambda _, request: requests.append(request)) as url:
        app = Holdfast(url)

        @app.job(kind, version=1, budget={}, wait_for_budget=False)
        async def job(run: Run, _: None) -> None:
            await run.step("a", run.sleep, "nap", 0.25, limit_keys=[], estimate={}, once=False)

        with running(app):
            app.sync.result(app.sync.submit(job, None), timeout=20)
    sent = b"".join(requests)
    assert b'"suspend":true' in sent
    assert not [word for word in (b"permit", b"settlement", b"on_susp", b"budget") if word in sent]


def test_the_sending_of_a_question_reports_usage(app, kind, start):
    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        await run.ask("ok?", bool, lambda _: run.report_usage(mails=1), timeout=60)

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")
    assert app.sync.get(submitted).usage == {"mails": 1}


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("error", "handler_failed"),
        ("snooze", "handler_failed"),
        ("timeout", "outcome_unknown"),
        ("restart", "outcome_unknown"),
        ("release", "outcome_unknown"),
    ],
)
def test_a_once_step_is_not_repeated(app, kind, result, effects, ending, code):
    async def pay(run):
        effects.append("paid")
        if ending in ("error", "snooze"):
            raise ConnectionError if ending == "error" else Snooze(0.001)
        if ending == "restart":
            run._attempt.delays = dataclasses.replace(run._attempt.delays, restart=0)
            run._attempt.restart()
        if ending == "release":
            run._attempt.stop()
        await forever()

    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> str | None:
        timeout = 0.05 if ending == "timeout" else 60
        return await code_of(run.step("pay", pay, run, once=True, timeout=timeout))

    assert result(job) == code
    assert effects == ["paid"]


KILLED_WORKER = """
import os, signal, sys
from holdfast_sdk import Holdfast, Worker

app = Holdfast()

@app.job(sys.argv[1], version=1)
def job(run, _):
    run.step("pay", os.kill, os.getpid(), signal.SIGKILL, once=True, estimate={"cents": 5})

Worker(app, lease_ttl=1.5).run()
"""


def test_a_once_step_is_not_repeated_after_a_kill(app, kind, cluster, effects):
    @app.job(kind, version=1, backoff=FAST)
    def job(run: SyncRun, _: None) -> None:
        run.step("pay", effects.append, "paid", once=True, estimate={"cents": 5})

    submitted = app.sync.submit(job, None)
    env = os.environ | {"HOLDFAST_HTTP": cluster.urls[0]}
    killed = subprocess.run([sys.executable, "-c", KILLED_WORKER, kind], env=env, timeout=30)
    assert killed.returncode == -9
    with cluster.worker(app), pytest.raises(JobFailedError, match="outcome_unknown"):
        app.sync.result(submitted, timeout=20)
    assert (effects, app.sync.get(submitted).usage) == ([], {"cents": 5})


def test_a_once_step_runs_if_the_response_with_its_grant_is_lost(cluster, kind, effects):
    drops = ["drop"]

    def lose_grant(method, request, response):
        return drops.pop() if b'"granted":["a"]' in response and drops else None

    with proxy(cluster.urls[0], lose_grant) as url:
        app = Holdfast(url)
        job = app.job(kind)(lambda run, _: run.step("a", effects.append, "a", once=True))
        with running(app):
            app.sync.result(app.sync.submit(job, None), timeout=20)
    assert (drops, effects) == ([], ["a"])


@pytest.mark.parametrize("call", ["step", "future"])
def test_a_once_step_makes_no_calls(app, kind, result, call):
    @app.job(kind, version=1)
    async def job(run: Run, _: None) -> None:
        timer = run.timer("timer", 60)

        async def pay():
            with contextlib.suppress(BaseException):
                await (run.step("inner", nothing) if call == "step" else timer)

        await run.step("pay", pay, once=True)

    with pytest.raises(JobFailedError, match="invalid_step: step 'pay' runs at most once"):
        result(job)


BAD_AMOUNTS = [
    (5, "must be a dict"),
    ({"tokens": True}, "use an int"),
    ({"tokens": 1.0}, "use an int"),
    ({"tokens": -1}, "between 0 and"),
    ({"tokens": 2**53}, "between 0 and"),
    ({"1st": 1}, "begin with a letter"),
    ({"tokens\n": 1}, "begin with a letter"),
    ({f"u{i}": 1 for i in range(9)}, "has 9 units"),
]
BAD_OPTIONS = [
    *(({"estimate": amounts}, message) for amounts, message in BAD_AMOUNTS),
    ({"limit_keys": "openai"}, "must be a list"),
    ({"limit_keys": [1]}, "is a str"),
    ({"limit_keys": [""]}, "1 to 128 bytes"),
    ({"limit_keys": ["a", "a"]}, "twice"),
    ({"limit_keys": ["kind/a"]}, "reserved"),
    ({"limit_keys": list("abcde")}, "has 5 keys"),
    ({"once": "no"}, "True or False"),
    ({"once": True, "attempts": 3}, "one attempt"),
]


def test_invalid_options_are_rejected_at_the_call(app, kind, result):
    for amounts, message in BAD_AMOUNTS:
        with pytest.raises((TypeError, ValueError), match=message):
            app.job("other", budget=amounts)
        with pytest.raises((TypeError, ValueError), match=message):
            app.sync.submit("other", None, budget=amounts)
        with pytest.raises((TypeError, ValueError), match=message):
            app.sync.raise_budget("job", amounts)

    def report(run):
        run.report_usage(**{f"u{i}": 2**53 - 1 for i in range(8)})
        run.report_usage(u0=1)
        with pytest.raises(PermanentError, match="more than 8 units"):
            run.report_usage(u8=1)

    @app.job(kind, attempts=1)
    def job(run: SyncRun, _: None) -> None:
        for options, message in BAD_OPTIONS:
            with pytest.raises((TypeError, ValueError), match=message):
                run.step("a", int, **options)
        with pytest.raises(PermanentError, match="only the function of a step"):
            run.report_usage(tokens=1)
        run.step("a", report, run, estimate={f"e{i}": 1 for i in range(8)})

    result(job)
