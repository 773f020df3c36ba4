"""Whatever a function raises is recorded as its failure."""

import asyncio
import dataclasses
import math
from typing import Annotated

import pytest
from pydantic import AfterValidator
from support import eventually

from holdfast_sdk import (
    Backoff,
    ClusterError,
    JobFailedError,
    PermanentError,
    RetryableError,
    Snooze,
    StepError,
)


class EmptyError(Exception):
    def __len__(self):
        return 0


class ResponseError(Exception):
    def __getattr__(self, name):
        return {"status": 500}[name]


class UnprintableError(Exception):
    def __str__(self):
        raise AttributeError


@dataclasses.dataclass
class DeclinedError(PermanentError):
    card: str


def throw(error):
    raise error


@pytest.mark.parametrize(
    ("error", "code", "runs"),
    [
        (EmptyError, "handler_failed", 2),
        (ResponseError, "handler_failed", 2),
        (lambda: DeclinedError("visa"), "handler_failed", 1),
        (lambda: RetryableError("busy", after="120"), "busy", 2),
        (UnprintableError, "handler_failed", 2),
        (lambda: PermanentError("declined", UnprintableError()), "declined", 1),
        (lambda: Snooze(None), "handler_failed", 2),
    ],
)
def test_step_records_an_unusual_error(app, kind, result, effects, error, code, runs):
    def charge():
        effects.append("charge")
        raise error()

    @app.job(kind, version=1)
    async def job(run, _):
        try:
            await run.step("charge", charge, attempts=2, backoff=Backoff(0.001))
        except StepError as failure:
            return failure.code

    assert result(job, attempts=1) == code
    assert len(effects) == runs


def test_handler_fails_with_an_error_that_is_false(app, kind, result):
    @app.job(kind, version=1)
    def job(run, _):
        run.map("rows", [EmptyError()], throw, limit=1)

    with pytest.raises(JobFailedError, match="EmptyError"):
        result(job, attempts=1)


def test_continue_exempts_only_the_items_of_a_map(app, kind, start):
    down = True

    def call():
        if down:
            raise PermanentError("down")

    @app.job(kind, version=1)
    def job(run, mapped):
        if mapped:
            return run.map("m", [0, 1], lambda _: run.step("call", call), limit=1)
        with run.scope("m"):
            try:
                run.step("0", call)
            except StepError as first:
                try:
                    run.step("1", call)
                except StepError as second:
                    raise second from first

    start(job, True, id=f"{kind}-True")
    app.sync.submit(job, False, id=f"{kind}-False")
    for mapped in (True, False):
        with pytest.raises(JobFailedError, match="down"):
            app.sync.result(f"{kind}-{mapped}", timeout=20)
    down = False
    with pytest.raises(ClusterError, match="may have undone"):
        app.sync.continue_job(f"{kind}-False")
    assert app.sync.result(app.sync.continue_job(f"{kind}-True"), timeout=20) == [None, None]


def test_step_timeout_does_not_retry_a_permanent_error(app, kind, result):
    @app.job(kind, version=1)
    def job(run, _):
        def charge():
            eventually(lambda: run._where.frame.interrupted)
            raise PermanentError("declined")

        run.step("charge", charge, timeout=0.2, attempts=1)

    with pytest.raises(JobFailedError, match="declined"):
        result(job)


def test_failure_with_the_code_interrupted_is_no_interruption(app, kind, result, replay_once):
    child = app.job(f"{kind}-child")(lambda run, _: throw(PermanentError("interrupted")))

    @app.job(kind, version=1)
    async def job(run, _):
        calls = run.step("call", throw, PermanentError("interrupted")), run.spawn("c", child, None)
        errors = await asyncio.gather(*calls, return_exceptions=True)
        await replay_once(run)
        return [type(error).__name__ for error in errors]

    assert result(job) == ["StepError"] * 2


def test_input_whose_validator_raises_an_unprintable_error_fails_the_job(app, kind, result):
    @app.job(kind)
    async def job(run, _: Annotated[int, AfterValidator(lambda _: throw(UnprintableError()))]):
        pass

    with pytest.raises(JobFailedError, match="UnprintableError"):
        result(kind, 1, attempts=1)


@pytest.mark.parametrize(
    ("version", "options", "outcome", "runs"),
    [
        (1, {"backoff": 5}, "TypeError", 0),
        (None, {"backoff": 5}, "charged", 2),
        (1, {"attempts": math.inf}, "charged", 2),
    ],
)
def test_retry_options_do_not_fail_after_the_step_has_run(
    app, kind, result, effects, version, options, outcome, runs
):
    def charge():
        effects.append("charge")
        return "charged" if len(effects) > 1 else throw(ConnectionError())

    @app.job(kind, version=version)
    async def job(run, _):
        try:
            return await run.step("charge", charge, **options)
        except Exception as error:
            return type(error).__name__

    assert result(job, backoff=Backoff(0.001)) == outcome
    assert len(effects) == runs


def test_record_that_cannot_be_encoded_does_not_hang_the_attempt(app, kind, result):
    @app.job(kind, version=1)
    async def job(run, _):
        run.spawn("child", kind, None, priority=math.nan)

    with pytest.raises(JobFailedError, match="ValueError"):
        result(job, attempts=1)
