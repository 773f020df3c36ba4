"""A branch on `run.now()` adds a step to the jobs that are already running."""

from datetime import timedelta

import pytest
from support import await_suspension, cli, eventually, failure

from holdfast_sdk import Holdfast, PermanentError
from holdfast_sdk.testing import Cluster, replay

DAY = timedelta(days=1)


@pytest.fixture(scope="module")
def skipping():
    with Cluster(time_skipping=True) as cluster:
        yield cluster


class Order:
    """A job that the old code has started. It ships two parcels, each when it is paid."""

    def __init__(self, cluster, kind):
        self.cluster = cluster
        self.kind = kind
        self.effects = []
        self.down = False
        self.old = self.deploy(None)
        self.new = self.deploy(cluster.now() + DAY)
        self.job = self.old.sync.submit(kind, None)
        self.run(self.old)

    def deploy(self, cutover):
        app = Holdfast(self.cluster.urls)

        @app.workflow(self.kind)
        async def order(run, _):
            for parcel in (1, 2):
                with run.scope(f"parcel {parcel}"):
                    await run.wait_for("paid", bool)
                    if cutover and run.now() >= cutover:
                        await run.step("check", self._act, f"check {parcel}")
                    await run.step("ship", self._act, f"ship {parcel}")

        return app

    def _act(self, effect):
        if self.down:
            raise PermanentError("down")
        self.effects.append(effect)

    def pay(self):
        self.old.sync.signal(self.job, "paid", True)

    def pass_cutover(self):
        self.cluster.advance(2 * DAY, wait=False)

    def command(self, verb, *flags):
        return cli("job", verb, self.job.id, "--addrs", self.cluster.addrs[0], *flags)

    def run(self, app):
        with self.cluster.worker(app):
            await_suspension(app, self.job)

    def diverge(self, app):
        with self.cluster.worker(app):
            eventually(lambda: app.sync.get(self.job).error_code == "replay_diverged")

    def finish(self):
        with self.cluster.worker(self.new):
            self.new.sync.result(self.job, timeout=20)
        return ", ".join(self.effects)


@pytest.fixture
def order(skipping, kind):
    """Its first parcel is paid, which no worker has seen yet."""
    order = Order(skipping, kind)
    order.pay()
    return order


def test_a_signal_counts_from_when_the_workflow_gets_it(order):
    order.pass_cutover()
    order.pay()
    assert order.finish() == "check 1, ship 1, check 2, ship 2"


@pytest.mark.parametrize("code", ["old", "new"])
def test_what_preceded_the_cutover_keeps_the_old_path(order, code):
    order.run(getattr(order, code))
    order.pass_cutover()
    order.pay()
    assert order.finish() == "ship 1, check 2, ship 2"


@pytest.mark.parametrize("rerun", [None, ["*/ship"]])
def test_a_repair_keeps_the_old_path(order, rerun):
    order.down = True
    with order.cluster.worker(order.old):
        failure(order.old, order.job)
    order.down = False
    order.pass_cutover()
    order.old.sync.continue_job(order.job, rerun=rerun)
    order.pay()
    assert order.finish() == "ship 1, check 2, ship 2"


def test_the_deploy_check_rejects_a_cutover_in_the_past(order):
    order.run(order.old)
    history = order.command("history", "--output=json")
    replay(order.new, history)
    with pytest.raises(AssertionError, match="found step 'parcel 1/check'"):
        replay(order.deploy(order.cluster.now() - DAY), history)


def test_a_rollback_stops_the_job_until_the_new_code_is_back(order):
    order.pass_cutover()
    order.run(order.new)
    order.pay()
    order.diverge(order.old)
    order.command("release")
    assert order.finish() == "check 1, ship 1, check 2, ship 2"


def test_an_old_worker_after_the_cutover_skips_the_step(order):
    order.pass_cutover()
    order.run(order.old)
    order.pay()
    order.diverge(order.new)
    order.command("release", "--lenient")
    assert order.finish() == "ship 1, check 1, check 2, ship 2"
