"""Continues, restarts and copies of workflows, on a real node."""

import asyncio
import collections
import contextlib
import json

import pytest
from support import cli, eventually, forever

from holdfast_sdk import ClusterError, JobFailedError, PermanentError, StepError


class Service:
    """Counts the effects of steps outside the engine, and fails those that are down."""

    def __init__(self):
        self.down = set()
        self.hanging = set()
        self.keys = collections.defaultdict(list)

    def step(self, run, name, **options):
        async def act():
            self.keys[name].append(run.idempotency_key)
            if name in self.hanging:
                await forever()
            if name in self.down:
                raise PermanentError("down", name)
            return name

        return run.step(name, act, **options)

    @property
    def runs(self):
        return {name: len(keys) for name, keys in list(self.keys.items())}

    @property
    def with_new_keys(self):
        return {name for name, keys in self.keys.items() if len(set(keys)) > 1}


@pytest.fixture
def service():
    return Service()


@pytest.fixture
def job_cli(cluster):
    return lambda *args: cli("job", *args, "--addrs", cluster.addrs[0])


def failure(app, job):
    with pytest.raises(JobFailedError) as raised:
        app.sync.result(job, timeout=10)
    return raised.value


def continued(app, job, **how):
    return app.sync.result(app.sync.continue_job(job, **how), timeout=10)


def test_continue_twice_keeps_results_keys_and_handled_failures(app, kind, start, service, job_cli):
    @app.workflow(kind)
    async def order(run, _):
        try:
            await service.step(run, "card")
        except StepError:
            await service.step(run, "wallet")
        await asyncio.sleep(0.01)
        await service.step(run, "ship")
        return await service.step(run, "mail")

    service.down = {"card", "ship", "mail"}
    job = start(order)
    assert "ship" in failure(app, job).message
    assert "ship" in failure(app, app.sync.continue_job(job)).message
    service.down = {"mail"}
    assert "mail" in failure(app, app.sync.continue_job(job)).message
    service.down = set()
    assert "mail" in job_cli("continue", job.id, "--dry-run")
    assert continued(app, job) == "mail"
    assert service.runs == {"card": 1, "wallet": 1, "ship": 3, "mail": 2}
    assert not service.with_new_keys

    assert ["workflow", "python"] in [row.split() for row in job_cli("get", job.id).splitlines()]
    history = job_cli("history", job.id)
    assert history.count("work.continue/") == 3
    assert "work.sleep/" in history
    assert "turns" not in history
    assert "work.turns" in job_cli("history", job.id, "--output", "json")


@pytest.mark.parametrize("in_except", [False, True])
def test_from_end_keeps_a_handled_failure_after_an_own_error(app, kind, start, service, in_except):
    def check_price():
        if service.down:
            raise PermanentError("too_cheap", "a bug")

    @app.workflow(kind)
    async def order(run, _):
        try:
            await service.step(run, "card")
        except StepError:
            await service.step(run, "invoice")
            if in_except:
                check_price()
        check_price()

    service.down = {"card"}
    job = start(order)
    failure(app, job)
    service.down = set()
    with pytest.raises(ClusterError, match="invoice"):
        app.sync.continue_job(job)
    continued(app, job, from_step="work.end")
    assert service.runs == {"card": 1, "invoice": 1}


@pytest.fixture
def refunded(app, kind, start, service):
    """A workflow that has reacted to its failure with another step."""

    @app.workflow(kind)
    async def order(run, _):
        await service.step(run, "reserve")
        await service.step(run, "charge")
        try:
            return await service.step(run, "ship")
        except StepError:
            await service.step(run, "refund")
            raise

    service.down = {"ship"}
    job = start(order)
    failure(app, job)
    service.down = set()
    return job


def test_an_obstacle_is_named(app, refunded):
    with pytest.raises(ClusterError, match=r'"refund".*job restart.*--force'):
        app.sync.continue_job(refunded)


