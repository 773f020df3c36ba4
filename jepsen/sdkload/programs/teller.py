"""The Python tellers of the bank workload. jepsen/teller does the same in Go.

jepsen/history/bank.go describes the transactions that they read.
"""

import asyncio
import json
import os
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from holdfast_sdk import Backoff, Holdfast, Run, SyncRun, Worker

Plan = dict[str, Any]
Transact = Callable[[Plan], Awaitable[None]]

KIND, SIGNAL = "transfer", "approval"
CONCURRENCY, POOL_SIZE = 8, 16
URL = urlsplit(os.environ["DATABASE_URL"])
PARAMETERS = dict(parse_qsl(URL.query))

app = Holdfast()
# A thread keeps its connection in Django, so there are few.
threads = ThreadPoolExecutor(2)


def report(type: str, **fields: object) -> None:
    print(json.dumps({"type": type, **fields}), flush=True)


def options(transfer: Plan) -> dict[str, Any]:
    serial = {"serial_key": transfer["serial"]} if transfer["serial"] else {}
    return {"attempts": 0, "backoff": Backoff(first=0.05, longest=0.5), **serial}


def handle_with(step: Callable[..., int], post: Callable[..., int]) -> None:
    """Registers a sync handler, whose SQL steps call `post`."""

    @app.job(KIND, version=1)
    def handle(run: SyncRun, transfer: Plan) -> int:
        signals = []
        for index in range(len(transfer["signals"])):
            with run.scope(str(index)):
                signals.append(run.wait_for(SIGNAL, str))
        debit = step(run, "debit", post, transfer, "debit", " ".join(signals))
        return step(run, "credit", post, transfer, "credit", str(debit))


def in_thread(transact: Callable[[Plan], None]) -> Transact:
    return lambda plan: asyncio.wrap_future(threads.submit(transact, plan))


def use_sqlalchemy() -> Transact:
    from sqlalchemy import cast, create_engine, func, select
    from sqlalchemy.dialects.postgresql import JSONB
    from sqlalchemy.orm import Session, sessionmaker

    from holdfast_sdk.sqlalchemy import Database

    url = URL._replace(scheme="postgresql+psycopg").geturl()
    sessions = sessionmaker(create_engine(url, pool_size=POOL_SIZE))
    database = Database(app, sessions)

    def post(session: Session, transfer: Plan, step: str, note: str) -> int:
        result = session.execute(select(func.post(cast(transfer, JSONB), step, note)))
        return int(result.scalar_one())

    def transact(plan: Plan) -> None:
        with sessions() as session:
            for transfer in plan["transfers"]:
                session.execute(select(func.order_transfer(cast(transfer, JSONB))))
                id = database.submit(session, transfer["kind"], transfer, **options(transfer))
                for value in transfer["signals"]:
                    database.signal(session, id, SIGNAL, value)
            time.sleep(plan["hold_ms"] / 1000)
            if not plan["roll_back"]:
                session.commit()

    handle_with(database.step, post)
    return in_thread(transact)


def use_async_sqlalchemy() -> Transact:
    from sqlalchemy import cast, func, select
    from sqlalchemy.dialects.postgresql import JSONB
    from sqlalchemy.ext.asyncio import AsyncConnection, create_async_engine

    from holdfast_sdk.sqlalchemy import AsyncDatabase

    url = URL._replace(scheme="postgresql+asyncpg", query="").geturl()
    settings = {"server_settings": {"application_name": PARAMETERS["application_name"]}}
    engine = create_async_engine(url, pool_size=POOL_SIZE, connect_args=settings)
    database = AsyncDatabase(app, engine)

    async def post(connection: AsyncConnection, transfer: Plan, step: str, note: str) -> int:
        result = await connection.execute(select(func.post(cast(transfer, JSONB), step, note)))
        return int(result.scalar_one())

    @app.job(KIND, version=1)
    async def handle(run: Run, transfer: Plan) -> int:
        signals = []
        for index in range(len(transfer["signals"])):
            with run.scope(str(index)):
                signals.append(await run.wait_for(SIGNAL, str))
        debit = await database.step(run, "debit", post, transfer, "debit", " ".join(signals))
        return await database.step(run, "credit", post, transfer, "credit", str(debit))

    async def transact(plan: Plan) -> None:
        async with engine.connect() as connection:
            for transfer in plan["transfers"]:
                await connection.execute(select(func.order_transfer(cast(transfer, JSONB))))
                kind = transfer["kind"]
                id = await database.submit(connection, kind, transfer, **options(transfer))
                for value in transfer["signals"]:
                    await database.signal(connection, id, SIGNAL, value)
            await asyncio.sleep(plan["hold_ms"] / 1000)
            if not plan["roll_back"]:
                await connection.commit()

    return transact


def use_django() -> Transact:
    import django
    from django.conf import settings
    from django.db import close_old_connections, connection, transaction

    from holdfast_sdk.django import Database

    default = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": URL.hostname,
        "PORT": URL.port,
        "USER": URL.username,
        "NAME": URL.path[1:],
        "OPTIONS": PARAMETERS,
        "CONN_MAX_AGE": None,
    }
    settings.configure(DATABASES={"default": default})
    django.setup()
    database = Database(app)

    def query(statement: str, transfer: Plan, *values: str) -> Any:
        with connection.cursor() as cursor:
            cursor.execute(statement, [json.dumps(transfer), *values])
            return cursor.fetchone()[0]

    def post(transfer: Plan, step: str, note: str) -> int:
        return int(query("SELECT post(%s, %s, %s)", transfer, step, note))

    def transact(plan: Plan) -> None:
        close_old_connections()  # as before a request
        with transaction.atomic():
            for transfer in plan["transfers"]:
                query("SELECT order_transfer(%s)", transfer)
                id = database.submit(transfer["kind"], transfer, **options(transfer))
                for value in transfer["signals"]:
                    database.signal(id, SIGNAL, value)
            time.sleep(plan["hold_ms"] / 1000)
            transaction.set_rollback(plan["roll_back"])

    handle_with(database.step, post)
    return in_thread(transact)


async def see_through(transact: Transact, plan: Plan) -> None:
    try:
        await transact(plan)
    except Exception as error:
        report("aborted", name=plan["name"], error=repr(error))
    else:
        report("aborted" if plan["roll_back"] else "committed", name=plan["name"])


async def serve_plans(transact: Transact) -> None:
    tasks = set()
    while line := await asyncio.to_thread(sys.stdin.readline):
        task = asyncio.create_task(see_through(transact, json.loads(line)))
        tasks.add(task)
        task.add_done_callback(tasks.discard)


async def main(driver: str) -> None:
    # Each imports only its own framework, because a restart would otherwise take twice as long.
    drivers = {
        "sqlalchemy": use_sqlalchemy,
        "sqlalchemy-async": use_async_sqlalchemy,
        "django": use_django,
    }
    transact = drivers[driver]()
    lease_ttl = int(os.environ["LEASE_TTL_MS"]) / 1000
    worker = Worker(app, concurrency=CONCURRENCY, lease_ttl=lease_ttl)
    report("ready")
    await asyncio.gather(worker.serve(), serve_plans(transact))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
