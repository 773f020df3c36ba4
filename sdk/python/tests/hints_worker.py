"""A worker whose step results need hints.

sdk/scenarios.TestReleasedStrictJobsResume lets it finish jobs that a release has suspended, so its
classes and steps must keep their names.
"""

import os
from datetime import datetime
from zoneinfo import ZoneInfo

import aiohttp
from pydantic import BaseModel

from holdfast_sdk import Holdfast, Run, Worker

app = Holdfast()


class Payment(BaseModel):
    amount: int
    note: str = ""


class Refund(BaseModel):
    amount: int
    note: str = ""


async def effect(run: Run, name: str) -> None:
    body = {"job": run.job_id, "name": name, "key": run.idempotency_key}
    async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
        response.raise_for_status()


async def refund(run: Run) -> Payment | Refund:
    await effect(run, "refund")
    return Refund(amount=5)


async def due(run: Run) -> datetime:
    await effect(run, "due")
    return datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Paris"))


async def users(run: Run) -> set[str]:
    await effect(run, "users")
    return {"ann", "bob", "eve", "ida", "joe", "kim", "lea", "max"}


async def describe(run: Run, _: object) -> list[object]:
    """Returns what only the hints can restore."""
    transfer = await run.step("refund", refund, run)
    deadline = await run.step("due", due, run)
    names = await run.step("users", users, run)
    order = await run.step("order", lambda: list(names))
    await run.wait_for("go", bool)
    return [
        type(transfer).__name__,
        sorted(transfer.model_fields_set),
        str(deadline.tzinfo),
        list(names) == order,
    ]


app.job("hints", version=1)(describe)
app.job("hints-unversioned")(describe)

if __name__ == "__main__":
    Worker(app).run()
