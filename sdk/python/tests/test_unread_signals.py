import asyncio
import contextlib
import threading

import pytest
from support import proxy, running, warnings_of

from holdfast_sdk import Holdfast, JobFailedError

WAITS = {
    "wait_for": lambda run: run.wait_for("message", str),
    "with a timeout": lambda run: run.wait_for("message", str, timeout=600),
    "future": lambda run: run.signal("message", str),
}


@pytest.fixture
def unread(cluster, app, start):
    """Runs a job to its end, and returns the waits that its warnings are about."""

    def unread(job):
        submitted = start(job)
        app.sync.result(submitted, timeout=20)
        warnings = warnings_of(cluster, submitted)
        return [text.partition(" has taken a signal")[0] for text in warnings]

    return unread


async def lose_then_take(app, run, wait, value="hello"):
    """Returns the task of a wait that has lost a race, and then taken a signal."""
    loser = asyncio.ensure_future(wait)
    winner = asyncio.create_task(run.step("win", lambda: None))
    await asyncio.wait([loser, winner], return_when=asyncio.FIRST_COMPLETED)
    await run.step("send", app.signal, run.job_id, "message", value)
    await asyncio.wait([loser])
    return loser


async def until_taken(taken):
    """Lets a new task begin its wait, and returns before that task gets the signal."""
    await asyncio.sleep(0)
    # After a restart of the handler, the thread would race against the recorded signal.
    if not taken.is_set():
        await asyncio.to_thread(taken.wait, 20)


@pytest.mark.parametrize(
    ("wait", "version"), [("wait_for", None), ("wait_for", 1), ("with a timeout", 1), ("future", 1)]
)
def test_a_loser_that_takes_a_signal_is_reported(app, kind, unread, replay_once, wait, version):
    @app.job(kind, version=version)
    async def job(run, _):
        await lose_then_take(app, run, WAITS[wait](run))
        await replay_once(run)

    assert unread(job) == ["'message'"]


def test_continue_as_new_does_not_discard_an_unread_signal(app, kind, result):
    @app.job(kind, version=1)
    async def job(run, continued):
        if not continued:
            await lose_then_take(app, run, run.wait_for("message", str))
            run.continue_as_new(True)

    with pytest.raises(JobFailedError, match=r"cannot continue as new: 'message' has taken"):
        result(job)


@pytest.mark.parametrize("wrap", [asyncio.ensure_future, lambda future: future])
def test_a_signal_that_a_step_has_read_does_not_fail_a_replay(app, kind, result, replay_once, wrap):
    @app.job(kind, version=1)
    async def job(run, continued):
        if continued:
            return "continued"
        await run.step("send", app.signal, run.job_id, "message", "hello")
        waiting = wrap(run.signal("message", str))
        await run.step("read", lambda: waiting)
        await replay_once(run)
        return run.continue_as_new(True)

    assert result(job) == "continued"


@pytest.mark.parametrize("how", ["await", "result", "gather", "wrapper", "no value"])
def test_a_signal_that_was_read_is_not_reported(app, kind, unread, how):
    @app.job(kind, version=1)
    async def job(run, _):
        async def listen():
            await run.wait_for("message", str)

        match how:
            case "wrapper":
                await lose_then_take(app, run, listen())
            case "no value":
                await lose_then_take(app, run, run.wait_for("message", None), None)
            case "result":
                (await lose_then_take(app, run, run.wait_for("message", str))).result()
            case _:
                task = await lose_then_take(app, run, run.wait_for("message", str))
                await (task if how == "await" else asyncio.gather(task))

    assert unread(job) == []


def test_the_winner_of_a_select_need_not_be_awaited(app, kind, unread):
    @app.job(kind, version=1)
    async def job(run, _):
        await run.step("send", app.signal, run.job_id, "stop", True)
        await run.select(run.signal("stop", bool), run.signal("other", bool))

    assert unread(job) == []


def test_a_signal_that_is_taken_while_the_handler_returns_is_reported(cluster, kind):
    taken, returned = threading.Event(), threading.Event()
    tasks = []

    def delay_receipt(method, request, _):
        if b"offer_id" in request:
            taken.set()
            returned.wait(20)

    with proxy(cluster.urls[0], delay_receipt) as url:
        app = Holdfast(url)

        @app.job(kind, version=1)
        async def job(run, _):
            await run.step("send", app.signal, run.job_id, "message", "hello")
            tasks.append(asyncio.create_task(run.wait_for("message", str)))
            await until_taken(taken)
            run._attempt.root.runner.add_done_callback(lambda _: returned.set())

        with running(app):
            submitted = app.sync.submit(job, None)
            app.sync.result(submitted, timeout=20)
    (warning,) = warnings_of(cluster, submitted)
    assert 'without reading all of its signals: ["message"]' in warning


@pytest.mark.parametrize("timeout", [None, 600])
@pytest.mark.parametrize("end", ["return", "replay", "continue", "step"])
def test_the_signal_of_a_canceled_wait_is_passed_on(cluster, kind, replay_once, end, timeout):
    taken, canceled = threading.Event(), threading.Event()
    heard = []

    def delay_receipt(method, request, _):
        if b"offer_id" in request:
            taken.set()
            canceled.wait(20)

    async def cancel_listener(run):
        async def listen():
            heard.append(await run.wait_for("message", str, timeout=timeout))

        listener = asyncio.create_task(listen())
        await until_taken(taken)
        listener.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await listener
        canceled.set()

    with proxy(cluster.urls[0], delay_receipt) as url:
        app = Holdfast(url)

        @app.job(kind, version=1)
        async def job(run, continued):
            if continued or run.job_id != kind:
                heard.append(("next", await run.wait_for("message", str, timeout=0)))
                return
            if end == "step":
                await run.step("listen", cancel_listener, run)
            else:
                await cancel_listener(run)
            if end in ("replay", "step"):
                await replay_once(run)
            if end != "return":
                run.continue_as_new(True)

        with running(app):
            first = app.sync.signal_or_submit(job, "key", False, "message", "hello", id=kind)
            app.sync.result(kind, timeout=20)
            if successor := app.sync.get(kind).successor:
                app.sync.result(successor, timeout=20)
    assert heard == [("next", "hello")]
    assert not [warning for warning in warnings_of(cluster, first) if "message" in warning]


@pytest.mark.parametrize("how", ["unseen", "polled", "callback"])
def test_a_loser_passes_its_signal_on_unless_it_was_seen(app, kind, result, replay_once, how):
    @app.job(kind, version=1)
    async def job(run, continued):
        if continued:
            await run.step("send", app.signal, run.job_id, "message", "later")
            return await run.wait_for("message", str | None)
        loser = asyncio.ensure_future(run.wait_for("message", str | None))
        winner = asyncio.create_task(run.step("win", lambda: None))
        await asyncio.wait([loser, winner], return_when=asyncio.FIRST_COMPLETED)
        if how == "callback":
            loser.add_done_callback(lambda _: None)
        await run.step("send", app.signal, run.job_id, "message", None)
        await replay_once(run)
        if how == "polled":
            assert loser.done()
        return run.continue_as_new(True)

    assert result(job) == (None if how == "unseen" else "later")
