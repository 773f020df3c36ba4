"""The Python worker of the soak test. jepsen/internal/soak/worker.go does the same in Go.

Only the SDKs' workers take locks.
"""

import asyncio
import contextlib
import gc
import json
import os
import sys
import threading
import tracemalloc

from sqlalchemy import Connection, create_engine, text

from holdfast_sdk import Backoff, Holdfast, LockLostError, Run, Worker
from holdfast_sdk.sqlalchemy import Database

BACKOFF = Backoff(first=0.1, longest=1)
LEASE_TTL = int(os.environ["LEASE_TTL_MS"]) / 1000
SHARED_LOCK = "locks/shared"
URL = os.environ["DATABASE_URL"].replace("postgres:", "postgresql+psycopg:", 1)

app = Holdfast()
database = Database(app, create_engine(URL))
leaked: list[bytes] = []


async def convert(words: str) -> str:
    await asyncio.sleep(0.3)  # so that faults find steps in flight
    return words.upper()


@app.job("uppercase", version=1)
async def uppercase(run: Run, words: str) -> str:
    return await run.step("convert", convert, words)


def save(transaction: Connection, id: str, result: str) -> str:
    insert = text("INSERT INTO effects VALUES (:id, :result)")
    transaction.execute(insert, {"id": id, "result": result})
    return result


async def hold(name: str) -> None:
    with contextlib.suppress(LockLostError):  # a fault can outlast the lease
        async with app.lock(name, ttl=LEASE_TTL):
            await asyncio.sleep(0.01)


async def take_locks(id: str) -> None:
    """Takes the shared lock twice, so that it has a waiter even at a low rate."""
    await asyncio.gather(hold(f"locks/{id}"), hold(SHARED_LOCK), hold(SHARED_LOCK))


@app.workflow("order-python")
async def order(run: Run, id: str) -> str:
    async def announce() -> str:
        if os.environ["PLANT_LEAK"] == "true":
            leaked.append(bytes(2 << 20))
        run.stream("out").write(id)
        return id

    words = await run.step("announce", announce)
    for name in ("first", "second"):
        with run.scope(name):
            words += " " + await run.wait_for("word", str)
    await run.step("lock", take_locks, id)
    await run.sleep("rest", 0.1)
    result = await run.spawn("child", uppercase, words, attempts=0, backoff=BACKOFF)
    return await database.step(run, "save", save, id, result)


def print_measures() -> None:
    os.read(sys.stdin.fileno(), 1)  # the request, an empty line
    gc.collect()
    heap, _ = tracemalloc.get_traced_memory()
    measures = {
        "live heap": heap,
        "threads": threading.active_count(),
        "tasks": len(asyncio.all_tasks()),
    }
    print(json.dumps(measures), flush=True)


async def main() -> None:
    asyncio.get_running_loop().add_reader(sys.stdin, print_measures)
    await Worker(app, concurrency=4, lease_ttl=LEASE_TTL).serve()


if __name__ == "__main__":
    asyncio.run(main())
