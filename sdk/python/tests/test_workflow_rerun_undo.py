"""Finishing a failed undo with a rerun, on a real node. Spec 17.5."""

import asyncio
import collections
import contextlib

import pytest
from support import eventually, failure, forever

from holdfast_sdk import ClusterError, Holdfast, PermanentError, StepError
from holdfast_sdk.testing import Cluster

DAY = 86_400
CAUSES = ("failure", "cancellation", "timeout")
ENDS = {"failure": "ship_down", "cancellation": "cancelled", "timeout": "workflow_timeout"}


class Saga:
    """Has one job that pays, cannot ship, and cleans up during an outage."""

    def __init__(self, cluster: Cluster, kind: str) -> None:
        self.app = Holdfast(cluster.urls)
        self.down = True
        self._cluster = cluster
        self._kind = kind
        self._effects: list[str] = []
        self._keys: dict[str, set[str]] = collections.defaultdict(set)

    async def step(self, run, name: str, *, fails: bool = False, hangs: bool = False) -> None:
        async def act() -> None:
            self._effects.append(name)
            self._keys[name].add(run.idempotency_key)
            if self.down and fails:
                raise PermanentError(f"{name}_down")
            if self.down and hangs:
                await forever()

        await run.step(name, act)

    async def undo(self, run, name: str = "undo") -> None:
        await self.step(run, name, fails=True)

    async def refund_after(self, run, undo) -> None:
        with contextlib.suppress(StepError, TimeoutError):
            await undo
        await self.step(run, "refund")

    async def _ship(self, run, cause: str) -> None:
        if cause == "timeout":
            async with asyncio.timeout(0.01 if self.down else DAY):
                await self.step(run, "ship", hangs=True)
        else:
            await self.step(run, "ship", fails=cause == "failure", hangs=True)

    def fail(self, cause: str, clean_up) -> str:
        """Runs the job to its first end, and returns its code."""

        @self.app.workflow(self._kind)
        async def workflow(run, _) -> None:
            await self.step(run, "pay")
            try:
                await self._ship(run, cause)
            except StepError, TimeoutError, asyncio.CancelledError:
                with run.cleanup():
                    await clean_up(run)
                raise

        self.job = self.app.sync.submit(workflow, None)
        with self._cluster.worker(self.app):
            if cause == "cancellation":
                eventually(lambda: "ship" in self._effects)
                self.app.sync.cancel(self.job)
            return failure(self.app, self.job).code

    def rerun(self, *names: str, down: bool = False) -> tuple[str, list[str]]:
        """Returns the code of the job's next end, and the steps that have run for it."""
        self.down = down
        self._effects.clear()
        self.app.sync.continue_job(self.job, rerun=names)
        with self._cluster.worker(self.app):
            code = failure(self.app, self.job).code
        assert [name for name, keys in self._keys.items() if len(keys) > 1] == []
        return code, sorted(self._effects)


@pytest.fixture
def saga(cluster: Cluster, kind: str) -> Saga:
    return Saga(cluster, kind)


@pytest.mark.parametrize("cause", CAUSES)
def test_a_caught_undo_runs_alone(saga: Saga, cause: str) -> None:
    assert saga.fail(cause, lambda run: saga.refund_after(run, saga.undo(run))) == ENDS[cause]
    with pytest.raises(ClusterError, match=r"first finish it: .* --rerun undo`"):
        saga.app.sync.continue_job(saga.job)
    assert saga.rerun("undo") == (ENDS[cause], ["undo"])


@pytest.mark.parametrize("cause", CAUSES)
def test_an_undo_whose_error_has_escaped_lets_the_cleanup_finish(saga: Saga, cause: str) -> None:
    async def clean_up(run) -> None:
        await saga.step(run, "refund")
        await saga.undo(run)
        await saga.step(run, "apologize")

    saga.fail(cause, clean_up)
    assert saga.rerun("undo") == (ENDS[cause], ["apologize", "undo"])


@pytest.mark.parametrize("cause", CAUSES)
def test_an_undo_that_is_a_child_resumes(saga: Saga, kind: str, cause: str) -> None:
    @saga.app.workflow(kind + "-child")
    async def child(run, _) -> None:
        await saga.step(run, "look up")
        await saga.undo(run)

    saga.fail(cause, lambda run: saga.refund_after(run, run.spawn("hotel", child, None)))
    assert saga.rerun("hotel") == (ENDS[cause], ["undo"])


@pytest.mark.parametrize("cause", CAUSES)
def test_an_undo_that_has_timed_out_runs_alone(saga: Saga, cause: str) -> None:
    async def undo(run) -> None:
        async with asyncio.timeout(0.01 if saga.down else DAY):
            await saga.step(run, "undo", hangs=True)

    saga.fail(cause, lambda run: saga.refund_after(run, undo(run)))
    assert saga.rerun("undo") == (ENDS[cause], ["undo"])


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize("rounds", ["a b", "b a", "ab"])
def test_parallel_undos_are_finished_in_any_order(saga: Saga, cause: str, rounds: str) -> None:
    async def clean_up(run) -> None:
        undos = saga.undo(run, "undo a"), saga.step(run, "refund"), saga.undo(run, "undo b")
        await asyncio.gather(*undos, return_exceptions=True)

    saga.fail(cause, clean_up)
    for letters in rounds.split():
        names = [f"undo {letter}" for letter in letters]
        assert saga.rerun(*names) == (ENDS[cause], names)


@pytest.mark.parametrize("cause", CAUSES)
def test_an_undo_that_fails_again_can_still_be_finished(saga: Saga, cause: str) -> None:
    saga.fail(cause, lambda run: saga.refund_after(run, saga.undo(run)))
    assert saga.rerun("undo", down=True) == (ENDS[cause], ["undo"])
    assert saga.rerun("undo") == (ENDS[cause], ["undo"])


@pytest.mark.parametrize("call", ["step", "child", "question"])
def test_corrected_code_cannot_turn_the_repair_into_forward_work(
    cluster: Cluster, saga: Saga, kind: str, call: str
) -> None:
    @saga.app.workflow(kind)
    async def workflow(run, _) -> None:
        await saga.step(run, "pay")
        try:
            if saga.down:
                raise PermanentError("bug")
            if call == "step":
                await saga.step(run, "ship")
            elif call == "child":
                await run.spawn("ship", f"{kind}-unserved", None)
            else:
                await run.ask("ship", bool, timeout=DAY)
        except PermanentError:
            with run.cleanup():
                await saga.refund_after(run, saga.undo(run))
            raise

    saga.job = saga.app.sync.submit(workflow, None)
    with cluster.worker(saga.app):
        assert failure(saga.app, saga.job).code == "bug"
    assert saga.rerun("undo") == ("invalid_step", [])
    assert "stopped before 'ship'" in saga.app.sync.get(saga.job).error_message
