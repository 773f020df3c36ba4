import asyncio
import contextlib
import logging
import threading

import pytest
from support import details_of, eventually, proxy, running, text_of

from holdfast_sdk import Backoff, Holdfast, JobFailedError, LogHandler, PermanentError, StepError
from holdfast_sdk._jobs.tracebacks import traceback_of


def look_up(key):
    password = "hunter" + "2"
    return {"password": password}[key]


def caught(function, *args):
    with pytest.raises(BaseException) as raised:  # noqa: PT011 - any will do
        function(*args)
    return raised.value


@pytest.fixture
def details(cluster, app, start):
    """Runs a job to its end, and returns the details in its journal."""

    def details(job, **options):
        submitted = start(job, **options)
        with contextlib.suppress(JobFailedError):
            app.sync.result(submitted, timeout=20)
        return details_of(cluster, submitted)

    return details


@pytest.mark.parametrize("options", [{"attempts": 2, "backoff": Backoff(0.001)}, {"once": True}])
def test_a_failed_step_has_its_traceback(app, kind, details, options):
    @app.job(kind)
    async def job(run, _):
        await run.step("look up", look_up, 0, title="Look up", **options)

    *retries, failure = details(job)  # the handler only passes the error on
    assert [each["kind"] for each in retries] == ([] if "once" in options else ["retry"])
    assert all(each["traceback"] == failure["traceback"] for each in retries)
    heading, place, line, message = failure["traceback"].splitlines()
    assert heading == "Traceback (most recent call last):"
    assert "test_debugging.py" in place
    assert (line.strip(), message) == ('return {"password": password}[key]', "KeyError: 0")
    assert (failure["kind"], failure["title"]) == ("failure", "Look up")


@pytest.mark.parametrize("mode", ["on", "off"])
def test_a_failed_handler_has_its_traceback(app, kind, details, mode):
    @app.job(kind, attempts=1)
    def job(run, _):
        try:
            look_up("\ud800")
        except KeyError as error:
            raise ValueError("\ud800\0" + "é" * 100_000) from error

    found = details(job, worker={"tracebacks": mode != "off"})
    if mode != "on":
        assert found == []
        return
    (note,) = found
    cause, _, effect = note["traceback"].partition("was the direct cause")
    assert "in look_up" in cause
    assert "raise ValueError" in effect
    assert "hunter2" not in note["traceback"]


def test_every_exception_of_a_long_traceback_keeps_its_line():
    def ping(depth):
        return pong(depth - 1) if depth else look_up("x" * 100_000)

    def pong(depth):
        return ping(depth)

    def fail(times):
        try:
            fail(times - 1) if times else ping(200)
        finally:
            ping(200)

    text = traceback_of(caught(fail, 20))
    assert len(text.encode()) <= 8 << 10
    assert text.count("in look_up") == 8
    assert "14 more exceptions" in text


def test_a_group_shows_its_members():
    passed_on = StepError("step", "code", "message")
    group = ExceptionGroup("both", [passed_on, caught(look_up, 0)])
    assert "  Exception 2 of 2 in the group:" in traceback_of(group)
    assert "in look_up" in traceback_of(group)
    assert traceback_of(ExceptionGroup("one", [passed_on])) == ""


def test_a_traceback_has_the_notes():
    error = caught(look_up, "user")
    error.add_note("in order 17")
    assert traceback_of(error).endswith("KeyError: 'user'\nin order 17\n")


def test_a_broken_exception_has_a_traceback():
    class BrokenError(Exception):
        def __str__(self):
            raise RuntimeError

        def __getattr__(self, name):
            raise RuntimeError

        def __bool__(self):
            return False

    def fail():
        error = BrokenError()
        raise error from error

    assert traceback_of(caught(fail)).endswith("BrokenError: <str() failed>\n")


@pytest.mark.parametrize("default", [False, True])
def test_arguments_are_recorded_on_request(app, kind, details, default):
    @app.job(kind)
    async def job(run, _):
        await run.step("default", list.pop, [1, 2])
        await run.step("on", lambda *_: None, "é", {"a": 1}, record_arguments=True)
        await run.step("off", len, "secret", record_arguments=False)

    found = [each["arguments"] for each in details(job, worker={"record_arguments": default})]
    assert found == ["[1, 2]"] * default + ["'é', {'a': 1}"]


