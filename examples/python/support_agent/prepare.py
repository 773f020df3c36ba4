"""Creates the tables and sets the limits. Run it before each deploy."""

import asyncio
from datetime import timedelta

from store import Base, app, sessions


async def prepare() -> None:
    async with sessions.begin() as session:
        connection = await session.connection()
        await connection.run_sync(Base.metadata.create_all)
    tokens_per_minute = (90_000, timedelta(minutes=1))
    await app.limits.set("model", concurrency=5, unit_rates={"tokens": tokens_per_minute})
    tokens_per_day = (200_000, timedelta(days=1))
    await app.limits.set("spending/", each=True, unit_rates={"tokens": tokens_per_day})


if __name__ == "__main__":
    asyncio.run(prepare())
