"""Continue-as-new and signal-or-submit."""

import asyncio
import contextlib
import json

import pytest
from pydantic import BaseModel, PositiveInt
from support import both_modes, error, proxy, running, text_of

from holdfast_sdk import (
    ClusterError,
    Holdfast,
    JobFailedError,
    RetryableError,
    Run,
    Snooze,
    SyncRun,
)
from holdfast_sdk._engine import continuation as _continuation


class Chat(BaseModel):
    turn: PositiveInt = 1
    heard: list[str] = []


def recording(cluster, outcomes):
    @contextlib.contextmanager
    def note(operation):
        yield
        if operation.type == "run":
            outcomes.append(operation.outcome)

    return Holdfast(cluster.urls, middleware=[note])


@both_modes
def test_signals_streams_and_results_carry_on(cluster, kind, version, caplog):
    outcomes, keys = [], set()
    app = recording(cluster, outcomes)

    @app.job(kind, version=version)
    async def chat(run: Run[Chat], state: Chat) -> list[str]:
        message = await run.wait_for("message", str)
        if message == "bye":
            return state.heard
        run.stream("out").write(message)
        keys.add(await run.step("key", lambda: run.idempotency_key))
        with contextlib.suppress(Exception):
            run.continue_as_new(Chat(turn=state.turn + 1, heard=[*state.heard, message]))
        raise AssertionError("the call has returned")

    job = app.sync.submit(chat, Chat())
    for message in "abc":
        app.sync.signal(job, "message", message, request_id=message)
    with running(app):
        chunks = app.sync.follow(job, "out")
        read = [next(chunks) for _ in "abc"]
        app.sync.signal(job, "message", "a", request_id="a")  # two generations late
        app.sync.signal(job, "message", "bye")
        assert app.sync.result(job, timeout=20) == ["a", "b", "c"]
        assert text_of([*read, *chunks]) == "abc"
    assert len(keys) == 3
    assert sorted(set(outcomes) - {"waiting"}) == ["completed", "continued"]
    assert "failed" not in caplog.text


def test_a_sync_handler_continues_with_a_large_input(app, kind, result):
    @app.job(kind)
    def handler(run: SyncRun[str], text: str) -> int:
        if not text and not run.should_continue_as_new("long"):
            run.continue_as_new("x" * (2 << 20))
        return len(text)

    assert result(handler, "") == 2 << 20


def test_a_handler_continues_from_a_task_group_after_canceling_a_wait(app, kind, result):
    @app.job(kind)
    async def handler(run, turn: int) -> int:
        async with asyncio.TaskGroup() as group:
            if turn == 0:
                group.create_task(run.wait_for("never", bool))
                await run.step("work", lambda: None)
                run.continue_as_new(1)
        return turn

    assert result(handler, 0) == 1


async def inside_a_step(run):
    await run.step("step", lambda: run.continue_as_new(Chat()))


async def inside_a_map(run):
    async def item(_):
        run.continue_as_new(Chat())

    await run.map("pages", [0], item, limit=1)


async def beside_a_step(run):
    started = asyncio.Event()

    async def block():
        started.set()
        await asyncio.Event().wait()

    task = asyncio.create_task(run.step("step", block))
    await started.wait()
    assert not task.done()


async def with_a_child(run):
    run.spawn("child", f"{run.kind}-unhandled", None)


async def before_a_signal(run):
    try:
        run.continue_as_new(Chat())
    finally:
        await run.wait_for("message", str)


async def with_a_bad_input(run):
    run.continue_as_new(Chat.model_construct(turn=0))


@pytest.mark.parametrize(
    ("mistake", "code", "text"),
    [
        (inside_a_step, "invalid_step", "inside step 'step'"),
        (inside_a_map, "invalid_step", "inside an item"),
        (beside_a_step, "invalid_step", "still in progress"),
        (with_a_child, "invalid_step", "child"),
        (before_a_signal, "invalid_step", "has taken a signal"),
        (with_a_bad_input, "output_refused", "greater than 0"),
    ],
)
def test_a_mistake_fails_the_job(app, kind, start, mistake, code, text):
    @app.job(kind)
    async def handler(run, _: Chat) -> None:
        await mistake(run)
        run.continue_as_new(Chat())

    job = start(handler, Chat())
    with contextlib.suppress(ClusterError):  # it may have failed already
        app.sync.signal(job, "message", "hello")
    with pytest.raises(JobFailedError, match=text) as failed:
        app.sync.result(job, timeout=20)
    assert failed.value.code == code


@pytest.mark.parametrize("cleanup_timeout", [None, 20])
def test_a_cancellation_wins(cluster, kind, cleanup_timeout):
    outcomes, inputs, cleaned = [], set(), []
    app = recording(cluster, outcomes)

    @app.job(kind)
    def handler(run, turn: int) -> None:
        inputs.add(turn)
        try:
            app.sync.cancel(run.job_id)
            run.continue_as_new(turn + 1)
        except asyncio.CancelledError:
            with run.cleanup():
                run.step("undo", cleaned.append, turn)
            raise

    with running(app), pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(app.sync.submit(handler, 0, cleanup_timeout=cleanup_timeout), timeout=20)
    assert inputs == {0}
    assert set(outcomes) == {"cancelled"}
    assert cleaned == [0] or not cleanup_timeout


