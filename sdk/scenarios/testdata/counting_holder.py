"""The lock holder of counting_holder.go."""

import asyncio
import os

import aiohttp

from holdfast_sdk import Holdfast


async def post(path: str) -> str:
    async with aiohttp.request("POST", f"{os.environ['SCENARIO_URL']}/{path}") as response:
        return await response.text()


async def main() -> None:
    app = Holdfast()
    while True:
        async with app.lock("locks/counter", ttl=30) as lock:
            value = int(await post(f"read/{lock.fencing_token}"))
            await asyncio.sleep(0.01)
            await post(f"write/{lock.fencing_token}/{value + 1}")


asyncio.run(main())
