"""A worker for `holdfast break`, which is correct unless --plant adds a bug.

It handles the jobs of examples/worker/jobs.jsonl: see docs/guides/chaos-testing.md.
"""

import argparse
import asyncio
import os

import aiohttp
from pydantic import BaseModel

from holdfast_sdk import Holdfast, Run, Worker

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--plant", choices=["no-key"], help="pay without an idempotency key")
arguments = parser.parse_args()

app = Holdfast()


class Invoice(BaseModel):
    number: int


async def charge(run: Run) -> None:
    # The key is the same in every attempt, on every worker.
    headers = {} if arguments.plant == "no-key" else {"Idempotency-Key": run.idempotency_key}
    url = os.environ["HOLDFAST_EFFECTS"] + "/charge"
    async with aiohttp.request("POST", url, params={"job": run.job_id}, headers=headers) as reply:
        reply.raise_for_status()


@app.job("receipt", version=1, checkable=True)
async def send_receipt(run: Run, invoice: Invoice) -> str:
    return "sent"


@app.job("invoice", version=1, checkable=True)
async def pay_invoice(run: Run, invoice: Invoice) -> str:
    await run.step("charge", charge, run)
    # The ID is deterministic, so that a replay submits the same job.
    await app.submit(send_receipt, invoice, id=f"{run.job_id}-receipt")
    return "paid"


@app.job("report", version=1, checkable=True)
async def write_report(run: Run, _: object) -> str:
    await asyncio.sleep(6)  # simulates the work
    return "written"


if __name__ == "__main__":
    # A short TTL and drain timeout fit more faults into a run.
    Worker(app, lease_ttl=2, drain_timeout=1, reclaim=True).run()
