import asyncio
import concurrent.futures
import contextlib
import json
import threading

import pytest
from support import cli, eventually, running, warnings_of

from holdfast_sdk._leasing import hung as _hung


@pytest.fixture(autouse=True)
def _short_grace(monkeypatch):
    monkeypatch.setattr(_hung, "GRACE_SECONDS", 0.1)


class Blocker:
    """Functions that hang until the end of a `with` block."""

    def __init__(self):
        self.began, self._ended = threading.Semaphore(0), concurrent.futures.Future()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()

    def end(self):
        if not self._ended.done():
            self._ended.set_result(None)

    def in_thread(self):
        self.began.release()
        self._ended.result()

    async def blocks_loop(self):
        self.in_thread()

    async def swallows(self):
        self.began.release()
        ended = asyncio.wrap_future(self._ended)
        while not ended.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.shield(ended)


def hang(cluster, app, kind, blocker):
    """Submits a job, and finishes it from outside while its handler hangs."""
    job = app.sync.submit(kind, "hang")
    assert blocker.began.acquire(timeout=20)
    cli("job", "cancel", "--force", job.id, "--addrs", cluster.addrs[0])
    return job


def register(app, kind, function):
    @app.job(kind)
    async def job(run, input):
        return await run.step("fetch", function) if input == "hang" else "free"


def hung_count(cluster, worker_id):
    listed = json.loads(cli("worker", "list", "--output", "json", "--addrs", cluster.addrs[0]))
    return sum(each.get("hung", 0) for each in listed["workers"] if worker_id in json.dumps(each))


@pytest.mark.parametrize("function", ["in_thread", "swallows"])
def test_a_hung_handler_gives_up_its_slot(cluster, app, kind, caplog, function):
    blocker = Blocker()
    register(app, kind, getattr(blocker, function))
    with running(app, concurrency=1, max_hung=1, id=kind), blocker:
        job = hang(cluster, app, kind, blocker)
        assert app.sync.result(app.sync.submit(kind, None), timeout=20) == "free"
        assert f"job {job.id}: step 'fetch' hangs" in caplog.text
        assert f"in {function}" in caplog.text
        eventually(lambda: hung_count(cluster, kind) == 1)
        blocker.end()
        eventually(lambda: hung_count(cluster, kind) == 0)


def test_a_hung_handler_that_blocks_the_loop_is_shown(cluster, app, kind, caplog):
    blocker = Blocker()
    register(app, kind, blocker.blocks_loop)
    with running(app, id=kind), blocker:
        hang(cluster, app, kind, blocker)
        eventually(lambda: hung_count(cluster, kind) == 1)
        assert "in blocks_loop" in caplog.text


@pytest.mark.parametrize(
    ("concurrency", "max_hung", "most_handlers"), [(1, None, 1), (1, 1, 2), (2, None, 4)]
)
def test_hung_handlers_beyond_the_limit_keep_their_slots(
    cluster, app, kind, caplog, concurrency, max_hung, most_handlers
):
    blocker = Blocker()
    register(app, kind, blocker.in_thread)
    with running(app, concurrency=concurrency, max_hung=max_hung, id=kind), blocker:
        for _ in range(most_handlers):
            hang(cluster, app, kind, blocker)
        eventually(lambda: f"takes no jobs, because {most_handlers} handlers hang" in caplog.text)
        waiting = app.sync.submit(kind, None)
        eventually(lambda: hung_count(cluster, kind) == most_handlers)
        assert app.sync.get(waiting).attempts == 0
        blocker.end()
        assert app.sync.result(waiting, timeout=20) == "free"


def test_a_step_that_outlasts_its_timeout_gets_a_warning(cluster, app, kind, start):
    with Blocker() as blocker:
        job = start(app.job(kind)(lambda run, _: run.step("fetch", blocker.in_thread, timeout=1)))
        (warning,) = eventually(lambda: warnings_of(cluster, job))
    assert warning.startswith("step 'fetch' still runs")
    assert "attempt_timeout" in warning
