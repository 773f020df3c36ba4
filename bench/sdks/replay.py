"""Compares the worker's CPU time for replaying sequential steps, in a plain job and a workflow.

Its arguments are numbers of steps. It starts a node from HOLDFAST_BIN.
"""

import queue
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

from holdfast_sdk import Holdfast, Operation, Run
from holdfast_sdk.testing import Cluster

ROUNDS = 9
SORTS = ("job", "workflow")

attempts: queue.Queue[float] = queue.Queue()


@contextmanager
def measure(operation: Operation) -> Iterator[None]:
    """Covers a whole attempt, from reading the journal to the suspension."""
    began = time.process_time()
    yield
    if operation.type == "run":
        attempts.put(time.process_time() - began)


async def double(number: int) -> int:
    return 2 * number


async def handler(run: Run, steps: int) -> None:
    for number in range(steps):
        await run.step(f"step {number}", double, number)
    for number in range(ROUNDS + 1):
        with run.scope(f"round {number}"):
            await run.wait_for("replay", bool)


def compare(app: Holdfast, steps: int) -> None:
    jobs = {sort: app.sync.submit(sort, steps) for sort in SORTS}
    for _ in jobs:
        attempts.get()
    times: dict[str, list[float]] = {sort: [] for sort in SORTS}
    for _ in range(ROUNDS):
        for sort, job in jobs.items():
            app.sync.signal(job, "replay", True)
            times[sort].append(attempts.get())
    for sort in SORTS:
        print(f"{steps} steps, {sort}: {statistics.median(times[sort]) * 1000:.0f} ms")


def main() -> None:
    with Cluster() as cluster:
        app = Holdfast(cluster.urls, middleware=[measure])
        app.job("job", version=1)(handler)
        app.workflow("workflow")(handler)
        with cluster.worker(app):
            for steps in sys.argv[1:] or ["1000", "10000"]:
                compare(app, int(steps))


if __name__ == "__main__":
    main()
