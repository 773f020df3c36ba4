"""The Python caller of the failover and lock scenarios: see sdk/scenarios/README.md."""

import asyncio
import os
import sys
import urllib.request

import scenario_hosts

from holdfast_sdk import Holdfast, LockLostError, Run, Worker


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


async def keep_counting(url: str) -> None:
    app = Holdfast()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    # This blocks, so that no cancellation keeps a late write from reaching the store.
    def post(path: str) -> bytes:
        with opener.open(f"{url}/{path}", data=b"") as response:
            return bytes(response.read())

    while True:
        try:
            async with app.lock("locks/counter", ttl=5) as lock:
                value = int(post(f"read/{lock.fencing_token}"))
                post(f"write/{lock.fencing_token}/{value + 1}")
        except LockLostError:
            report()


async def hold(name: str) -> None:
    async with Holdfast().lock(name, ttl=4):
        report()
        await asyncio.to_thread(sys.stdin.read)


async def nest(name: str) -> None:
    app = Holdfast()
    async with app.lock(name), app.lock(name):
        pass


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
    calls = {
        "submit": submit,
        "await": await_result,
        "count": keep_counting,
        "hold": hold,
        "nest": nest,
        "idle": idle,
    }
    call = calls[os.environ["SCENARIO_CALL"]]
    asyncio.run(call(sys.argv[1]))
