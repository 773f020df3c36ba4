"""Who may answer a question or raise a budget, and what an overdraft does."""

import asyncio
from decimal import Decimal

import pytest
from support import (
    await_suspension,
    both_sorts,
    eventually,
    failure,
    running,
    warnings_of,
)

from holdfast_sdk import ClusterError


@pytest.mark.parametrize("sort", ["sync", "job", "workflow"])
def test_only_an_approver_answers_in_every_round(connect, kind, sort):
    app = connect("worker")
    finance, sales = connect("finance", "approver").sync, connect("sales", "approver").sync

    def ask(run, _):
        return run.ask("pay", bool, timeout=60, approvers=["token/finance"])

    async def ask_async(run, _):
        return await ask(run, _)

    define = app.workflow if sort == "workflow" else app.job
    job = app.sync.submit(define(kind, version=1)(ask if sort == "sync" else ask_async), None)
    with running(app):
        for answer in ("not a bool", True):
            (question,) = eventually(lambda: list(finance.questions(kind=kind)))
            assert question.approvers == ("token/finance",)
            for other in (app.sync, sales):
                with pytest.raises(ClusterError, match="PermissionDenied"):
                    other.answer(question, False)
            finance.answer(question, answer)
        assert app.sync.result(job, timeout=20) is True
    with pytest.raises(ClusterError, match="PermissionDenied"):
        finance.get(job)


@both_sorts
def test_a_question_that_is_asked_anew_gets_the_current_approvers(connect, kind, sort):
    app, options = connect("worker"), {}

    @getattr(app, sort)(kind, version=1)
    async def job(run, _):
        await run.ask("pay", bool, timeout=60, **options)

    submitted = app.sync.submit(job, None)
    with running(app):
        await_suspension(app, submitted)
    options["approvers"] = ["token/finance"]
    app.sync.answer(submitted, "not a bool")
    with running(app):
        (question,) = eventually(lambda: list(app.sync.questions(kind=kind)))
    assert question.approvers == ("token/finance",)


@both_sorts
@pytest.mark.parametrize(("from_step", "approvers"), [(None, ()), ("pay", ("token/finance",))])
def test_only_a_continue_from_a_question_asks_it_anew(connect, kind, sort, from_step, approvers):
    app, options = connect("worker"), {"timeout": 0.01}

    @getattr(app, sort)(kind, version=1, attempts=1)
    async def job(run, _):
        await run.ask("pay", bool, **options)

    submitted = app.sync.submit(job, None)
    with running(app):
        assert failure(app, submitted).code == "no_answer"
        options.update(timeout=60, approvers=["token/finance"])
        app.sync.continue_job(submitted, from_step=from_step)
        (question,) = eventually(lambda: list(app.sync.questions(kind=kind)))
    assert question.approvers == approvers


@both_sorts
def test_approvers_that_cannot_be_enforced_fail_the_job(cluster, app, kind, sort):
    @getattr(app, sort)(kind, version=1, attempts=1)
    async def job(run, approvers):
        await run.ask("pay", bool, timeout=60, approvers=approvers)

    cases = {
        "0 names": [],
        "33 names": [f"token/{i}" for i in range(33)],
        "must be a list": "token/finance",
        "full name": ["alice"],
        "TLS": ["token/finance"],
    }
    with cluster.worker(app):
        for problem, approvers in cases.items():
            assert problem in failure(app, app.sync.submit(job, approvers)).message


def test_a_late_answer_is_rejected_while_the_queue_is_paused(app, kind, start):
    @app.job(kind, version=1)
    def job(run, _):
        run.ask("pay", bool, lambda _: app.sync.limits.pause(f"kind/{kind}"), timeout=0.5)

    submitted = start(job)
    await_suspension(app, submitted)
    eventually(lambda: not list(app.sync.questions(kind=kind)))
    with pytest.raises(ClusterError, match="ReplayConflict"):
        app.sync.answer(submitted, True)
    app.sync.limits.resume(f"kind/{kind}")
    assert failure(app, submitted).code == "no_answer"


@both_sorts
def test_an_overdraft_cancels_the_job_with_its_cleanup(app, kind, start, step, effects, sort):
    @getattr(app, sort)(kind, version=1, budget={"tokens": 10}, cancel_over_budget=True)
    async def job(run, _):
        try:
            await run.step("spend", lambda: run.report_usage(tokens=100))
            await run.wait_for("more", bool)
        except asyncio.CancelledError:
            if run.cancel_reason is not None:
                with run.cleanup():
                    await step(run, "save")
            raise

    canceled = failure(app, start(job))
    assert (canceled.state, effects) == ("cancelled", ["save"])
    assert "tokens budget" in canceled.message


@both_sorts
def test_an_overdrawn_job_resumes_after_a_raise(app, kind, start, sort):
    @getattr(app, sort)(kind, version=1, budget={"tokens": 10}, cancel_over_budget=True)
    async def job(run, _):
        await run.step("spend", lambda: run.report_usage(tokens=100))
        return await run.wait_for("more", bool)

    submitted = start(job)
    assert failure(app, submitted).state == "cancelled"
    app.sync.raise_budget(submitted, {"tokens": 200})
    app.sync.signal(app.sync.continue_job(submitted), "more", True)
    assert app.sync.result(submitted, timeout=20) is True
    assert app.sync.get(submitted).usage == {"tokens": 100}


def test_an_application_cannot_raise_a_locked_budget(connect, kind):
    app = connect("shop").sync
    locked = app.submit(kind, None, budget={"tokens": 10}, lock_budget=True)
    with pytest.raises(ClusterError, match="PermissionDenied"):
        app.raise_budget(locked, {"tokens": 5})
    (budget,) = app.get(locked).budgets
    assert budget.total == {"tokens": 10}

    job = app.submit(kind, None, budget={"tokens": 10}, cancel_over_budget=True)
    app.raise_budget(job, {"tokens": 5})
    (budget,) = app.get(job).budgets
    assert budget.total == {"tokens": 15}


@both_sorts
def test_a_fractional_usage_warns_once(cluster, app, kind, start, sort):
    @getattr(app, sort)(kind, version=1)
    async def job(run, _):
        await run.step("a", lambda: run.report_usage(dollars=0.002, tokens=3.0))
        await run.step("b", lambda: run.report_usage(dollars=Decimal("0.5")))

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    assert app.sync.get(submitted).usage == {"dollars": 2, "tokens": 3}
    (warning,) = warnings_of(cluster, submitted)
    assert "'dollars' is rounded up" in warning
