"""The Python worker and client of the workload `workflows`. Both print one report a line.

The workflows are those of the SDK's simulation. jepsen/history/workflows.go describes the reports.
"""

import asyncio
import json
import os
import random
import sys
import threading
import time
from typing import Any

from sqlalchemy import Connection, NullPool, create_engine, event, text
from workflow_simulation.programs import generate, interpret  # type: ignore[import-not-found]
from workflow_simulation.world import CHILD_KIND, SIGNAL  # type: ignore[import-not-found]

from holdfast_sdk import Backoff, ClusterError, Holdfast, RetryableError, Run, Worker, codes
from holdfast_sdk.sqlalchemy import Database

BACKOFF = Backoff(first=0.05, longest=0.2)
KEEP_IN_MEMORY = os.environ.get("KEEP_IN_MEMORY") == "true"
FAILURE_RATES = {"step": 0, "risky": 0.5}
REPORT_TYPES = {"called": "called", "got": "received", "failed": "failed", "gave up": "gave_up"}
INSERT = text("INSERT INTO effects VALUES (:job, :path, :value)")

app = Holdfast(call_timeout=600)
engine = create_engine(os.environ["DATABASE_URL"], poolclass=NullPool)
database = Database(app, engine)
printing = threading.Lock()


def report(type: str, **fields: object) -> None:
    """Writes a report before it returns, so that a kill cannot lose it."""
    with printing:
        print(json.dumps({"type": type, **fields}), flush=True)


def new_value() -> int:
    return random.getrandbits(52)


def fail_sometimes(kind: str) -> None:
    if random.random() < FAILURE_RATES.get(kind, 0.15):
        raise RetryableError("planned")


@event.listens_for(engine, "commit")
def delay_commit(_: Connection) -> None:
    """Gives faults and competing inputs time to arrive during a commit."""
    time.sleep(0.03)


class World:
    """That of one run of the workflow's function."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.start_token = run.fencing_token
        self.unreported: list[Any] = []

    def report(self, type: str, **fields: object) -> None:
        tokens = {"token": self.run.fencing_token, "start_token": self.start_token}
        report(type, job=self.run.job_id, **tokens, **fields)

    def observe(self, event: Any) -> None:
        # A rehearsal and the unwinding of an attempt look like a replay, but nothing follows them.
        self.unreported.append(event)
        if not self.run.replaying:
            self.report_events()

    def report_events(self) -> None:
        for each in self.unreported:
            value = str(each.value).replace(" ", "")  # a space would mark a large value
            fields = {"kind": each.kind, "call": each.path, "value": value}
            self.report(REPORT_TYPES[each.what], now_ms=round(each.at * 1000), **fields)
        self.unreported.clear()

    def begin_step(self, kind: str, path: str) -> int:
        value = new_value()
        key = self.run.idempotency_key
        self.report("executed", kind=kind, call=path, value=str(value), key=key)
        return value

    def end_step(self, kind: str, path: str, value: int) -> int:
        fail_sometimes(kind)
        self.report("returned", call=path, value=str(value))
        return value

    async def act(self, kind: str, path: str, argument: object) -> int:
        self.report_events()
        value = self.begin_step(kind, path)
        await asyncio.sleep(random.choice([0, 0.02, 0.1, 0.3]))
        return self.end_step(kind, path, value)

    def sql_step(self, run: Run, name: str, path: str, argument: object, **options: Any) -> Any:
        return database.step(run, name, self.insert, path, argument, **options)

    def insert(self, transaction: Connection, path: str, argument: object) -> int:
        value = self.begin_step("sql", path)
        transaction.execute(INSERT, {"job": self.run.job_id, "path": path, "value": str(value)})
        time.sleep(random.choice([0, 0.03]))
        return self.end_step("sql", path, value)


async def prelude(run: Run) -> None:
    """Lets a program run in a workflow that was resumed from memory.

    That takes a journal of 4 KiB and several suspensions, which few programs have by themselves.
    """
    await run.step("padding", lambda: "x" * 4096, returns=str)
    for number in range(3):
        await run.sleep(f"prelude {number}", 0.4)


@app.workflow("generated-python", attempts=0, backoff=BACKOFF, keep_in_memory=KEEP_IN_MEMORY)
async def generated(run: Run, seed: int) -> Any:
    world = World(run)
    world.report("began")
    if seed % 2 == 0:
        await prelude(run)
    return await interpret(generate(seed), run, world)


@app.workflow(CHILD_KIND)
async def child(run: Run, argument: list[int]) -> int:
    async def work() -> int:
        fail_sometimes("child")
        return new_value()

    return await run.step("work", work, attempts=1)


async def continue_job(job: str, seed: int) -> bool:
    """Returns False if the cluster needs an operator to accept a risk."""
    # After a cut, results may arrive in another order, which changes arguments that are shared.
    for start in [None] if generate(seed).shares else [None, "work.end"]:
        try:
            await app.continue_job(job, from_step=start)
            return True
        except ClusterError as error:
            if "--from" not in error.message and "--include-once" not in error.message:
                raise
    return False


async def accompany(id: str) -> str:
    """Sends signals, answers and perhaps a cancellation to a job, and returns its final state."""
    cancels = random.random() < 0.25
    while (job := await app.get(id, input=False)).state == "running":
        if job.error_code in (codes.REPLAY_DIVERGED, codes.NOT_DETERMINISTIC):
            break  # it would be retried for ever
        await asyncio.sleep(random.uniform(0, 0.5))
        try:
            if cancels and job.attempts and random.random() < 0.5:
                await app.cancel(job)
            elif job.questions and random.random() < 0.7:
                await app.answer(job, new_value(), number=random.choice(job.questions).number)
            elif random.random() < 0.5:
                await app.signal(job, SIGNAL, new_value())
        except ClusterError as error:
            # The job or the question has just ended.
            if error.code not in ("Terminal", "ReplayConflict"):
                raise
    if job.error_code in (codes.INVALID_STEP, codes.OUTPUT_REFUSED, codes.INTERRUPTED):
        raise RuntimeError(f"no program should end with {job.error_code}: {job.error_message}")
    return job.state


async def run_generation(job: str, seed: int, continues: int) -> None:
    try:
        if continues == 0:
            await app.submit(generated, seed, id=job)
        elif not await continue_job(job, seed):
            report("result", job=job)
            return
        report("result", job=job, value=await accompany(job))
    except Exception as error:
        report("result", job=job, error=repr(error))


async def serve_requests() -> None:
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.append(asyncio.create_task(run_generation(**json.loads(line))))


if __name__ == "__main__":
    report("ready")
    if sys.argv[1] == "worker":
        lease_ttl = int(os.environ["LEASE_TTL_MS"]) / 1000
        Worker(app, concurrency=10, lease_ttl=lease_ttl, drain_timeout=0.2).run()
    else:
        asyncio.run(serve_requests())