def test_a_swallowed_request_fails_the_job(app, kind, result):
    @app.job(kind)
    async def handler(run, _: None) -> None:
        async def branch():
            run.continue_as_new(None)

        await asyncio.gather(branch(), return_exceptions=True)

    with pytest.raises(JobFailedError, match=r"invalid_step.*returned a result instead"):
        result(handler)


def test_a_cleanup_warns_of_what_it_drops(app, kind, result):
    ids = []

    @app.job(kind, cleanup_timeout=20)
    async def handler(run, _: None) -> None:
        ids.append(run.job_id)
        try:
            await app.cancel(run.job_id)
            await run.wait_for("never", bool)
        except asyncio.CancelledError:
            if run.cancel_reason is not None:
                run.spawn("mail", f"{kind}-unhandled", None, detached=True)
                with run.cleanup():
                    run.continue_as_new(None)
            raise

    with pytest.raises(JobFailedError, match="cancelled"):
        result(handler)
    record = str(asyncio.run(app._call("GetProcess", process_id=ids[0])))
    assert "was not started" in record
    assert "the cleanup may be incomplete: invalid_step: cannot continue as new" in record


def test_a_replay_cannot_drop_a_signal_that_was_taken(app, kind, result):
    @app.job(kind, attempts=2)
    async def handler(run, _: None) -> None:
        if run.attempt > 1:
            run.continue_as_new(None)
        await app.signal(run.job_id, "message", "hello")
        for i in range(101):  # more than a result reports as unreached
            run.timer(f"timer {i}", 3600)
        await run.step("outer", run.wait_for, "message", str, returns=str)
        raise RetryableError("again", after=0)

    with pytest.raises(JobFailedError, match=r"step_changed.*would now be lost"):
        result(handler)


@pytest.mark.parametrize(("limit", "value"), [("_LONG_CALLS", 6), ("_LONG_BYTES", 3000)])
def test_the_check_is_added_to_a_running_job(app, kind, result, monkeypatch, limit, value):
    monkeypatch.setattr(_continuation, limit, value)
    answers = {}

    @app.job(kind)
    async def handler(run, generation: int) -> bool:
        if generation == 1:
            return await run.should_continue_as_new("long")
        for turn in range(4):
            with run.scope(str(turn)):
                if run.attempt > 1:  # the deploy
                    long = await run.should_continue_as_new("long")
                    answers.setdefault(run.attempt, []).append(long)
                await run.step("reply", lambda: "x" * 1000)
                await run.step("store", lambda: None)
            if (run.attempt, turn) in ((1, 2), (2, 3)):
                raise Snooze(0)
        return run.continue_as_new(1)

    assert result(handler, 0) is False
    assert answers == {2: [False, False, False, True], 3: [False, False, False, True]}


def test_a_successor_gets_the_signal_that_came_during_the_last_step(app, kind):
    sent = []

    @app.job(kind)
    async def handler(run, greeting: str) -> str:
        message = await run.wait_for("message", str)

        async def last() -> None:
            sent.append(await app.signal_or_submit(handler, "key", "later", "message", "two"))

        if message == "one":
            await run.step("last", last)
        return f"{greeting} {message}"

    job = app.sync.signal_or_submit(handler, "key", "first", "message", "one")
    assert (job.duplicate, job.successor) == (False, None)
    with running(app):
        assert app.sync.result(job, timeout=20) == "first one"
        assert app.sync.result(app.sync.get(job).successor, timeout=20) == "later two"
    assert [(each.id, each.duplicate) for each in sent] == [(job.id, True)]


def test_a_signal_whose_response_is_lost_arrives_once(cluster, app, kind):
    @app.job(kind)
    async def handler(run, heard: list[str]) -> list[str]:
        message = await run.wait_for("message", str)
        if message != "bye":
            run.continue_as_new([*heard, message])
        return heard

    faults = iter(["drop", None] * 3)
    with proxy(cluster.urls[0], lambda *_: next(faults)) as url:
        for message in "a", "b", "bye":
            job = Holdfast(url).sync.signal_or_submit(kind, "key", [], "message", message)
    with running(app):
        assert app.sync.result(job, timeout=20) == ["a", "b"]


def test_the_call_is_repeated_while_the_holder_is_being_canceled(cluster, kind):
    ids = []

    def busy(_, request):
        ids.append(json.loads(request)["job"]["id"])
        return None if len(ids) == 3 else error(409, "Busy")

    with proxy(cluster.urls[0], intercept=busy) as url:
        job = Holdfast(url).sync.signal_or_submit(kind, "key", None, "message")
        assert ids == [job.id] * 3
        with pytest.raises(ClusterError, match="Busy"):
            Holdfast(url, call_timeout=0.5).sync.signal_or_submit(kind, "key", None, "message")


def test_bad_arguments_are_rejected(app, kind):
    with pytest.raises(ValueError, match="at most 1 MiB"):
        app.sync.signal_or_submit(kind, "key", "x" * (1 << 20), "message")
    with pytest.raises(TypeError, match="unique key"):
        app.sync.signal_or_submit(kind, "key", None, "message", unique_key="other")
    with pytest.raises(ClusterError, match="InvalidArgument"):
        app.sync.signal_or_submit(kind, "", None, "message")
