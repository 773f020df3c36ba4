"""Repairs of workflows that have handled a failure, and the advice of their errors."""

import asyncio
import collections
import re
import shlex
from dataclasses import dataclass
from functools import partial

import pytest
from support import cli, eventually, failure, forever

from holdfast_sdk import Backoff, ClusterError, Holdfast, PermanentError, StepError
from holdfast_sdk.testing import Cluster

PEOPLE = range(5)
UNLUCKY = (1, 3)


class Shop:
    """Has one job, whose provider is down in its first run. No worker runs between the methods."""

    def __init__(self, cluster, app, kind):
        self.down = True
        self._cluster = cluster
        self._app = app
        self._kind = kind
        self._effects = []
        self._keys = collections.defaultdict(set)

    def step(self, run, name, *args, fails=False, hangs=False, **options):
        async def act(*args):
            self._keys[name].add(run.idempotency_key)
            if self.down and fails:
                raise PermanentError("down")
            if self.down and hangs:
                await forever()
            self._effects.append(name)

        return run.step(name, act, *args, **options)

    async def pay(self, run, person, *args, **options):
        fails = person in UNLUCKY
        return await succeeds(self.step(run, f"pay {person}", *args, fails=fails, **options))

    async def payroll(self, run, **options):
        return [await self.pay(run, person, **options) for person in PEOPLE]

    def start(self, function, signals=(), **options):
        """Runs a workflow until its first error, and then ends the outage."""

        @self._app.workflow(self._kind)
        async def workflow(run, _):
            await function(run)

        self.job = self._app.sync.submit(workflow, None, **options)
        for value in signals:
            self._app.sync.signal(self.job, "go", value)
        with self._cluster.worker(self._app):
            eventually(lambda: self._app.sync.get(self.job).error_code)
        self.down = False
        self._effects.clear()

    def rerun(self, *names, **how):
        self._app.sync.continue_job(self.job, rerun=names or None, **how)

    def force(self, *names, **how):
        """Reruns failures that other calls have followed."""
        self.rerun(*names, force=True, **how)

    def command(self, line):
        cli(*shlex.split(line), self.job.id, "--addrs", self._cluster.addrs[0])

    def raise_version(self, function):
        self._app = Holdfast(self._cluster.urls[0])

        @self._app.workflow(self._kind, version=2)
        async def workflow(run, _):
            await function(run)

        return self._app

    def stall(self, code="replay_diverged"):
        """Returns the message of the divergence."""
        with self._cluster.worker(self._app):
            eventually(lambda: self._app.sync.get(self.job).error_code == code)
        return self._app.sync.get(self.job).error_message

    def fail(self):
        with self._cluster.worker(self._app):
            failure(self._app, self.job)
        return self._effects

    def finish(self):
        """Returns the effects since the outage."""
        with self._cluster.worker(self._app):
            self._app.sync.result(self.job, timeout=20)
        return self._effects

    @property
    def with_new_keys(self):
        return {name for name, keys in self._keys.items() if len(keys) > 1}


