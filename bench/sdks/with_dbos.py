"""Runs the benchmark's loads on DBOS for Python.

Its arguments are the URL of PostgreSQL, the size of the pool, and the queue's polling interval in
seconds, where 0 selects one by the number of handlers.

Async workflows and `start_workflow` were no faster than direct calls of sync workflows.
"""

import itertools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS, WorkflowHandle
from protocol import Report, Request, now_ms, serve, until, versions

URL, POOL_SIZE, POLLING_SECONDS = sys.argv[1], int(sys.argv[2]), float(sys.argv[3])
QUEUE = "backlog"

report = Report()
all_ran = threading.Event()


@DBOS.step()
def add(number: int, step: int, total: int) -> int:
    report.executions.append((number, step))
    return total + step


@DBOS.workflow()
def function(number: int, steps: int, jobs: int) -> int:
    report.executions.append((number, 0))
    total = number
    for step in range(1, steps + 1):
        total = add(number, step, total)
    report.returned_ms.append(now_ms())
    if len(report.returned_ms) == jobs:
        all_ran.set()
    return total


def polling_seconds(handlers: int) -> float:
    """Few handlers idle between polls, while with many the polls compete with them for the GIL."""
    return POLLING_SECONDS or (0.001 if handlers < 100 else 0.005)


def drain(request: Request) -> None:
    # Nothing is dequeued until the queue is registered.
    handles: list[WorkflowHandle[int]] = [
        DBOS.enqueue_workflow(QUEUE, function, number, request.steps, request.jobs)
        for number in range(1, request.jobs + 1)
    ]
    all_ran.clear()
    DBOS.register_queue(
        QUEUE,
        worker_concurrency=request.handlers,
        polling_interval_sec=polling_seconds(request.handlers),
    )
    all_ran.wait()
    for number, handle in enumerate(handles, 1):
        report.results.append((number, handle.get_result(polling_interval_sec=0.01)))
    # Its polling would take processor time from the other measurements.
    DBOS.delete_queue(QUEUE)


def call_repeatedly(request: Request) -> None:
    numbers = itertools.count(1)

    def call(number: int) -> float:
        begin = now_ms()
        report.results.append((number, function(number, request.steps, 0)))
        return now_ms() - begin

    def caller(_: int) -> None:
        for _turn in until(request.seconds - (now_ms() - begin) / 1000):
            report.latencies_ms.append(call(next(numbers)))

    call(next(numbers))  # not timed, as in the other systems
    begin = now_ms()
    with ThreadPoolExecutor(request.callers) as threads:
        list(threads.map(caller, range(request.callers)))
    report.took_ms = now_ms() - begin


def measure(request: Request) -> Report:
    global report
    report = Report()
    (drain if request.jobs else call_repeatedly)(request)
    return report


if __name__ == "__main__":
    DBOS(
        config={
            "name": "bench",
            "system_database_url": URL,
            "sys_db_pool_size": POOL_SIZE,
            "db_engine_kwargs": {"pool_pre_ping": False},
            "log_level": "WARNING",
        }
    )
    DBOS.launch()
    try:
        serve(
            f"{versions('dbos', 'SQLAlchemy', 'psycopg')}; sync workflows and steps, a pool of "
            f"{POOL_SIZE} connections without `pool_pre_ping`; the backlog is a queue with "
            f"`worker_concurrency` and a `polling_interval_sec` of {polling_seconds(1)} below 100 "
            f"handlers and {polling_seconds(100)} from there on; each caller is a "
            "thread that calls the workflow directly, without a queue",
            measure,
        )
    finally:
        DBOS.destroy()
