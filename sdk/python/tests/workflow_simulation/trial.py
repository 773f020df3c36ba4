"""Plays a scenario on a simulated cluster, once for each fault that can strike it.

A scenario is an async function that gets a Trial, gives it a workflow, and acts as its clients.
"""

import asyncio
import contextlib
import logging
import random
import traceback

from .clock import DAY, JumpingLoop, StuckError
from .database import Database
from .node import Node
from .oracle import Oracle
from .worker import SimulatedHost

FAULTS = ("crash", "pause", "delay", "shutdown", "drain", "cancel")
_MAX_ATTEMPTS = 500


class ViolationError(AssertionError):
    """The engine has broken a promise."""


class Trial:
    def __init__(self, seed, faults, report):
        """`faults` has the fault for each point that is struck, by the number of the point."""
        self.rng = random.Random(seed)
        self.node = Node(self.rng)
        self.database = Database(self.rng)
        self.oracle = Oracle(self.node, self.database, report)
        self.workflow = None
        """An async function of a run and a world."""
        self.behave = None
        """The async function that steps run, with the arguments of `World.act`."""
        self.points = 0
        self.host = None
        self.caches = None
        """If it is set, the workers keep the workflow in memory."""
        self._faults = faults
        self._report = report
        self._attempts = []

    def fault_at(self, point):
        fault = self._faults.get(self.points)
        self.points += 1
        if fault:
            self.oracle.counts[f"crash {point}" if fault == "crash" else fault] += 1
        return fault

    @property
    def has_had_its_only_fault(self):
        return len(self._faults) == 1 and self.points > max(self._faults)

    async def resist(self):
        """A canceled function may be slow, or even hang. Returns whether it still succeeds."""
        await asyncio.sleep(self.rng.choices([0, 0.02, 0.4, 12], [10, 10, 5, 1])[0])
        return self.rng.random() < 0.2

    def cancel(self):
        self.node.cancel()
        self.host.loop.call_later(self.rng.uniform(0, 0.1), self.host.heartbeat)

    async def run_job(self):
        """Runs the job to its end, and returns its state."""
        while self.node.state == "running":
            self.oracle.expect(len(self._attempts) < _MAX_ATTEMPTS, "the job does not end")
            self.host = SimulatedHost(self, self.node.claim())
            self._attempts.append(asyncio.create_task(self._run_attempt(self.host)))
            await self.node.claimable.wait()
        self.oracle.job_ends()
        # A worker that has lost its lease may still be at work.
        await asyncio.sleep(7 * DAY)
        self.oracle.check_database()
        self.oracle.expect(all(task.done() for task in self._attempts), "an attempt does not end")
        return self.node.state

    async def _run_attempt(self, host):
        try:
            await host.run()
        except Exception:
            self._report(f"an attempt has raised an error: {traceback.format_exc()}")

    def continue_job(self, start=None, include_once=False):
        """It is a week since the job has ended. Raises RejectedError."""
        kept = self.oracle.must_keep(start)
        reopened = self.node.continue_job(start, include_once)
        self.oracle.job_continues(start, include_once, reopened, kept)


def play(scenario, seed, faults):
    """Returns the trial, or raises ViolationError."""
    problems = []
    trial = None

    def report(problem):
        problems.append(problem)
        loop.call_soon(task.cancel)

    async def main():
        nonlocal trial
        trial = Trial(seed, faults, report)
        await scenario(trial)

    with _quiet_loop() as loop:
        loop.set_exception_handler(lambda _, context: problems.append(str(context)))
        task = loop.create_task(main())
        try:
            loop.run_until_complete(task)
        except (StuckError, asyncio.CancelledError) as error:
            problems.append(f"the job does not end: {error}")
        if problems:
            journal = "\n".join(map(str, trial.node.journal.messages()))
            _cancel_tasks(loop)
            where = f"seed {seed}, faults {faults}, life {trial.node.life}"
            raise ViolationError(f"{problems[0]} ({where})\n{journal}")
    trial.oracle.counts["trials"] += 1
    return trial


@contextlib.contextmanager
def _quiet_loop():
    logging.disable()
    try:
        with contextlib.closing(JumpingLoop()) as loop:
            yield loop
    finally:
        logging.disable(logging.NOTSET)


def _cancel_tasks(loop):
    while tasks := asyncio.all_tasks(loop):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.sleep(0))


def play_with_faults(scenario, seed, faults=FAULTS, stride=1, mixes=3):
    """Crashes it at every `stride`th point, or none for 0. Then mixes faults. Returns counts."""
    plain = play(scenario, seed, {})
    rng = random.Random(seed)
    crashes = range(seed % stride, plain.points, stride) if stride else ()
    plans = [{point: "crash"} for point in crashes]
    for _ in range(mixes):
        points = sorted(rng.choices(range(plain.points + 4), k=rng.choice([2, 4, 8])))
        plans.append({point: rng.choice(faults) for point in points})
    counts = plain.oracle.counts
    for plan in plans:
        counts.update(play(scenario, seed, plan).oracle.counts)
    return counts
