"""Steps that the handler has canceled, and that may still be running when it carries on."""

import asyncio
import contextlib
import threading

import pytest
from support import both_modes, crash, first, forever

from holdfast_sdk import Snooze
from holdfast_sdk._engine.delays import Delays


class Upload:
    """A step that ignores a cancellation until it is told to fail."""

    def __init__(self):
        self.starts = 0
        self.started, self.over = threading.Event(), threading.Event()

    def thread(self):
        self.starts += 1
        self.started.set()
        self.over.wait(20)
        if self.starts == 1:
            raise ConnectionError

    async def coroutine(self):
        self.starts += 1
        self.started.set()
        try:
            if not self.over.is_set():
                await forever()
        finally:
            await asyncio.to_thread(self.over.wait, 20)


async def directly(call):
    await call


async def in_gather(call):
    await asyncio.gather(call, forever())


async def in_wait_for(call):
    await asyncio.wait_for(call, 60)


@both_modes
@pytest.mark.parametrize("function", ["thread", "coroutine"])
@pytest.mark.parametrize(
    ("form", "reaction"),
    [(directly, "child"), (in_gather, "step"), (in_wait_for, "step"), (in_wait_for, "child")],
)
def test_a_step_that_is_still_running_at_a_crash_does_not_start_again(
    app, kind, result, version, function, form, reaction
):
    upload, child = Upload(), app.job(f"{kind}-child")(lambda run, _: None)

    async def crash_once(run):
        if run.attempt == 1:
            crash(run)
            upload.over.set()

    @app.job(kind, version=version)
    async def job(run, _):
        uploading = asyncio.create_task(form(run.step("upload", getattr(upload, function))))
        await run.step("check", upload.started.wait)
        await asyncio.sleep(0.01)
        uploading.cancel()
        if reaction == "child":
            await run.child_id(run.spawn("refund", child, None))
            await crash_once(run)
        else:
            await run.step("refund", crash_once, run)

    result(job)
    assert upload.starts == 1


@pytest.mark.parametrize("function", ["thread", "coroutine"])
def test_a_canceled_step_starts_again_when_the_handler_is_retried(app, kind, result, function):
    upload = Upload()

    @app.job(kind, version=1)
    async def job(run, _):
        uploading = asyncio.create_task(run.step("upload", getattr(upload, function)))
        await run.step("check", upload.started.wait)
        if run.attempt == 1:
            uploading.cancel()
        await run.step("unrelated", upload.over.set)
        await asyncio.wait([uploading])
        if uploading.cancelled():
            raise Snooze(0.001)

    result(job)
    assert upload.starts == 2


def test_the_result_of_a_canceled_thread_counts_although_another_branch_carries_on(
    app, kind, result, step, effects
):
    started, over = threading.Event(), threading.Event()

    def card():
        started.set()
        return over.wait(20)

    @app.job(kind, version=1)
    async def job(run, _):
        async def pay():
            try:
                await run.step("card", card)
            except asyncio.CancelledError:
                await step(run, "wallet")

        paying = asyncio.create_task(pay())
        await run.step("check", started.wait)
        if not over.is_set():
            paying.cancel()
        await step(run, "unrelated")
        over.set()
        await paying

    result(job)
    assert effects == ["unrelated"]


@pytest.mark.parametrize("once", [False, True])
def test_a_step_that_succeeds_as_it_is_canceled_does_not_revive_the_others(
    app, kind, result, step, effects, once
):
    @app.job(kind, version=1)
    async def job(run, _):
        shipping = asyncio.Event()

        async def ship():
            effects.append("ship")
            shipping.set()
            await forever()

        async def quick():
            await shipping.wait()
            asyncio.get_running_loop().call_soon(both.cancel)

        both = asyncio.gather(
            run.step("ship", ship), run.step("quick", quick), return_exceptions=True
        )
        with contextlib.suppress(asyncio.CancelledError):
            await both
        await step(run, "undo")

    result(job, once=once)
    assert effects == ["ship", "undo"]


def test_a_job_that_runs_once_takes_its_fallback_after_a_thread(app, kind, result, step):
    @app.job(kind)
    async def job(run, _):
        loop = asyncio.get_running_loop()

        def card():
            loop.call_soon_threadsafe(paying.cancel)

        paying = asyncio.create_task(run.step("card", card))
        await asyncio.wait([paying])
        return await step(run, "wallet")

    assert result(job, once=True) == "wallet"


