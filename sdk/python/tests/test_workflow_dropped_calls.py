"""A workflow must not complete without the work that it has forgotten to await."""

import asyncio
import contextlib
import gc

import pytest
from support import await_suspension, cli, eventually, failure, forever, warnings_of

from holdfast_sdk import PermanentError, StepError

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


def decline():
    raise PermanentError("declined")


async def notify(run):
    await run.step("notify", forever)


async def notify_with_others(run):
    await asyncio.gather(notify(run), run.sleep("pause", 3600))


async def notify_one(run, _):
    await notify(run)


def unserved(run, name="notify", **options):
    return run.spawn(name, f"{run.kind}-unserved", None, **options)


MISTAKES = {
    "step": lambda run: run.step("notify", int),
    "function": notify,
    "sleep": lambda run: run.sleep("notify", 1),
    "map": lambda run: run.map("notify", [1], notify_one, limit=1),
    "task": lambda run: asyncio.create_task(run.step("notify", forever)),
    "task of a function": lambda run: asyncio.create_task(notify_with_others(run)),
    "task with a callback": lambda run: asyncio.create_task(notify(run)).add_done_callback(id),
    "gather": lambda run: asyncio.gather(notify(run)),
    "child": unserved,
    "task of a child": lambda run: asyncio.ensure_future(unserved(run)),
}


@pytest.mark.parametrize("is_last", [True, False])
@pytest.mark.parametrize("name", MISTAKES)
def test_a_missing_await_fails_the_job(app, kind, start, name, is_last):
    @app.workflow(kind)
    async def job(run, _):
        MISTAKES[name](run)
        if not is_last:
            await run.step("other", int)

    error = failure(app, start(job))
    assert error.code == "invalid_step"
    assert "'notify'" in error.message


async def keeps_a_coroutine(run):
    receipt = notify(run)
    await run.step("other", bool, bool(receipt))


async def forgets_after_a_timeout(run):
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(run.sleep("pause", 3600), 0.01)
    notify(run)


@pytest.mark.parametrize("body", [keeps_a_coroutine, forgets_after_a_timeout])
def test_a_function_without_its_await_fails_the_job(app, kind, start, body):
    @app.workflow(kind)
    async def job(run, _):
        await body(run)

    assert "'notify' was dropped" in failure(app, start(job)).message


def test_a_timeout_excuses_only_what_it_has_cut_short(app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        async with asyncio.timeout(3600):
            await times_out(run)
            unserved(run, "forgotten")
            with run.scope("later"):
                await times_out(run)

    assert "'forgotten' is never awaited" in failure(app, start(job)).message


def test_a_missing_await_prevents_a_continue_as_new(app, kind, start):
    @app.workflow(kind)
    async def job(run, is_first: bool):
        if is_first:
            run.step("notify", int)
            run.continue_as_new(False)

    assert failure(app, start(job, True)).code == "invalid_step"


@pytest.mark.parametrize("forget", [asyncio.create_task, asyncio.gather])
def test_the_failure_of_a_forgotten_task_is_not_lost(app, kind, start, forget):
    @app.workflow(kind)
    async def job(run, _):
        task = forget(run.step("notify", decline))
        while not task.done():  # noqa: ASYNC110 - an await would read the error
            await asyncio.sleep(0.01)

    error = failure(app, start(job))
    assert error.code == "invalid_step"
    assert "declined" in error.message


async def loses_a_race(run):
    async def loser():
        child = unserved(run, "child")
        await notify_with_others(run)
        await child

    tasks = map(asyncio.create_task, [loser(), run.step("winner", int)])
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def loses_a_select(run):
    timer = run.timer("deadline", 0.001)
    await run.select(unserved(run), timer)
    await run.select(unserved(run, "late"), timer)


async def outlasts_a_failed_sibling(run):
    with contextlib.suppress(StepError):
        await asyncio.gather(notify(run), run.step("charge", decline))


async def times_out(run):
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(unserved(run), 0.01)


async def times_out_before_later_awaits(run):
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0.01):
            children = [unserved(run, name) for name in "ab"]
            for each in [*children, asyncio.create_task(notify(run)), run.step("last", int)]:
                await each


async def cancels_tasks(run):
    started = asyncio.create_task(notify_with_others(run))
    await run.step("other", int)
    started.cancel()
    asyncio.create_task(run.step("unstarted", int)).cancel()


async def times_out_before_a_coroutine(run):
    async def in_order(*coroutines):
        for coroutine in coroutines:
            await coroutine

    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(in_order(run.sleep("pause", 3600), notify(run)), 0.01)
    await run.step("other", int)