@pytest.mark.parametrize(
    ("point", "again"),
    [
        ("ship", {"ship"}),
        ("charge", {"charge", "ship"}),
        ("reserve", {"reserve", "charge", "ship"}),
    ],
)
def test_from_a_step(app, service, refunded, point, again):
    force = point != "reserve"  # the refund may have undone a step that is kept
    if force:
        with pytest.raises(ClusterError, match='"refund"'):
            app.sync.continue_job(refunded, from_step=point)
    assert continued(app, refunded, from_step=point, force=force) == "ship"
    assert service.with_new_keys == again
    assert sum(service.runs.values()) == 4 + len(again)


@pytest.mark.parametrize(("repair", "how"), [("restart", {}), ("retry", {"again": True})])
def test_starting_over(app, service, refunded, repair, how):
    job = getattr(app.sync, repair)(refunded, **how)
    assert app.sync.result(job, timeout=10) == "ship"
    assert service.with_new_keys == {"reserve", "charge", "ship"}


def test_from_the_end_reuses_later_results_signals_and_answers(app, kind, start, service):
    @app.workflow(kind)
    async def order(run, _):
        try:
            await service.step(run, "ship")
        finally:
            await service.step(run, "audit")
            note = await run.wait_for("note", str)
            answer = await run.ask("ok", str, timeout=60)
        return note + answer

    service.down = {"ship"}
    job = start(order)
    app.sync.signal(job, "note", "a")
    app.sync.answer(open_question(app, job), "b")
    failure(app, job)
    service.down = set()
    assert continued(app, job, from_step="work.end") == "ab"
    assert service.runs == {"ship": 2, "audit": 1}
    assert not service.with_new_keys


def test_bulk_continue_skips_an_obstacle(app, kind, start, service, job_cli, cluster):
    @app.workflow(kind)
    async def order(run, refunds):
        try:
            return await service.step(run, "ship")
        except StepError:
            if refunds:
                await service.step(run, "refund")
            raise

    service.down = {"ship"}
    job = start(order, False)
    failure(app, job)
    failure(app, app.sync.submit(order, True))
    service.down = set()
    bulk = str(json.loads(job_cli("continue", "--kind", kind, "--output", "json"))["id"])
    eventually(lambda: "needs_from" in cli("bulk", "refusals", bulk, "--addrs", cluster.addrs[0]))
    assert app.sync.result(job, timeout=10) == "ship"
    assert service.runs == {"ship": 3, "refund": 1}


@pytest.mark.parametrize("ending", ["down", "hanging"])
def test_an_at_most_once_step_needs_include_once(app, kind, start, service, ending):
    @app.workflow(kind)
    async def order(run, _):
        return await service.step(run, "pay", once=True)

    getattr(service, ending).add("pay")
    job = start(order)
    if ending == "hanging":
        eventually(lambda: service.runs)
        app.sync.cancel(job)
    failure(app, job)
    getattr(service, ending).clear()
    for point in (None, "work.end", "pay"):
        with pytest.raises(ClusterError, match="--include-once"):
            app.sync.continue_job(job, from_step=point)
    assert continued(app, job, include_once=True) == "pay"
    assert service.runs == {"pay": 2}


@pytest.mark.parametrize(
    ("outer", "inner"), [("workflow", "workflow"), ("workflow", "job"), ("job", "workflow")]
)
def test_children_resume_unless_their_failure_is_kept(app, kind, start, service, outer, inner):
    @getattr(app, inner)(kind + "-child")
    async def child(run, name):
        await service.step(run, "prepare " + name)
        return await service.step(run, name)

    @getattr(app, outer)(kind)
    async def parent(run, _):
        with contextlib.suppress(StepError):
            await run.spawn("handled", child, "handled")
        slow = run.spawn("slow", child, "slow")
        await run.wait_for("go", bool)
        return [await run.spawn("cause", child, "cause"), await slow]

    service.down = {"handled", "cause"}
    service.hanging = {"slow"}
    job = start(parent)
    eventually(lambda: "slow" in service.runs)
    app.sync.signal(job, "go", True)
    failure(app, job)
    service.down = set()
    service.hanging = set()
    assert continued(app, job) == ["cause", "slow"]
    assert {name for name, runs in service.runs.items() if runs > 1} == {"cause", "slow"}
    assert not service.with_new_keys


def open_question(app, job):
    return eventually(lambda: list(app.sync.questions(job=job)))[0]


