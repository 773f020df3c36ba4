"""Runs the benchmark's loads on the Python SDK. Its argument is the nodes' HTTP addresses."""

import asyncio
import contextlib
import itertools
import sys
from collections.abc import AsyncIterator

from protocol import Report, Request, now_ms, serve, until, versions

from holdfast_sdk import Holdfast, Run, Submission, Worker


async def measure(request: Request) -> Report:
    report, all_ran = Report(), asyncio.Event()
    app = Holdfast(sys.argv[1])

    async def add(number: int, step: int, total: int) -> int:
        report.executions.append((number, step))
        return total + step

    @app.job("python")
    async def function(run: Run, number: int) -> int:
        report.executions.append((number, 0))
        total = number
        for step in range(1, request.steps + 1):
            total = await run.step(f"step-{step}", add, number, step, total)
        report.returned_ms.append(now_ms())
        if len(report.returned_ms) == request.jobs:
            all_ran.set()
        return total

    @contextlib.asynccontextmanager
    async def working() -> AsyncIterator[None]:
        worker = Worker(app, concurrency=request.handlers, prefetch=request.prefetch)
        serving = asyncio.create_task(worker.serve())
        serving.add_done_callback(lambda _: all_ran.set())  # do not wait for a failed worker
        try:
            yield
        finally:
            worker.stop()
            await serving

    async def drain() -> None:
        jobs = await app.submit_many(
            Submission(function, number, id=f"{request.prefix}{number}")
            for number in range(1, request.jobs + 1)
        )
        async with working():
            await all_ran.wait()
        unread = enumerate(jobs, 1)

        async def read() -> None:
            for number, job in unread:
                report.results.append((number, await app.result(job)))

        await asyncio.gather(*(read() for _ in range(16)))

    async def call(number: int) -> float:
        begin = now_ms()
        job = await app.submit(function, number, id=f"{request.prefix}{number}")
        report.results.append((number, await app.result(job)))
        return now_ms() - begin

    async def caller() -> None:
        for _ in until(request.seconds):
            report.latencies_ms.append(await call(next(numbers)))

    if request.jobs:
        await drain()
        return report
    numbers = itertools.count(1)
    async with working():
        await call(next(numbers))  # not timed, because it waits for the worker to start
        begin = now_ms()
        await asyncio.gather(*(caller() for _ in range(request.callers)))
        report.took_ms = now_ms() - begin
    return report


if __name__ == "__main__":
    serve(
        f"{versions('holdfast-sdk', 'aiohttp', 'pydantic')}; async handlers, steps and callers",
        lambda request: asyncio.run(measure(request)),
    )
