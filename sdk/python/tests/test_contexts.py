"""Calls and keys of tasks and threads whose context is not that of the step which they serve."""

import asyncio
import contextvars
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import eventually, pass_time, warnings_of

from holdfast_sdk import JobFailedError, RetryableError, SyncRun, Worker


class Sender:
    """Runs functions in one task, which its first use starts."""

    def __init__(self):
        self._queue, self._task = asyncio.Queue(), None

    def start(self):
        self._task = self._task or asyncio.create_task(self._serve())

    def close(self):
        self._task.cancel()

    async def call(self, function):
        self.start()
        response = asyncio.get_running_loop().create_future()
        self._queue.put_nowait((function, response))
        return await response

    async def _serve(self):
        while True:
            function, response = await self._queue.get()
            response.set_result(await function())


def suspend_once(app, run):
    try:
        run.wait_for("again", bool)
    except asyncio.CancelledError:
        app.sync.signal(run.job_id, "again", True)
        raise


@pytest.mark.parametrize("version", [None, 1])
def test_a_thread_without_a_context_wins_its_race_again(app, kind, result, version):
    @app.job(kind, version=version)
    def job(run: SyncRun, _):
        finished, began, won = [], threading.Event(), threading.Event()

        def slow():
            began.set()
            won.wait(10)
            pass_time(run, 10)  # a replay leaves the winner only as much time as this run does

        def fast():
            began.wait(10 if run.attempt == 1 else 0.2)  # a replay does not enter `slow`
            run.step("fast", lambda: None)
            finished.append("fast")
            won.set()

        with ThreadPoolExecutor(1) as pool:
            pool.submit(fast)
            run.step("slow", slow)
            finished.append("slow")
        booked = run.step("book", lambda: finished[0])
        suspend_once(app, run)
        return [booked, finished[0]]

    assert result(job) == ["fast", "fast"]


@pytest.mark.usefixtures("short_expiry")
def test_a_divergence_names_the_step_that_used_a_thread_pool(app, kind, start):
    @app.job(kind, version=1)
    def job(run: SyncRun, _):
        def batch():
            with ThreadPoolExecutor(1) as pool:
                pool.submit(run.step, "send", lambda: None).result()

        run.step("batch", batch)
        suspend_once(app, run)

    submitted = start(job)
    message = eventually(lambda: app.sync.get(submitted).error_message)
    assert "step 'batch' left that to a task or thread outside its context" in message


@pytest.mark.usefixtures("short_expiry")
def test_a_divergence_names_the_step_that_used_an_older_task(app, kind, start, step, replay_once):
    @app.job(kind, version=1)
    async def job(run, _):
        sender = Sender()
        sender.start()
        await run.step("batch", sender.call, lambda: step(run, "send"))
        sender.close()
        await replay_once(run)

    submitted = start(job)
    message = eventually(lambda: app.sync.get(submitted).error_message)
    assert "step 'batch' left that to a task or thread outside its context" in message


@pytest.mark.parametrize("version", [None, 1])
def test_the_key_of_a_finished_step_fails_the_job(app, kind, start, version):
    @app.job(kind, version=version)
    async def job(run, _):
        async def key():
            return run.idempotency_key

        sender = Sender()
        try:
            await run.step("ann", sender.call, key)
            await run.step("bob", sender.call, key)
        finally:
            sender.close()

    submitted, problem = start(job), "key of step 'ann' was read after the step had finished"
    with pytest.raises(JobFailedError, match=problem):
        app.sync.result(submitted, timeout=10)


def test_a_task_that_a_failed_run_has_left_behind_only_warns(cluster, app, kind, start):
    retried, read = asyncio.Event(), asyncio.Event()
    runs = []

    @app.job(kind, version=1)
    async def job(run, _):
        async def bounce():
            raise RetryableError("busy", after=0.001)

        async def send():
            await retried.wait()
            read.set()
            return run.idempotency_key

        async def notify():
            runs.append("notify")
            if len(runs) == 1:
                await asyncio.gather(bounce(), send())

        await run.step("notify", notify)
        retried.set()
        await run.step("ship", read.wait)

    submitted = start(job)
    app.sync.result(submitted, timeout=10)
    assert "key of step 'notify' was read" in "".join(warnings_of(cluster, submitted))


def test_the_retry_of_a_step_may_read_its_key_in_the_task_of_an_earlier_run(app, kind, result):
    keys = []

    @app.job(kind, version=1)
    async def job(run, _):
        async def send():
            keys.append(run.idempotency_key)

        async def pay():
            await sender.call(send)
            if len(keys) == 1:
                raise RetryableError("busy", "try again", after=0.001)

        sender = Sender()
        await run.step("pay", pay)
        sender.close()

    result(job)
    assert keys == [keys[0]] * 2


def test_a_scope_can_be_left_in_another_context(app, kind, result):
    @app.job(kind)
    async def job(run, _):
        def pages():
            with run.scope("page"):
                yield

        abandoned = pages()
        contextvars.copy_context().run(next, abandoned)
        abandoned.close()  # as asyncio does for an async generator, in a task of its own
        return "closed"

    assert result(job, attempts=1) == "closed"


@pytest.mark.parametrize("when", ["before", "after", "around"])
def test_no_task_factory_starts_the_tasks_of_a_handler_eagerly(app, kind, when):
    async def nothing():
        pass

    @app.job(kind)
    async def job(run, _):
        task = asyncio.create_task(nothing())
        was_done = task.done()
        await task
        return was_done

    def eager(loop, coroutine, **options):
        return asyncio.eager_task_factory(loop, coroutine, **options)

    async def main():
        loop, errors = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        if when != "after":
            loop.set_task_factory(eager)
        worker = Worker(app)
        serving = asyncio.create_task(worker.serve())
        first = await app.result(await app.submit(job, None), timeout=10)
        current = loop.get_task_factory()
        if when == "after":
            loop.set_task_factory(eager)
        elif when == "around":
            loop.set_task_factory(lambda *args, **options: current(*args, **options))
        second = await app.result(await app.submit(job, None), timeout=10)
        worker.stop()
        await serving
        return first, second, errors

    assert asyncio.run(main()) == (False, False, [])
