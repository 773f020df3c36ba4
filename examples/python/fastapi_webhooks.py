"""A FastAPI service that delivers webhooks with retries, and runs its own worker.

Start `holdfast dev`, and run:

    WEBHOOK_URL=http://localhost:9000/ uvicorn fastapi_webhooks:api &
    curl -X PUT localhost:8000/events/signup-17 --json '{"text": "Ann has signed up"}'
    curl localhost:8000/events/signup-17
"""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

from holdfast_sdk import ClusterError, Holdfast, Run, Worker

WEBHOOK_URL = os.environ["WEBHOOK_URL"]

app = Holdfast()


class Event(BaseModel):
    text: str


async def post(run: Run, event: Event) -> int:
    headers = {"Idempotency-Key": run.idempotency_key}
    async with aiohttp.request(
        "POST", WEBHOOK_URL, json=event.model_dump(), headers=headers
    ) as reply:
        reply.raise_for_status()
        return reply.status


@app.job("webhook", version=1, checkable=True)
async def deliver(run: Run, event: Event) -> int:
    return await run.step("post", post, run, event, timeout=30)


# region lifespan
def stop_server(_: object) -> None:
    signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    worker = Worker(app)
    serving = asyncio.create_task(worker.serve())
    serving.add_done_callback(stop_server)  # as when the cluster rejects the worker's credentials
    yield
    serving.remove_done_callback(stop_server)
    worker.stop()
    await serving


api = FastAPI(lifespan=lifespan)
# endregion


@api.put("/events/{name}", status_code=202)
async def create_event(name: str, event: Event) -> None:
    await app.submit(deliver, event, id=f"webhook-{name}")  # a repeated request adds no job


@api.get("/events/{name}")
async def get_state(name: str) -> str:
    try:
        return (await app.get(f"webhook-{name}")).state
    except ClusterError as error:
        raise HTTPException(404 if error.code == "NotFound" else 503, error.message) from error