def test_no_title_or_argument_fails_a_step(app, kind, details):
    class Odd:
        def __init__(self, show):
            self.show = show

        def __repr__(self):
            return self.show()

    @app.job(kind)
    async def job(run, _):
        odd = Odd(lambda: 1 / 0), Odd(lambda: "\ud800\0"), 10**5000, b"x" * 10**6
        huge = [Odd(lambda: "é" * 10**6)] * 5
        title = "\ud800" + "é" * 1000
        await run.step("odd", lambda *_: None, *odd, huge, title=title, record_arguments=True)

    (found,) = details(job)
    assert found["kind"] == "result"
    assert (found["title"][-3:], found["arguments"][-3:]) == ("é …", "é …")


@pytest.mark.parametrize("db", ["sqlite"], indirect=True)
def test_a_sql_step_has_details(app, kind, db, details):
    def debit(connection, amount):
        raise PermanentError("overdrawn")

    @app.job(kind)
    def job(run, _):
        db.database.step(run, "debit", debit, 20, title="Debit", record_arguments=True)

    (found,) = details(job)
    assert (found["title"], found["arguments"]) == ("Debit", "20")
    assert "in debit" in found["traceback"]
    assert "holdfast_sdk" not in found["traceback"]


@pytest.fixture
def log():
    handler = LogHandler()
    handler.setFormatter(logging.Formatter("%(message)s"))
    logging.getLogger().addHandler(handler)
    logger = logging.getLogger("shop")
    logger.setLevel(logging.INFO)
    yield logger
    logging.getLogger().removeHandler(handler)


def test_log_lines_go_to_the_stream_once(app, kind, start, log, replay_once):
    async def in_task():
        log.info("task")
        await asyncio.to_thread(log.info, "thread")

    @app.job(kind)
    async def job(run, _):
        log.info("handler")
        await run.step("async", in_task)
        await run.step("sync", log.info, "sync \ud800")
        with contextlib.suppress(StepError):  # the SDK logs the failure
            await run.step("fails", look_up, 0, attempts=1)
        await replay_once(run)
        log.info("done")

    log.info("outside")
    chunks = list(app.sync.follow(start(job), "log"))
    assert text_of(chunks) == "handler\ntask\nthread\nsync ?\ndone\n"
    sources = {line: chunk.source for chunk in chunks for line in chunk.text.splitlines()}
    assert (sources["thread"], sources["sync ?"]) == ("async", "sync")


def test_a_bad_log_record_does_no_harm(app, kind, start, log, monkeypatch):
    monkeypatch.setattr(logging, "raiseExceptions", False)

    (handler,) = [each for each in logging.getLogger().handlers if isinstance(each, LogHandler)]

    class Chatty:
        def __str__(self):
            handler.handle(logging.makeLogRecord({"msg": self}))
            return "chatty"

    @app.job(kind)
    def job(run, _):
        for fields in {"msg": "%d", "args": ("text",)}, {"msg": Chatty()}, {"msg": "x" * 10**6}:
            handler.handle(logging.makeLogRecord(fields))

    submitted = start(job)
    assert text_of(app.sync.follow(submitted, "log")) == f"chatty\n{'x' * (16 << 10)}\n"
    assert app.sync.get(submitted).state == "completed"


def test_logging_does_not_wait_for_a_stalled_stream(cluster, kind, log):
    logged = threading.Event()

    def stall(method, _):
        if method == "WriteStreams":
            logged.wait(20)

    with proxy(cluster.urls[0], intercept=stall) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run, _):
            for _ in range(100):
                log.info("x" * 16_000)
            logged.set()

        with running(app):
            submitted = app.sync.submit(job, None)
            eventually(logged.is_set)
            app.sync.result(submitted, timeout=20)
        text = text_of(app.sync.follow(submitted, "log"))
    assert text.count("[lines dropped") == 1
