import uuid
from datetime import timedelta

import pytest

from holdfast_sdk import Holdfast, JobFailedError, PermanentError, Run, StepError
from holdfast_sdk.testing import run_with_kills


@pytest.fixture
def app():
    return Holdfast()


def test_a_correct_handler_survives_a_kill_at_every_write(app):
    payments, runs = {}, []

    @app.job("parcel", version=1)
    def parcel(run, item: str) -> str:
        return f"{item} sent"

    @app.job("order", version=1)
    async def order(run: Run, item: str) -> str:
        await run.step("pay", lambda: payments.setdefault(run.idempotency_key, 250))
        await run.sleep("cool off", timedelta(days=3))
        return await run.spawn("ship", parcel, item)

    async def scenario(_):
        payments.clear()
        job = await app.submit(order, "tea", id="order-1")
        assert await app.result(job, timeout=20) == "tea sent"
        assert len(payments) == 1
        runs.append(sum([each.failures async for each in app.jobs(state="any")]))

    run_with_kills(app, scenario)
    # Two points for each of five writes, and one for each of two outcomes.
    assert len(runs) == 1 + 2 * 5 + 2
    assert runs[:2] == [0, 1]


def test_a_payment_outside_of_a_step_is_caught_and_can_be_rerun(app):
    payments, runs = [], []

    @app.job("order")
    async def order(run: Run, _):
        payments.append(uuid.uuid4())

    def scenario(_):
        runs.append(None)
        payments.clear()
        # What an earlier run has left unfinished is gone.
        assert not app.sync.submit("unserved", None, unique_key="left").duplicate
        app.sync.result(app.sync.submit(order, None), timeout=20)
        assert len(payments) == 1, "paid twice"

    point = "before the result of order was stored"
    with pytest.raises(AssertionError, match=f"(?s)killed {point}: .*paid twice.*only='{point}'"):
        run_with_kills(app, scenario)
    runs.clear()
    with pytest.raises(AssertionError, match="paid twice"):
        run_with_kills(app, scenario, only=point)
    assert len(runs) == 1


def test_a_kill_interrupts_an_at_most_once_step(app):
    sent, outcomes = [], set()

    @app.job("mail", version=1)
    async def mail(run: Run, _) -> str:
        try:
            await run.step("send", sent.append, "mail", once=True)
        except StepError:
            return "unknown"
        return "sent"

    def scenario(_):
        sent.clear()
        outcomes.add((app.sync.result(app.sync.submit(mail, None), timeout=20), len(sent)))

    run_with_kills(app, scenario)
    assert outcomes == {("sent", 1), ("unknown", 0), ("unknown", 1)}


@pytest.mark.parametrize("how", ["continue_as_new", "restart"])
def test_a_later_generation_has_its_own_kill_points(app, how):
    payments, restarted = [], []

    @app.job("order", version=1)
    async def order(run: Run, continued: bool):
        due = continued or restarted
        await run.step("pay", lambda: payments.append(250) if due else None)
        if due:
            return
        if how == "restart":
            raise PermanentError("not_due")
        run.continue_as_new(True)

    def scenario(_):
        payments.clear()
        restarted.clear()
        job = app.sync.submit(order, False)
        if how == "restart":
            with pytest.raises(JobFailedError):
                app.sync.result(job, timeout=20)
            restarted.append(True)
            app.sync.restart(job)
        app.sync.result(job, timeout=20)
        assert payments == [250]

    with pytest.raises(AssertionError, match="killed before step pay of generation 2 of order was"):
        run_with_kills(app, scenario)


def test_a_run_does_not_see_the_limits_of_an_earlier_one(app):
    order = app.job("order")(lambda run, _: None)

    def scenario(_):
        assert not list(app.sync.limits.list())
        app.sync.result(app.sync.submit(order, None), timeout=20)
        app.sync.limits.pause("bank")

    run_with_kills(app, scenario)


@pytest.mark.parametrize(("only", "message"), [(None, "no writes"), ("typo", "did not reach")])
def test_a_test_that_kills_nothing_fails(app, only, message):
    app.job("order")(lambda run, _: None)
    with pytest.raises(AssertionError, match=message):
        run_with_kills(app, lambda _: None, only=only)