def test_a_cancellation_with_which_the_handler_has_failed_is_not_awaited_again(
    app, kind, result, monkeypatch
):
    monkeypatch.setenv("HOLDFAST_REPLAY_TIMEOUT_MS", "60000")

    @app.job(kind, version=1)
    async def job(run, _):
        async def card():
            # This is what a Go worker records for a result that comes after its deadline.
            run._attempt.replay.note(run._attempt.root, "gave_up", "card")
            return "paid"

        paid = await run.step("card", card)
        if run.attempt == 1:
            raise Snooze(0.001)
        return paid

    assert result(job) == "paid"


@both_modes
def test_race_whose_loser_is_done_does_not_repeat_a_running_step(
    app, kind, result, step, effects, replay_once, version
):
    @app.job(kind, version=version)
    async def job(run, _):
        notified = asyncio.Event()

        async def upload():
            effects.append("upload")
            await notified.wait()

        async def wait(timer, name):
            await timer
            return name

        uploading = asyncio.create_task(run.step("upload", upload))
        early, late = run.timer("early", 0.001), run.timer("late", 0.002)
        await run.sleep("until both are due", 0.003)
        winner, tasks = await first(wait(early, "early"), wait(late, "late"))
        for task in tasks:
            task.cancel()
        await step(run, f"notify {winner}")
        notified.set()
        await uploading
        await replay_once(run)

    result(job)
    assert effects == ["upload", "notify early"]


def test_race_whose_loser_is_awaited_again_can_be_replayed(
    app, kind, result, step, effects, replay_once
):
    child = app.job(f"{kind}-child")(lambda run, name: name)

    @app.job(kind, version=1)
    async def job(run, _):
        children = {name: run.spawn(name, child, name) for name in "abc"}
        for name, each in children.items():
            await run.step(
                f"until {name} is done", app.result, await run.child_id(each), returns=str
            )
        while children:
            winner, tasks = await first(*map(value_of, children.values()))
            for task in tasks:
                task.cancel()
            del children[winner]
            await step(run, f"notify {winner}")
        await replay_once(run)

    async def value_of(future):
        return await future

    result(job)
    assert sorted(effects) == ["notify a", "notify b", "notify c"]


@both_modes
@pytest.mark.parametrize("loser", ["step", "thread", "signal"])
def test_race_whose_loser_gets_an_outcome_does_not_repeat_a_running_step(
    app, kind, result, step, effects, replay_once, version, loser
):
    @app.job(kind, version=version)
    async def job(run, _):
        notified, won, canceled = asyncio.Event(), asyncio.Event(), threading.Event()

        async def upload():
            effects.append("upload")
            await notified.wait()

        async def win():
            await timer
            won.set()

        async def lose():
            if loser == "signal":
                await run.wait_for("late", bool)
            else:
                await run.step("late", won.wait if loser == "step" else lambda: canceled.wait(20))

        uploading = asyncio.create_task(run.step("upload", upload))
        timer = run.timer("early", 0.001)
        await run.sleep("until it is due", 0.003)
        await run.step("send", app.signal, run.job_id, "late", True)
        _, tasks = await first(win(), lose())
        tasks[1].cancel()
        canceled.set()
        await asyncio.wait(tasks)
        await step(run, "notify")
        notified.set()
        await uploading
        await replay_once(run)

    result(job)
    assert effects == ["upload", "notify"]


def test_timeout_at_the_end_of_another_branch_is_not_taken_for_a_race(
    app, kind, result, step, effects, monkeypatch
):
    started, over = threading.Event(), threading.Event()

    def card():
        started.set()
        return over.wait(20)

    @app.job(kind, version=1)
    async def job(run, _):
        paid = asyncio.Event()

        async def pay():
            try:
                await run.step("card", card)
            except asyncio.CancelledError:
                await step(run, "wallet")
            paid.set()

        async def check():
            await run.step("check", started.wait)
            if not over.is_set():
                paying.cancel()
            over.set()

        paying = asyncio.create_task(pay())
        await asyncio.gather(run.step("upload", paid.wait), paying, check())

    monkeypatch.setattr(Delays, "from_environment", lambda: Delays(restart=0.05))
    result(job)
    assert effects == []
