"""Lets a test act while a job is suspended."""

import asyncio
from typing import Any

from holdfast_sdk import Holdfast, Job


async def suspended(app: Holdfast, job: Job[Any]) -> None:
    """Returns once the job waits without a worker, so that it will be replayed."""
    while True:
        current = await app.get(job)
        assert current.state == "running", current
        if current.view and current.view.phase == "waiting":
            return
        await asyncio.sleep(0.02)
