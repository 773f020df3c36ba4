"""The Python caller of the failover scenarios: see sdk/scenarios/README.md."""

import asyncio
import os
import sys

import scenario_hosts

from holdfast_sdk import Holdfast, Run, Worker


def report() -> None:
    print("ok", flush=True)


async def submit(kind: str) -> None:
    app = Holdfast()
    while True:
        await app.submit(kind, None)
        report()
        await asyncio.sleep(0.05)


async def await_result(job_id: str) -> None:
    app = Holdfast()
    await app.get(job_id)
    report()
    await app.result(job_id)
    report()


async def idle(count: str) -> None:
    async def handler(run: Run, input: None) -> None:
        pass

    workers = []
    for i in range(int(count)):
        app = Holdfast()
        app.job("idle")(handler)
        workers.append(asyncio.create_task(Worker(app, id=f"idle-{i}").serve()))
        await asyncio.sleep(0.01)
    report()
    await asyncio.gather(*workers)


if __name__ == "__main__":
    scenario_hosts.install()
    call = {"submit": submit, "await": await_result, "idle": idle}[os.environ["SCENARIO_CALL"]]
    asyncio.run(call(sys.argv[1]))