@pytest.fixture(scope="module")
def without_outbox():
    """The shared cluster has the outboxes of other tests, which restrict a rerun."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def app(without_outbox):
    return Holdfast(without_outbox.urls)


@pytest.fixture
def shop(without_outbox, app, kind):
    return Shop(without_outbox, app, kind)


async def succeeds(call):
    try:
        await call
    except StepError:
        return False
    return True


def conclude(*successes):
    if not all(successes):
        raise PermanentError("partial")


def commands_in(message):
    return re.findall(r"`(job .+?)`", message)


@pytest.fixture
def loop(shop):
    async def payroll(run):
        conclude(*await shop.payroll(run))

    shop.start(payroll)
    return shop


def test_only_the_named_failures_run_again(loop):
    rejections = {
        (): "--rerun.*pay 1",
        ("pay *",): 'has called "pay 2"',
        ("pya 1",): "has no failure that matches",
        ("pay 4",): "has already acted on",
        ("pay *", "pay 0"): "has already acted on",
        ("*",): "matches every failure",
    }
    for names, problem in rejections.items():
        with pytest.raises(ClusterError, match=problem):
            loop.rerun(*names)
    loop.force("pay *")
    assert loop.finish() == ["pay 1", "pay 3"]
    assert not loop.with_new_keys


@pytest.mark.parametrize(("first", "second"), [("pay 1", "pay 3"), ("pay 3", "pay 1")])
def test_failures_can_be_repaired_one_by_one(loop, first, second):
    loop.force(first)
    assert loop.fail() == [first]
    loop.force(second)
    assert loop.finish() == [first, second]
    assert not loop.with_new_keys


@dataclass
class Report:
    complete: bool = True
    """When a repair makes this true, it must not pass for a new field."""


@pytest.fixture
def report(shop):
    async def payroll(run):
        paid = await shop.payroll(run)
        await shop.step(run, "report 1/1", Report(all(paid)))
        conclude(*paid)

    shop.start(payroll)
    return shop


def test_a_named_report_runs_again_with_its_old_key(report):
    report.force("pay *", "report 1/1")
    assert report.finish() == ["pay 1", "pay 3", "report 1/1"]
    assert not report.with_new_keys


def test_a_kept_report_stalls_with_advice_that_pays_nobody_twice(report):
    report.force("pay *")
    message = report.stall()
    assert re.search("if the step is safe to repeat.*items of its loop have moved", message)
    for command in commands_in(message)[:2]:
        report.command(command)
    assert report.finish() == ["pay 1", "pay 3", "report 1/1"]
    assert not report.with_new_keys


@pytest.mark.parametrize("how", [{"rerun": ["pay *"]}, {}])
def test_a_kept_report_can_get_a_new_key(app, shop, how):
    async def payroll(run):
        steps = [shop.step(run, f"pay {each}", fails=each in UNLUCKY) for each in PEOPLE]
        errors = list(filter(None, await asyncio.gather(*steps, return_exceptions=True)))
        await shop.step(run, "report", len(errors))
        if errors:
            raise errors[0]

    shop.start(payroll)
    app.sync.continue_job(shop.job, force=True, **how)
    shop.stall()
    shop.command("job cancel --force")
    shop.command("job continue --from report")
    assert sorted(shop.finish()) == ["pay 1", "pay 3", "report"]
    assert shop.with_new_keys == {"report"}


@pytest.mark.parametrize("joined", [True, False])
def test_a_kept_child_stalls_with_advice_that_spawns_it_again(app, kind, shop, joined):
    @app.workflow(kind + "-child")
    async def child(run, paid):
        if all(paid):
            await shop.step(run, "report")

    async def payroll(run):
        paid = await shop.payroll(run)
        report = run.spawn("report", child, paid, detached=not joined)
        if joined or all(paid):
            await report
        conclude(*paid)

    shop.start(payroll)
    shop.force("pay *")
    for command in commands_in(shop.stall())[:2]:
        shop.command(command)
    assert shop.finish() == ["pay 1", "pay 3", "report"]


def test_a_lenient_job_accepts_kept_steps_that_took_the_time(shop):
    async def payroll(run):
        conclude(*[await shop.pay(run, person, run.now()) for person in PEOPLE])

    shop.start(payroll)
    shop.force("pay *")
    assert "job release --lenient" in commands_in(shop.stall())
    shop.command("job release --lenient")
    assert shop.finish() == ["pay 1", "pay 3"]


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("call", ["step", "spawn"])
def test_a_map_whose_items_have_moved_stalls_until_their_order_is_restored(
    app, kind, shop, call, version
):
    order = PEOPLE
    mailed = []

    def send(person):
        mailed.append(person)

    child = app.job(kind + "-child")(lambda run, person: send(person))

    async def payroll(run):
        mail = partial(getattr(run, call), "mail", send if call == "step" else child)
        paid = await shop.payroll(run)
        limit = 1 if shop.down else 5  # so the oldest outcome is that of the item that stays
        await run.map("mails", [person for person in order if paid[person]], mail, limit=limit)
        conclude(*paid)

    shop.start(payroll)
    shop.force("pay *")
    if version == 2:
        shop.raise_version(payroll).job(kind + "-child")(lambda run, person: send(person))
    assert "restores their order" in shop.stall()
    order = [0, 2, 4, *UNLUCKY]
    shop.command("job release")
    assert shop.finish() == ["pay 1", "pay 3"]
    assert sorted(mailed) == list(PEOPLE)


def test_a_new_version_may_pass_old_arguments_to_another_call_of_a_map(shop):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=True))
        calls = [("mail", 2), ("text", 1), ("mail", 3)] if reserved else [("mail", 1)]
        await run.map("notices", calls, lambda call: shop.step(run, *call), limit=1)
        conclude(reserved)

    shop.start(order)
    shop.raise_version(order)
    shop.force("reserve")
    assert shop.finish() == ["reserve", "text", "mail"]


def test_a_question_with_another_payload_stalls_with_advice_that_asks_again(app, shop):
    async def payroll(run):
        async def approve(number):
            await app.answer(shop.job, True, number=number)

        paid = await shop.payroll(run)
        await run.ask("sign off", bool, timeout=600, payload=sum(paid), send=approve)
        conclude(*paid)

    shop.start(payroll)
    shop.force("pay *")
    cancel, resume = commands_in(shop.stall("step_changed"))
    shop.command(cancel)
    shop.command(resume)
    assert shop.finish() == ["pay 1", "pay 3"]


def test_a_rerun_of_the_first_step_keeps_the_start_time(shop):
    async def order(run):
        started = run.now()
        paid = await succeeds(shop.step(run, f"pay {started}", fails=True))
        await shop.step(run, f"ship {started}")
        conclude(paid)

    shop.start(order)
    shop.force("pay *")
    assert [name.split()[0] for name in shop.finish()] == ["pay"]
    assert not shop.with_new_keys


def test_an_overdue_deadline_of_a_child_has_to_start_over(app, kind, shop):
    @app.workflow(kind + "-child")
    async def child(run, _):
        await shop.step(run, "pay", fails=True)

    async def order(run):
        payment = run.spawn("payment", child, None)
        deadline = run.timer("deadline", 0.001 if shop.down else 600)
        # However slow the child is, the deadline must not win the first run.
        winner = await run.select(*([payment] if shop.down else [payment, deadline]))
        await (payment if winner is payment else shop.step(run, "invoice"))

    shop.start(order)
    with pytest.raises(ClusterError, match=r"add --rerun \W?deadline"):
        shop.rerun("payment")
    shop.rerun("payment", "deadline")
    assert shop.finish() == ["pay"]


def test_an_overdue_timer_inside_a_child_needs_its_own_rerun(app, kind, shop):
    children = []

    @app.workflow(kind + "-child")
    async def child(run, _):
        children.append(run.job_id)
        run.timer("deadline", 0.001)
        await run.sleep("pause", 0.01)
        await shop.step(run, "pay", fails=True)

    async def order(run):
        await run.spawn("payment", child, None)

    shop.start(order)
    with pytest.raises(ClusterError, match="that child by its ID with --rerun deadline"):
        shop.rerun("payment")
    app.sync.continue_job(children[0], rerun=["deadline"])
    shop.rerun("payment")
    assert shop.finish() == ["pay"]


def test_a_rerun_of_the_first_item_keeps_the_order_of_a_map(shop):
    async def batch(run):
        order = []

        async def pay(person):
            paid = await shop.pay(run, person)
            order.append(person)
            await shop.step(run, f"mail {len(order)}")
            return paid

        conclude(all(await run.map("people", [1, 2], pay, limit=1)))

    shop.start(batch)
    shop.force("people/*")
    assert shop.finish() == ["pay 1"]


def test_a_race_with_a_denied_step_keeps_its_winner(shop):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=True))
        denied = asyncio.create_task(succeeds(shop.step(run, "draft", estimate={"tokens": 2})))
        signal = asyncio.create_task(run.wait_for("go", int))
        done, _ = await asyncio.wait([denied, signal], return_when=asyncio.FIRST_COMPLETED)
        await shop.step(run, "apologize" if denied in done else "thank")
        conclude(reserved)

    shop.start(order, signals=[1], budget={"tokens": 1})
    shop.force("reserve")
    assert shop.finish() == ["reserve"]


@pytest.mark.parametrize("name", ["reserve", "ship"])
def test_a_failure_with_a_fallback_stays_on_either_side_of_the_cut(shop, name):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=name == "reserve"))
        if not await succeeds(shop.step(run, "card", fails=True)):
            await shop.step(run, "invoice")
        conclude(reserved, await succeeds(shop.step(run, "ship", fails=name == "ship")))

    shop.start(order)
    shop.force(name)
    assert shop.finish() == [name]


def test_a_kept_failure_with_other_arguments_is_not_advised_to_run_again(shop):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=True))
        if not await succeeds(shop.step(run, "card", reserved, fails=True)):
            await shop.step(run, "invoice")
        conclude(reserved)

    shop.start(order)
    shop.force("reserve")
    shop.command(commands_in(shop.stall())[0])
    assert shop.finish() == ["reserve"]


def test_a_call_that_was_given_up_is_reopened_only_with_force(shop):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=True))
        try:
            async with asyncio.timeout(0.01 if shop.down else 600):
                await shop.step(run, "card", hangs=True)
        except TimeoutError:
            await shop.step(run, "invoice")
        conclude(reserved)

    shop.start(order)
    with pytest.raises(ClusterError, match='"invoice"'):
        shop.rerun("reserve")
    shop.force("reserve", "card")
    assert shop.finish() == ["reserve", "card"]


def test_a_failure_that_an_undo_has_followed_needs_force(shop):
    async def order(run):
        await shop.step(run, "charge")
        if not await succeeds(shop.step(run, "ship", fails=True)):
            await shop.step(run, "refund")
            raise PermanentError("not_shipped")

    shop.start(order)
    with pytest.raises(ClusterError, match=r'"refund".*job restart.*--force'):
        shop.rerun("ship")
    shop.force("ship")
    assert shop.finish() == ["ship"]


def test_waits_keep_their_signals(shop):
    async def payroll(run):
        paid = []
        for number in PEOPLE:
            with run.scope(f"round {number}"):
                paid.append(await shop.pay(run, await run.wait_for("go", int)))
        conclude(*paid)

    shop.start(payroll, signals=reversed(PEOPLE))
    shop.force("round */pay *")
    assert shop.finish() == ["pay 3", "pay 1"]


def test_a_race_after_the_cut_keeps_its_winner(app, shop):
    async def order(run):
        reserved = await succeeds(shop.step(run, "reserve", fails=True))
        late = run.timer("late", 0.001)
        winner = await run.select(run.signal("go", int), late)
        await shop.step(run, "remind" if winner is late else "thank")
        conclude(reserved)

    shop.start(order)
    shop.force("reserve")
    app.sync.signal(shop.job, "go", 1)
    assert shop.finish() == ["reserve"]


def test_at_most_once_steps_need_include_once(shop):
    async def payroll(run):
        conclude(*await shop.payroll(run, once=True))

    shop.start(payroll)
    with pytest.raises(ClusterError, match="--include-once"):
        shop.force("pay *")
    shop.force("pay *", include_once=True)
    assert shop.finish() == ["pay 1", "pay 3"]


def test_a_named_sql_step_returns_its_stored_result(cluster, kind, db):
    shop = Shop(cluster, Holdfast(cluster.urls), kind)

    async def payroll(run):
        paid = await shop.payroll(run)
        booked = await db.step(run, "book", lambda tx: tx.book(sum(paid)))
        conclude(*paid, booked == 3)

    shop.start(payroll)
    with pytest.raises(ClusterError, match="--force"):
        shop.rerun("pay *", "book")
    shop.force("pay *", "book")
    shop.finish()
    assert db.booked() == [3]


def test_named_children_resume(app, kind, shop):
    @app.workflow(kind + "-child")
    async def child(run, person):
        await shop.step(run, f"prepare {person}")
        await shop.step(run, f"pay {person}", fails=person in UNLUCKY)

    async def payroll(run):
        conclude(*[await succeeds(run.spawn(f"child {each}", child, each)) for each in PEOPLE])

    shop.start(payroll)
    shop.force("child *")
    assert sorted(shop.finish()) == ["pay 1", "pay 3"]
    assert not shop.with_new_keys


@pytest.mark.parametrize("retrying", [False, True])
def test_a_failure_that_became_the_workflows_own_error(shop, retrying):
    async def order(run):
        await shop.step(run, "charge")
        if not await succeeds(shop.step(run, "ship", fails=True)):
            raise RuntimeError("cannot ship")

    shop.start(order, attempts=2 if retrying else 1, backoff=Backoff(3600))
    if retrying:
        shop.command("job cancel --force")
    else:
        shop.rerun()
        assert shop.fail() == []
    shop.force("ship")
    assert shop.finish() == ["ship"]
    assert not shop.with_new_keys


def test_a_bug_fix_keeps_an_earlier_fallback(shop):
    async def order(run):
        if not await succeeds(shop.step(run, "card", fails=True)):
            await shop.step(run, "invoice")
        if shop.down:
            raise KeyError("address")
        await shop.step(run, "ship")

    shop.start(order, attempts=1)
    shop.rerun()
    assert shop.finish() == ["ship"]


def test_a_job_that_has_undone_its_work_stalls_with_the_advice_to_restart(shop):
    async def train(run):
        await shop.step(run, "start")
        try:
            if shop.down:
                raise KeyError("dataset")
            await shop.step(run, "train")
        finally:
            with run.cleanup():
                await shop.step(run, "stop")

    shop.start(train, backoff=Backoff(3600))
    shop.command("job release")
    for command in commands_in(shop.stall())[-2:]:
        shop.command(command)
    assert shop.finish() == ["start", "train", "stop"]


def test_a_plain_job_is_rejected(app, kind, start):
    job = start(app.job(kind)(lambda run, _: run.step("pay", conclude, False)))
    failure(app, job)
    with pytest.raises(ClusterError, match="is not a workflow"):
        app.sync.continue_job(job, rerun=["pay"])


def test_rerun_needs_a_list_of_names(app):
    with pytest.raises(ValueError, match="must not be empty"):
        app.sync.continue_job("job", rerun=[])
    with pytest.raises(TypeError, match="list of names"):
        app.sync.continue_job("job", rerun="pay *")