async def collects_garbage(run):
    cycle = [notify(run)]
    cycle.append(cycle)
    del cycle
    gc.collect()


async def closes_a_coroutine(run):
    notify(run).close()


async def detaches_a_child(run):
    unserved(run, detached=True)


async def leaves_waits(run):
    run.timer("deadline", 3600)
    run.signal("stop", bool)
    return bool(asyncio.create_task(run.wait_for("pause", bool)))


@pytest.mark.parametrize(
    "body",
    [
        loses_a_race,
        loses_a_select,
        outlasts_a_failed_sibling,
        times_out,
        times_out_before_later_awaits,
        cancels_tasks,
        times_out_before_a_coroutine,
        collects_garbage,
        closes_a_coroutine,
        detaches_a_child,
        leaves_waits,
    ],
)
def test_other_unfinished_calls_are_no_mistake(cluster, app, kind, start, body):
    @app.workflow(kind)
    async def job(run, _):
        await body(run)

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    assert not warnings_of(cluster, submitted)


@pytest.mark.parametrize("end", ["completes", "is canceled", "fails"])
def test_a_child_that_has_finished_needs_no_await_unless_it_has_failed(app, kind, start, end):
    ids = []

    @app.workflow(f"{kind}-child", cleanup_timeout=3600)
    async def child(run, _):
        if end == "fails":
            decline()
        if end == "is canceled":
            try:
                await run.wait_for("never", bool)
            finally:
                await run.wait_for("undone", bool)

    @app.workflow(kind)
    async def job(run, _):
        ids.append(await run.child_id(run.spawn("receipt", child, None)))
        await run.wait_for("go", bool)

    submitted = start(job)
    await_suspension(app, submitted)
    eventually(lambda: app.sync.get(ids[0]).view.phase in ("waiting", "finished"))
    if end == "is canceled":
        app.sync.cancel(ids[0])
    app.sync.signal(submitted, "go", True)
    if end == "fails":
        assert "'receipt' is never awaited" in failure(app, submitted).message
    else:
        app.sync.result(submitted, timeout=20)


def test_the_error_for_a_needless_child_says_how_to_cancel_it(app, kind, start):
    is_corrected = False

    @app.workflow(kind)
    async def job(run, _):
        child = unserved(run)
        if is_corrected:
            await run.step("cancel", app.cancel, await run.child_id(child))

    submitted = start(job)
    assert "app.cancel, await run.child_id(child)" in failure(app, submitted).message
    is_corrected = True
    app.sync.result(app.sync.submit(job, None), timeout=20)


async def reply(run, scope):
    with run.scope(scope):
        return await run.wait_for("reply", str)


@pytest.mark.parametrize("in_task", [False, True])
def test_the_loser_of_a_race_cannot_take_the_signal_of_a_later_wait(app, kind, start, in_task):
    is_corrected = False

    @app.workflow(kind)
    async def job(run, _):
        loser = asyncio.create_task(reply(run, "first"))
        await asyncio.wait([loser], timeout=0.01)
        if is_corrected:
            loser.cancel()
        later = reply(run, "second")
        return await (asyncio.create_task(later) if in_task else later)

    submitted = start(job)
    assert "'first/reply' has lost a race" in failure(app, submitted).message
    is_corrected = True
    app.sync.continue_job(submitted)
    app.sync.signal(submitted, "reply", "yes")
    assert app.sync.result(submitted, timeout=20) == "yes"


def test_waits_for_one_signal_can_stay_in_a_race(app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        tasks = []
        for scope in "ab":
            tasks.append(asyncio.create_task(reply(run, scope)))
            await run.step(f"remind {scope}", int)
            await asyncio.wait(tasks, timeout=0.01)
        return [await task for task in tasks]

    submitted = start(job)
    await_suspension(app, submitted)
    for value in "12":
        app.sync.signal(submitted, "reply", value)
    assert sorted(app.sync.result(submitted, timeout=20)) == ["1", "2"]


def test_a_workflow_that_fails_keeps_its_error(cluster, app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        unserved(run)
        run.step("refund", int)
        decline()

    submitted = start(job)
    assert failure(app, submitted).code == "declined"
    [warning] = warnings_of(cluster, submitted)
    assert "'refund' was dropped" in warning


def test_a_lenient_job_gets_a_warning(cluster, app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        await run.wait_for("go", bool)
        run.step("notify", int)

    submitted = start(job)
    await_suspension(app, submitted)
    cli("job", "release", submitted.id, "--lenient", "--addrs", cluster.addrs[0])
    app.sync.signal(submitted, "go", True)
    app.sync.result(submitted, timeout=20)
    [warning] = warnings_of(cluster, submitted)
    assert "'notify' was dropped" in warning
