"""No cleanup of a workflow is cut off or fails without a trace."""

import asyncio
import contextlib
import itertools

import pytest
from support import await_suspension, cli, failure, forever, warnings_of

from holdfast_sdk import PermanentError
from holdfast_sdk.testing import Cluster


async def decline():
    raise PermanentError("declined")


def test_a_timeout_does_not_hide_a_failed_cleanup(cluster, app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.001):
                with run.cleanup():
                    await asyncio.sleep(0.002)
                    await run.step("refund", decline)

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    [warning] = warnings_of(cluster, submitted)
    assert "the cleanup may be incomplete: declined" in warning


def test_each_branch_of_a_canceled_gather_finishes_its_undo(app, kind, start, step, effects):
    @app.workflow(kind)
    async def job(run, _):
        async def branch(name, rounds):
            try:
                await run.wait_for(name, bool)
            finally:
                for number in range(rounds):
                    await asyncio.gather(step(run, f"{name} {number}"))

        async def nested():
            await asyncio.gather(branch("slow", 2))

        await asyncio.gather(branch("fast", 0), nested())

    submitted = start(job)
    await_suspension(app, submitted)
    app.sync.cancel(submitted)
    assert failure(app, submitted).state == "cancelled"
    assert effects == ["slow 0", "slow 1"]


def test_a_task_that_is_handling_its_own_timeout_still_ends(app, kind, result, step, effects):
    @app.workflow(kind)
    async def job(run, _):
        async def poll():
            for number in itertools.count():
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(60 if number else 0.001):
                        try:
                            await forever()
                        finally:
                            timed_out.set()
                            await step(run, f"undo {number}")

        timed_out = asyncio.Event()
        polling = asyncio.create_task(poll())
        await timed_out.wait()
        return polling.done()

    assert result(job) is False
    assert effects == ["undo 0", "undo 1"]


def test_the_undo_of_an_own_error_prevents_a_continue(cluster, app, kind, start, step):
    @app.workflow(kind)
    async def job(run, _):
        await step(run, "charge")
        try:
            raise PermanentError("bug")
        finally:
            with run.cleanup():
                await step(run, "refund")

    submitted = start(job)
    failure(app, submitted)
    with pytest.raises(AssertionError, match=r"refund.*restart"):
        cli("job", "continue", submitted.id, "--addrs", cluster.addrs[0])


@pytest.mark.parametrize("undo_seconds", [0, 120], ids=["afterwards", "while it unwinds"])
def test_a_task_group_that_fails_passes_on_a_timeout(app, kind, undo_seconds):
    @app.workflow(kind, attempts=1)
    async def job(run, _):
        async def sibling():
            try:
                await forever()
            finally:
                await asyncio.sleep(undo_seconds)

        async with asyncio.timeout(60):
            with contextlib.suppress(Exception):
                async with asyncio.TaskGroup() as group:
                    group.create_task(sibling())
                    group.create_task(decline())
            await asyncio.sleep(600)

    with Cluster(time_skipping=True) as cluster, cluster.worker(app):
        assert failure(app, app.sync.submit(job, None)).code == "workflow_timeout"


def test_a_sleep_keeps_its_deadline_in_a_continue(app, kind):
    @app.workflow(kind)
    async def job(run, _):
        began = run.now()
        await asyncio.sleep(30 * 86_400)
        return (run.now() - began).days

    with Cluster(time_skipping=True) as cluster, cluster.worker(app):
        submitted = app.sync.submit(job, None)
        cluster.advance(days=29)
        app.sync.cancel(submitted)
        failure(app, submitted)
        cli("job", "continue", submitted.id, "--addrs", cluster.addrs[0])
        assert app.sync.result(submitted, timeout=20) == 30


def test_a_consumer_ends_although_its_wait_has_just_succeeded(app, kind, result, step):
    @app.workflow(kind)
    async def job(run, _):
        async def consume():
            while True:
                await asyncio.wait_for(queue.get(), 600)

        queue = asyncio.Queue()
        consumer = asyncio.create_task(consume())
        queue.put_nowait(await step(run, "produce"))
        await asyncio.sleep(0)
        return consumer.done()

    assert result(job) is False


def test_a_task_that_outlives_its_workflow_gets_a_warning(cluster, app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        async def swallow():
            with contextlib.suppress(asyncio.CancelledError):
                await forever()
            await run.wait_for("never", bool)

        await asyncio.wait([asyncio.create_task(swallow())], timeout=0.001)

    submitted = start(job)
    await_suspension(app, submitted)
    assert f"a task still waits at {__file__}" in warnings_of(cluster, submitted)[0]


def test_a_cleanup_can_await_a_shielded_task(app, kind, start, step, effects):
    @app.workflow(kind)
    async def job(run, _):
        async def pay():
            payment = asyncio.create_task(run.wait_for("paid", bool))
            try:
                await asyncio.shield(payment)
            except asyncio.CancelledError:
                with run.cleanup():
                    await payment
                    await step(run, "refund")
                raise

        await asyncio.gather(forever(), pay())

    submitted = start(job)
    await_suspension(app, submitted)
    app.sync.cancel(submitted)
    app.sync.signal(submitted, "paid", True)
    failure(app, submitted)
    assert effects == ["refund"]


def test_a_task_can_use_its_children_to_clean_up_at_the_end(app, kind, result, step, effects):
    @app.workflow(kind, attempts=1)
    async def job(run, _):
        async def consume(queue):
            while True:
                await step(run, await queue.get())
                queue.task_done()

        async def produce(queue):
            consumer = asyncio.create_task(consume(queue))
            try:
                await forever()
            finally:
                queue.put_nowait("flush")
                await queue.join()
                consumer.cancel()

        await asyncio.wait([asyncio.create_task(produce(asyncio.Queue()))], timeout=0.001)

    result(job)
    assert effects == ["flush"]


@pytest.mark.filterwarnings("ignore")
def test_a_failed_workflow_warns_of_an_undo_without_await(cluster, app, kind, start):
    @app.workflow(kind)
    async def job(run, _):
        try:
            await run.step("pay", decline)
        finally:
            run.step("refund", decline)
            run.map("releases", [], decline, limit=1)

    submitted = start(job)
    failure(app, submitted)
    refund, releases = warnings_of(cluster, submitted)
    assert "'refund' was dropped" in refund
    assert "'releases' was dropped" in releases


def test_an_orphan_does_not_outlast_another_cleanup(app, kind, result, step, effects):
    @app.workflow(kind)
    async def job(run, _):
        async def pay():
            await undone.wait()
            await step(run, "pay")

        async def parent():
            await asyncio.wait([asyncio.create_task(pay())])

        async def sibling():
            try:
                await forever()
            finally:
                await step(run, "undo")
                undone.set()
                await step(run, "notify")

        undone = asyncio.Event()
        await asyncio.wait(map(asyncio.create_task, [parent(), sibling()]), timeout=0.001)

    result(job)
    assert effects == ["undo", "notify"]


def test_a_bug_in_one_item_of_a_cleanup_spares_the_others(app, kind, result, step, effects):
    @app.workflow(kind, attempts=1)
    async def job(run, _):
        with contextlib.suppress(KeyError), run.cleanup():
            await run.map("undos", "ab", lambda key: step(run, {"b": "undo"}[key]), limit=1)

    result(job)
    assert effects == ["undo"]
