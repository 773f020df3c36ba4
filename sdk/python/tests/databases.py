"""Real databases with their relays, and one interface to all supported libraries."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import uuid
from pathlib import Path

import pytest
import sqlalchemy
from django.apps import apps
from django.conf import settings
from django.db import connections, transaction
from sqlalchemy import NullPool, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker
from support import eventually

import holdfast_sdk.django
from holdfast_sdk.sqlalchemy import AsyncDatabase, Database
from holdfast_sdk.testing import _free_ports

NOBODY = 65534
LEDGER = "CREATE TABLE ledger (id text PRIMARY KEY, owner text NOT NULL, amount integer)"
DRIVERS = {
    "psycopg": "postgresql+psycopg",
    "psycopg_async": "postgresql+psycopg_async",
    "asyncpg": "postgresql+asyncpg",
    "sqlite": "sqlite",
    "aiosqlite": "sqlite+aiosqlite",
}
ALL = (
    *("psycopg", "psycopg-session", "psycopg_async", "asyncpg-session"),
    *("sqlite-session", "aiosqlite", "django", "django-sqlite"),
)


def on(*libraries):
    """Runs a test with each of these as `db`."""
    return pytest.mark.parametrize("db", libraries, indirect=True)


@contextlib.contextmanager
def postgres():
    """Yields the URL of a new server."""
    found = [shutil.which("postgres"), *sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))]
    if not any(found):
        pytest.fail("these tests need PostgreSQL: put postgres in PATH")
    binary = Path(next(filter(None, found))).resolve()
    # It does not run as root, and another user may be unable to enter TMPDIR.
    with tempfile.TemporaryDirectory(dir="/tmp", prefix="postgres-") as directory:
        options = {"cwd": directory, "env": {}, "stdout": subprocess.DEVNULL}
        if os.getuid() == 0:
            os.chown(directory, NOBODY, NOBODY)
            options |= {"user": NOBODY, "group": NOBODY}
        flags = ["-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]
        subprocess.run([binary.with_name("initdb"), *flags], check=True, **options)
        port = str(_free_ports(1)[0])
        flags = ["-D", "data", "-h", "127.0.0.1", "-p", port, "-k", "", "-F"]
        # If a test requires a standby, only a transaction that raises this setting waits for it.
        flags += ["-c", "synchronous_commit=local"]
        with subprocess.Popen([binary, *flags], stderr=subprocess.DEVNULL, **options) as server:
            try:
                ready = [binary.with_name("pg_isready"), "-q", "-h", "127.0.0.1", "-p", port]
                eventually(lambda: subprocess.run(ready).returncode == 0)
                yield f"postgresql://test@127.0.0.1:{port}/postgres"
            finally:
                server.send_signal(signal.SIGQUIT)


class Server:
    """A database with a ledger, as the test itself sees it."""

    def __init__(self, url):
        self.url = sqlalchemy.make_url(url)
        self.is_sqlite = self.url.drivername == "sqlite"
        url = self.url.set(drivername=DRIVERS["sqlite" if self.is_sqlite else "psycopg"])
        self.engine = sqlalchemy.create_engine(url)
        self.rows(LEDGER)

    def rows(self, statement, **parameters):
        with self.engine.begin() as connection:
            result = connection.execute(text(statement), parameters)
            return [tuple(row) for row in result] if result.returns_rows else None


@contextlib.contextmanager
def servers(cluster, directory):
    """Yields PostgreSQL and SQLite by name, which are also aliases of Django."""
    path = directory / "app.db"
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(postgres())
        both = {"default": Server(url), "sqlite": Server(f"sqlite:///{path}")}
        for server, source in zip(both.values(), (url, f"sqlite:{path}"), strict=True):
            stack.callback(server.engine.dispose)
            stack.enter_context(cluster.relay(source))
        address = {"HOST": "127.0.0.1", "PORT": both["default"].url.port, "USER": "test"}
        databases = {
            "default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", **address},
            "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": path},
        }
        settings.configure(DATABASES=databases)
        apps.populate([])
        stack.callback(connections.close_all)
        yield both


class Tx:
    """A transaction with blocking calls, whatever the library."""

    def __init__(self, db, native, execute):
        self._owner, self.native, self.execute = db.owner, native, execute

    def book(self, amount):
        self.execute(f"INSERT INTO ledger VALUES ('{uuid.uuid4()}', '{self._owner}', {amount})")
        return amount


class Library:
    def __init__(self, server):
        self.server, self.owner = server, uuid.uuid4().hex

    def booked(self):
        rows = self.server.rows("SELECT amount FROM ledger WHERE owner = :owner", owner=self.owner)
        return sorted(amount for (amount,) in rows)

    def close(self):
        pass


class Sync(Library):
    def __init__(self, app, server, driver, orm, **options):
        super().__init__(server)
        self.engine = sqlalchemy.create_engine(server.url.set(drivername=driver), **options)
        self.bind = sessionmaker(self.engine) if orm else self.engine
        self.database = Database(app, self.bind)

    def tx(self, native):
        return Tx(self, native, lambda statement: native.execute(text(statement)))

    def step(self, run, name, function, **options):
        return self.database.step(run, name, lambda native: function(self.tx(native)), **options)

    def write(self, method, *args, commit=True, **options):
        with self.bind.begin() as native:
            value = getattr(self.database, method)(native, *args, **options)
            if not commit:
                native.rollback()
        return value

    def delivered(self, job_id):
        return self.database.delivered(job_id, timeout=20)

    def result(self, *args, timeout=20):
        return self.database.result(*args, timeout=timeout)

    def close(self):
        self.engine.dispose()


class Async(Sync):
    def __init__(self, app, server, driver, orm, **options):
        Library.__init__(self, server)
        # The test and the worker have different event loops.
        options = options if "pool_size" in options else {"poolclass": NullPool, **options}
        self.engine = create_async_engine(server.url.set(drivername=driver), **options)
        self.bind = async_sessionmaker(self.engine) if orm else self.engine
        self.database = AsyncDatabase(app, self.bind)

    def step(self, run, name, function, **options):
        async def call(native):
            return await native.run_sync(lambda inner: function(self.tx(inner)))

        return self.database.step(run, name, call, **options)

    def write(self, method, *args, commit=True, **options):
        async def write():
            async with self.bind.begin() as native:
                value = await getattr(self.database, method)(native, *args, **options)
                if not commit:
                    await native.rollback()
            return value

        return asyncio.run(write())

    def delivered(self, job_id):
        return asyncio.run(self.database.delivered(job_id, timeout=20))

    def result(self, *args, timeout=20):
        return asyncio.run(self.database.result(*args, timeout=timeout))

    def close(self):
        pass


class Django(Library):
    def __init__(self, app, server):
        super().__init__(server)
        self.using = "sqlite" if server.is_sqlite else "default"
        self.database = holdfast_sdk.django.Database(app, self.using)

    def _execute(self, statement):
        with connections[self.using].cursor() as cursor:
            cursor.execute(statement)

    def step(self, run, name, function, **options):
        def call():
            return function(Tx(self, connections[self.using], self._execute))

        return self.database.step(run, name, call, **options)

    def write(self, method, *args, commit=True, **options):
        with transaction.atomic(self.using):
            value = getattr(self.database, method)(*args, **options)
            transaction.set_rollback(not commit, self.using)
        return value

    def delivered(self, job_id):
        return self.database.delivered(job_id, timeout=20)

    def result(self, *args, timeout=20):
        return self.database.result(*args, timeout=timeout)


def library(app, servers, name, **options):
    """`name` is one of ALL, or another combination of a driver and "-session"."""
    server = servers["sqlite" if "sqlite" in name else "default"]
    driver, _, variant = name.partition("-")
    if driver == "django":
        return Django(app, server)
    style = Sync if driver in ("psycopg", "sqlite") else Async
    return style(app, server, DRIVERS[driver], variant == "session", **options)