def test_an_expired_question_is_sent_again(app, kind, start):
    sent = []

    async def send(job_id, number):
        sent.append(number)
        if len(sent) == 2:
            await app.answer(job_id, "yes", number=number)

    @app.workflow(kind)
    async def order(run, _):
        return await run.ask("ok", str, lambda number: send(run.job_id, number), timeout=0.05)

    job = start(order)
    assert failure(app, job).code == "no_answer"
    assert continued(app, job) == "yes"
    assert sent == [sent[0]] * 2


@pytest.mark.parametrize("call", ["signal", "question", "child"])
def test_from_a_wait_gets_a_new_outcome(app, kind, start, service, call):
    @app.job(kind + "-child")
    async def child(run, _):
        await service.step(run, "quote")
        return service.runs["quote"]

    @app.workflow(kind)
    async def order(run, _):
        await service.step(run, "reserve")
        waits = {
            "signal": lambda: run.wait_for("price", int),
            "question": lambda: run.ask("price", int, timeout=60),
            "child": lambda: run.spawn("price", child, None),
        }
        price, _ = await asyncio.gather(waits[call](), asyncio.sleep(0.001))
        if price == 1:
            raise PermanentError("too_cheap")
        return price

    def offer(price):
        if call == "signal":
            app.sync.signal(job, "price", price)
        elif call == "question":
            app.sync.answer(open_question(app, job), price)

    job = start(order)
    offer(1)
    assert failure(app, job).code == "too_cheap"
    app.sync.continue_job(job, from_step="price")
    offer(2)
    assert app.sync.result(job, timeout=10) == 2
    assert service.runs["reserve"] == 1


def test_a_canceled_workflow_reopens_its_step_and_question(app, kind, start, service):
    @app.workflow(kind)
    async def order(run, _):
        await service.step(run, "reserve")
        return await asyncio.gather(service.step(run, "ship"), run.ask("ok", str, timeout=60))

    service.hanging = {"ship"}
    job = start(order)
    open_question(app, job)
    eventually(lambda: "ship" in service.runs)
    app.sync.cancel(job, "by mistake")
    assert failure(app, job).state == "cancelled"
    service.hanging = set()
    app.sync.continue_job(job)
    app.sync.answer(open_question(app, job), "yes")
    assert app.sync.result(job, timeout=10) == ["ship", "yes"]
    assert service.runs == {"reserve": 1, "ship": 2}


def test_a_cleanup_that_is_repeated_ends_as_canceled(app, kind, start, service):
    @app.workflow(kind)
    async def order(run, _):
        try:
            await service.step(run, "ship")
        finally:
            await service.step(run, "release")

    service.hanging = {"ship"}
    job = start(order)
    eventually(lambda: service.runs)
    app.sync.cancel(job, "not needed")
    failure(app, job)
    error = failure(app, app.sync.continue_job(job, from_step="release"))
    assert (error.state, error.message) == ("cancelled", "not needed")
    assert service.runs == {"ship": 1, "release": 2}


def test_corrected_code_resumes_the_steps_that_its_error_gave_up(app, kind, start, service):
    corrected = False

    @app.workflow(kind)
    async def order(run, _):
        shipping = asyncio.ensure_future(service.step(run, "ship"))
        await run.wait_for("go", bool)
        if not corrected:
            raise PermanentError("bug")
        return [await service.step(run, "mail"), await shipping]

    service.hanging = {"ship"}
    job = start(order)
    eventually(lambda: service.runs)
    app.sync.signal(job, "go", True)
    failure(app, job)
    corrected = True
    service.hanging = set()
    assert continued(app, job) == ["mail", "ship"]


def test_only_the_failed_items_of_a_map_run_again(app, kind, start, service):
    items = [f"item {i}" for i in range(100)]
    broken = {"item 3", "item 40", "item 99"}

    @app.workflow(kind)
    async def batch(run, _):
        return await run.map("items", items, lambda item: service.step(run, item), limit=8)

    service.down = broken
    job = start(batch)
    failure(app, job)
    service.down = set()
    assert continued(app, job) == items
    assert service.runs == {item: 2 if item in broken else 1 for item in items}
    assert not service.with_new_keys
