"""The handlers of plain_worker.go. They must keep their calls."""

import asyncio
import os

import aiohttp

from holdfast_sdk import Holdfast, PermanentError, Run, Worker

PEOPLE = ["ann", "bob", "eve"]


async def effect(run: Run, name: str) -> str:
    body = {"job": run.job_id, "name": name, "key": run.idempotency_key}
    async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
        reply = await response.json()
    if reply.get("code"):
        raise PermanentError(reply["code"])
    return str(reply["value"])


async def step(run: Run, name: str) -> str:
    return await run.step(name, effect, run, name)


async def charge(run: Run) -> str:
    await run.wait_for("go", bool)
    return await step(run, "charge")


async def sequence(run: Run, _: object) -> list[str]:
    first = await step(run, "first")
    await run.sleep("pause", 0.001)
    return [first, await step(run, "second"), await charge(run)]


async def finished_map(run: Run, _: object) -> list[str]:
    async def pay(name: str) -> str:
        return await step(run, name)

    values = await run.map("people", PEOPLE, pay, limit=2)
    return [*values, await charge(run)]


async def open_map(run: Run, _: object) -> list[str]:
    async def pay(name: str) -> str:
        value = await step(run, name)
        return await charge(run) if name == "bob" else value

    return await run.map("people", PEOPLE, pay, limit=2)


async def overlap(run: Run, _: object) -> list[str]:
    finished: list[str] = []

    async def branch(name: str) -> None:
        finished.append(await step(run, name))

    await asyncio.gather(branch("slow"), branch("fast"))
    return [*finished, await charge(run)]


async def nested(run: Run, _: object) -> list[str]:
    async def outer() -> list[str]:
        return [await effect(run, "outer"), await step(run, "inner")]

    values = await run.step("outer", outer)
    return [*values, await charge(run)]


async def open_nested(run: Run, _: object) -> list[str]:
    async def outer() -> list[str]:
        return [await step(run, "inner"), await charge(run)]

    return await run.step("outer", outer)


async def timeout(run: Run, _: object) -> list[str]:
    try:
        async with asyncio.timeout(1):
            value = await step(run, "hang")
    except TimeoutError:
        value = await step(run, "fallback")
    return [value, await charge(run)]


SHAPES = {
    "sequence": sequence,
    "map": finished_map,
    "open-map": open_map,
    "overlap": overlap,
    "nested": nested,
    "open-nested": open_nested,
    "timeout": timeout,
}

app = Holdfast()
for shape, handler in SHAPES.items():
    app.job(f"python-{shape}-v0")(handler)
    app.job(f"python-{shape}-v1", version=1)(handler)
Worker(app).run()
