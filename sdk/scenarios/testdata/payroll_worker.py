"""The workflows of payroll_worker.go. They must keep their calls."""

import asyncio
import contextlib
import os

import aiohttp

from holdfast_sdk import Holdfast, PermanentError, Run, StepError, Worker

KIND = os.environ["SCENARIO_KIND"]

app = Holdfast()


async def effect(run: Run, name: str) -> None:
    body = {"job": run.job_id, "name": name, "key": run.idempotency_key}
    async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
        reply = await response.json()
    if reply.get("code"):
        raise PermanentError(reply["code"])


@app.workflow(KIND)
async def payroll(run: Run, _: object) -> list[bool]:
    async def succeeds(name: str) -> bool:
        try:
            await run.step(name, effect, run, name)
        except StepError:
            return False
        return True

    paid = await run.map("people", ["ann", "bob", "eve"], succeeds, limit=1)
    await run.wait_for("go", bool)
    await run.sleep("pause", 0.001)
    if not await succeeds("card"):
        await succeeds("invoice")
    await succeeds("report")
    if not all(paid):
        raise PermanentError("partial")
    return paid


@app.workflow(f"{KIND}-saga")
async def saga(run: Run, _: object) -> None:
    await run.step("pay", effect, run, "pay")
    try:
        await run.wait_for("go", bool)
        await run.step("ship", effect, run, "ship")
    except StepError, asyncio.CancelledError:
        with run.cleanup():
            with contextlib.suppress(StepError):
                await run.step("undo", effect, run, "undo")
            await run.step("refund", effect, run, "refund")
        raise


Worker(app).run()
