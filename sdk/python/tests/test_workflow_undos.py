"""An undo waits for the function of a step that was given up. Spec 17.6."""

import asyncio
import contextlib

import pytest
from workflow_simulation.clock import DAY
from workflow_simulation.trial import play

from holdfast_sdk import StepError
from holdfast_sdk._agents.chat_turn import Draft, Turn

SLOW, STUCK = 20, 100


async def nothing(*_):
    pass


async def step(run):
    await run.step("undo", nothing)


async def child(run):
    with contextlib.suppress(StepError):
        await run.spawn("undo", "refund", None)


async def unawaited_child(run):
    run.spawn("undo", "refund", None, compensating=True)


async def question(run):
    await run.ask("undo", int, nothing, timeout=60)


async def step_after_sleep(run):
    await asyncio.sleep(12)
    await step(run)


async def step_with_timeout(run):
    await asyncio.wait_for(step(run), 30)


async def step_in_race(run):
    tasks = [asyncio.create_task(step(run)), asyncio.create_task(run.sleep("limit", 30))]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def save_chat(run):
    await Draft(Turn(nothing), bool).save()


def in_block(undo):
    async def clean_up(run):
        with run.cleanup():
            await undo(run)

    return clean_up


def seconds_until(undo, charge_seconds, *, canceled, **limits):
    """Returns when the journal gets the call "undo", or the job ends without one."""
    seconds = 0

    async def scenario(trial):
        nonlocal seconds

        async def charge():
            if canceled:
                trial.cancel()
            try:
                await asyncio.sleep(DAY)
            finally:
                await asyncio.sleep(charge_seconds)

        async def workflow(run, _):
            try:
                await asyncio.wait_for(run.step("charge", charge), None if canceled else 0.1)
            finally:
                await undo(run)

        node, claim = trial.node, trial.node.claim
        node.claim = lambda: claim() | limits
        trial.workflow = workflow
        job = asyncio.create_task(trial.run_job())
        await asyncio.sleep(0.9)
        while node.state == "running" and all(each.path != "undo" for each in node.journal.entries):
            await asyncio.sleep(1)
            seconds += 1
        await job

    play(scenario, 0, {})
    return seconds


@pytest.mark.parametrize("undo", [step, child, unawaited_child, question, step_after_sleep])
def test_an_undo_waits_for_the_function(undo):
    assert seconds_until(undo, SLOW, canceled=True) == SLOW
    assert seconds_until(in_block(undo), SLOW, canceled=False) == SLOW


@pytest.mark.parametrize(
    ("undo", "limits", "seconds"),
    [
        (step, {}, 60),
        (step, {"cleanup_ms": 30_000}, 15),
        (step, {"timeout_ms": 30_000}, 15),
        (step, {"time_left_ms": 30_000}, 15),
        (step_with_timeout, {}, 15),
        (step_in_race, {}, 15),
        (child, {"cleanup_ms": 14_000}, 10),
        (child, {"cleanup_ms": 4000}, 2),
    ],
)
def test_the_wait_leaves_time_for_the_undo(undo, limits, seconds):
    assert seconds_until(undo, STUCK, canceled=True, **limits) == seconds


def test_a_sleep_outside_the_block_is_no_deadline():
    async def both(run):
        await asyncio.gather(in_block(step)(run), asyncio.sleep(30))

    assert seconds_until(both, SLOW, canceled=True) == SLOW


def test_a_child_that_waits_leaves_time_for_other_branches():
    async def both(run):
        await asyncio.gather(in_block(child)(run), asyncio.wait_for(run.step("other", nothing), 30))

    assert seconds_until(both, STUCK, canceled=False) == 15


def test_other_work_waits_only_until_the_function_hangs(monkeypatch):
    async def call_at_once(function, reuse):
        return function()

    # The simulation has no threads.
    monkeypatch.setattr("holdfast_sdk._workflow.execution.in_thread", call_at_once)
    assert seconds_until(nothing, STUCK, canceled=True) == 10
    assert seconds_until(step, STUCK, canceled=False) == 10
    assert seconds_until(child, STUCK, canceled=False) == 0
    assert seconds_until(save_chat, STUCK, canceled=True) == 10
