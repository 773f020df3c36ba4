"""The worker of test_transactions.py, in a process of its own because Django's state is global.

Its arguments are a directory for the databases, and a prefix for the kinds. Each case is a way to
manage transactions, under which a job writes "debit" and "credit" in two steps.
"""

import asyncio
import contextlib
import inspect
import sys
from pathlib import Path

import django
import sqlalchemy
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import Error, connections, transaction
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from holdfast_sdk import Holdfast, Worker
from holdfast_sdk._runtime import databases as _databases

directory, prefix = Path(sys.argv[1]), sys.argv[2]
FILE = directory / "ledger.db"
INSERT = "insert into ledger (job, entry) values ('{}', '{}')"
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": FILE}
settings.configure(
    DATABASES={"default": SQLITE, "other": {**SQLITE}, "manual": {**SQLITE, "AUTOCOMMIT": False}}
)
django.setup()
engine = sqlalchemy.create_engine(f"sqlite:///{FILE}")
async_engine = create_async_engine(f"sqlite+aiosqlite:///{FILE}", poolclass=sqlalchemy.NullPool)
cases, holds = {}, {}


class Base(orm.DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "ledger"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    job: orm.Mapped[str]
    entry: orm.Mapped[str]


def case(function):
    assert inspect.iscoroutinefunction(function) == ("async" in function.__name__)
    cases[function.__name__] = function


def transfer(run, write):
    """`write` gets an SQL statement."""
    for entry in ("debit", "credit"):
        run.step(entry, lambda entry=entry: write(INSERT.format(run.job_id, entry)) and None)


async def async_transfer(run, write):
    async def book(entry):
        await write(INSERT.format(run.job_id, entry))

    for entry in ("debit", "credit"):
        await run.step(entry, book, entry)


# Django.


def execute(sql, alias="default"):
    with connections[alias].cursor() as cursor:
        cursor.execute(sql)


def execute_manually(sql):
    execute(sql, "manual")


@contextlib.asynccontextmanager
async def async_atomic():
    block = transaction.atomic()
    await sync_to_async(block.__enter__)()
    try:
        yield
    finally:
        await sync_to_async(block.__exit__)(*sys.exc_info())


@case
def django_atomic(run):
    with transaction.atomic():
        transfer(run, execute)


@case
def django_second_database(run):
    with transaction.atomic(using="other"):
        transfer(run, lambda sql: execute(sql, "other"))


@case
def django_autocommit_turned_off(run):
    transaction.set_autocommit(False)
    transfer(run, execute)
    transaction.commit()


@case
def django_atomic_without_autocommit(run):
    with transaction.atomic(using="manual"):
        transfer(run, execute_manually)
    transaction.commit(using="manual")


@case
def django_atomic_in_outer_step(run):
    run.step("outer", transaction.atomic(transfer), run, execute)


@case
async def django_async_atomic(run):
    async with async_atomic():
        await async_transfer(run, sync_to_async(execute))


@case
def django_wait(run):
    with transaction.atomic():
        run.sleep("nap", 0.001)
    transfer(run, execute)


@case
def django_late_commit(run):
    transfer(run, execute_manually)
    transaction.commit(using="manual")


@case
async def django_async_no_commit(run):
    await run.step("debit", execute_manually, INSERT.format(run.job_id, "debit"))


@case
def django_atomic_in_each_step(run):
    with transaction.atomic():
        execute("select 1")
    transfer(run, transaction.atomic(execute))


@case
def django_commit_in_each_step(run):
    def write(sql):
        execute_manually(sql)
        transaction.commit(using="manual")
        execute_manually("select 1")

    transfer(run, write)


@case
async def django_atomic_in_each_async_step(run):
    async def write(sql):
        async with async_atomic():
            await sync_to_async(execute)(sql)

    await async_transfer(run, write)


def break_connection():
    """Makes SQLite behave like a server that has closed the connection."""
    connection = connections["default"]
    connection.ensure_connection()
    broken = connection.connection
    broken.close()
    connection.is_usable = lambda: connection.connection is not broken


@case
def django_failed_rollback(run):
    def audit():
        with contextlib.suppress(Error), transaction.atomic():
            execute(INSERT.format("", "audit"))
            break_connection()
            execute("select 1")
        connections.close_all()

    run.step("audit", audit)
    transfer(run, execute)


@case
async def django_async_reconnect(run):
    await sync_to_async(break_connection)()
    with contextlib.suppress(Error):
        await sync_to_async(execute)("select 1")
    await async_transfer(run, sync_to_async(execute))


# SQLAlchemy.


def on(target):
    return lambda sql: target.execute(sqlalchemy.text(sql))


def committing(target):
    def write(sql):
        on(target)(sql)
        target.commit()
        on(target)("select 1")  # as when an expired attribute is read

    return write


@case
def session_begin(run):
    with orm.Session(engine) as session, session.begin():
        transfer(run, on(session))


@case
def engine_begin(run):
    with engine.begin() as connection:
        on(connection)("select 1")
        transfer(run, on(connection))


@case
def connection_begin(run):
    with engine.connect() as connection:
        connection.begin()
        transfer(run, on(connection))
        connection.commit()


@case
def session_with_pending_object(run):
    with orm.Session(engine) as session:
        session.add(Entry(job="", entry="pending"))
        transfer(run, committing(session))


@case
async def async_session_begin(run):
    async with AsyncSession(async_engine) as session, session.begin():
        await async_transfer(run, on(session))


@case
async def async_engine_begin(run):
    async with async_engine.begin() as connection:
        await async_transfer(run, on(connection))


@case
def session_late_commit(run):
    with orm.Session(engine) as session:
        transfer(run, on(session))
        session.commit()


@case
async def async_session_late_commit(run):
    async with AsyncSession(async_engine) as session:
        await async_transfer(run, on(session))
        await session.commit()


@case
def session_late_flush(run):
    with orm.Session(engine) as session:
        run.step("look", lambda: session.get(Entry, 1).entry)
        run.step("debit", lambda: session.add(Entry(job=run.job_id, entry="debit")))
        session.commit()


@case
def session_changed_object(run):
    with orm.Session(engine) as session:
        run.step("look", lambda: session.get(Entry, 1).entry)
        run.step("debit", lambda: setattr(session.get(Entry, 1), "entry", run.job_id))
        session.commit()


@case
def session_changed_earlier_object(run):
    with orm.Session(engine) as session:
        loaded = []
        run.step("look", lambda: loaded.append(session.get(Entry, 1)))
        run.step("debit", lambda: setattr(loaded[0], "entry", run.job_id))
        session.commit()


@case
def session_write_in_query(run):
    with orm.Session(engine) as session:
        on(session)("begin")  # SQLite's driver would commit such a statement at once
        transfer(run, lambda sql: on(session)(f"-- a\n/* b */ with x as (select 1) {sql}"))
        session.commit()


@case
def session_without_effect(run):
    def change_nothing():
        on(session)("delete from ledger where id < 0")
        with contextlib.suppress(LookupError), session.begin_nested():
            on(session)(INSERT.format(run.job_id, "undone"))
            raise LookupError
        first.entry = str(first.entry)

    with orm.Session(engine) as session:
        first = session.get(Entry, 1)
        run.step("nothing", change_nothing)
        transfer(run, committing(session))


@case
def driver_commit_in_each_step(run):
    def write(sql):
        on(connection)(sql)
        connection.connection.commit()

    with engine.connect() as connection:
        transfer(run, write)


@case
async def async_race_in_step(run):
    async def lose(written):
        async with AsyncSession(async_engine) as session:
            await on(session)(INSERT.format(run.job_id, "loser"))
            written.set()
            await asyncio.Event().wait()

    async def race():
        written = asyncio.Event()
        loser = asyncio.create_task(lose(written))
        await written.wait()
        loser.cancel()

    await run.step("race", race)
    await async_transfer(run, async_write)


@case
def session_commit_in_each_step(run):
    with orm.Session(engine) as session:
        session.get(Entry, 1)
        transfer(run, committing(session))


@case
def engine_with_autocommit(run):
    with engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection:
        transfer(run, on(connection))


async def async_write(sql):
    async with AsyncSession(async_engine) as session, session.begin():
        await on(session)(sql)


@case
async def session_in_each_async_step(run):
    await async_transfer(run, async_write)


thread_session = orm.scoped_session(orm.sessionmaker(engine))


@case
async def async_thread_local_session(run):
    def write(sql):
        assert not thread_session().in_transaction(), "it got the thread of an earlier step"
        committing(thread_session)(sql)

    for entry in ("debit", "credit"):
        await run.step(entry, write, INSERT.format(run.job_id, entry), attempts=1)


# The transactions of others.


async def beside(run, start):
    """Transfers while whatever `start` runs has transactions of both libraries open."""
    opened, done = asyncio.Event(), asyncio.Event()

    async def hold():
        async with async_atomic(), AsyncSession(async_engine) as session, session.begin():
            opened.set()
            await done.wait()

    holder = asyncio.ensure_future(start(hold))
    await opened.wait()
    await async_transfer(run, async_write)
    done.set()
    await holder


@case
async def async_beside_a_branch(run):
    await beside(run, lambda hold: hold())


@case
async def async_beside_a_step(run):
    await beside(run, lambda hold: run.step("hold", hold))


@case
async def async_beside_a_job(run):
    async def in_another_job(hold):
        holds[run.job_id] = hold
        await app.result(await app.submit(f"{prefix}-hold", run.job_id))

    await beside(run, in_another_job)


@case
def in_the_hosts_transaction(run):
    """A test may bind its sessions to a connection whose transaction it rolls back."""

    def write(sql):
        with orm.Session(hosts_connection) as session, session.begin():
            on(session)(sql)
        execute(sql)

    transfer(run, write)


def sync_handler(run, name):
    cases[name](run)


async def async_handler(run, name):
    await cases[name](run)


app = Holdfast()
for mode, version in (("lenient", None), ("strict", 1)):
    app.job(f"{prefix}-{mode}-sync", version=version)(sync_handler)
    app.job(f"{prefix}-{mode}-async", version=version)(async_handler)


@app.job(f"{prefix}-hold")
async def hold_for_another_job(run, job_id):
    await holds[job_id]()


Base.metadata.create_all(engine)
execute(INSERT.format("", "first"))
# As in a process whose second worker starts in a transaction.
_databases.watch()
hosts_connection = sqlalchemy.create_engine(f"sqlite:///{directory}/host.db").connect()
with hosts_connection.begin(), transaction.atomic():
    Base.metadata.create_all(hosts_connection)
    Worker(app, drain_timeout=0).run()
