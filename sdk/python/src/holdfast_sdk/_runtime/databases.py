"""Follows the transactions of Django and SQLAlchemy, if the program has imported them.

It notes who begins one and who writes in it. Looking at a thread's connections would not do: an
async handler's are in other threads, which it shares with other jobs and with the host program.
"""

import asyncio
import functools
import importlib
import re
import sys
import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from . import callers
from .callers import Caller

_COMMENTS = r"(?:\s|--[^\n]*\n|/\*(?:[^*]|\*(?!/))*\*/)*"
_STATEMENT = re.compile(
    _COMMENTS
    + r"""(?:(?P<write>insert|update|delete|merge|replace)\b
    | (?P<writing_query>with\b.*?\b(?:(?:insert|merge)\s+into|delete\s+from
                                   | update\s+\S+\s+set)\b)
    | savepoint\s+(?P<savepoint>\S+)
    | rollback\s+to\s+(?:savepoint\s+)?(?P<restored>\S+)
    | (?P<end>commit|rollback)\b)""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)


class Transaction:
    """It must not keep its connection or session alive, which would keep it from its pool."""

    def __init__(self, resource: object, name: str) -> None:
        caller = callers.current()
        self.name = name
        self.resource: Callable[[], Any] = weakref.ref(resource)
        self.job_id = caller.job_id if caller else None
        self.step = caller.path if caller else None
        self.user: weakref.ref[asyncio.Task[Any]] | None = None
        self._savepoints: dict[str, bool] = {}
        self.queried = self.written = self.reported = False
        _latest[resource] = self
        _thread.begun = [*_open_in_thread(), self]
        self.note_use()

    def note_use(self) -> None:
        task = asyncio.current_task() if asyncio._get_running_loop() else None
        self.user = weakref.ref(task) if task else None
        if self not in (earlier := in_context.get()):
            in_context.set((*(each for each in earlier if each.is_open()), self))
        if (caller := callers.current()) and caller.path:
            used = of_step.setdefault(caller, {})
            for each in list(used):
                if not each.is_open():
                    used.pop(each, None)
            # The garbage collector must not decide whether uncommitted writes are noticed.
            used[self] = self.resource() if self.written else None

    def note_write(self) -> None:
        self.written = True
        if self.job_id:  # the host's may be that of a test, which is never meant to be committed
            self.note_use()

    def note_statement(self, sql: object, cursor: Any) -> None:
        """Follows a statement that has succeeded."""
        match = _STATEMENT.match(sql) if isinstance(sql, str) else None
        if not match:
            return
        if match["savepoint"]:
            self._savepoints[match["savepoint"]] = self.written
        elif match["restored"]:
            self.written = self._savepoints.get(match["restored"], self.written)
        elif match["end"]:
            self.written = False
        # The number of rows may be unknown until they are fetched, and SQLite's is 0 after a WITH.
        elif match["writing_query"] or cursor.description or cursor.rowcount != 0:
            self.note_write()

    def in_use(self) -> bool:
        """Reports whether the task that has last used it is still running, and so may end it."""
        task = self.user() if self.user else None
        return task is not None and not task.done()

    def in_block(self) -> bool:
        """Reports whether a `with` block is going to end it."""
        return bool(getattr(self.resource(), "_trans_context_manager", None))

    def is_open(self) -> bool:
        resource = self.resource()
        return resource is not None and _latest.get(resource) is self and self._is_active(resource)

    def _is_active(self, resource: Any) -> bool:
        return bool(resource.in_transaction())

    def is_explicit(self) -> bool:
        """Reports whether code has asked for it, while a query has merely begun another."""
        raise NotImplementedError

    def has_writes(self) -> bool:
        return self.written


def _is_idle(driver: Any) -> bool:
    """Reports whether SQLite or Psycopg has no transaction, as after a commit of its own."""
    status = getattr(getattr(driver, "info", None), "transaction_status", None)
    return status == 0 or getattr(driver, "in_transaction", None) is False


_latest: weakref.WeakKeyDictionary[object, Transaction] = weakref.WeakKeyDictionary()
in_context: ContextVar[tuple[Transaction, ...]] = ContextVar("holdfast_transactions", default=())
"""The transactions that the calling code has begun or written in."""
of_step: weakref.WeakKeyDictionary[Caller, dict[Transaction, object]] = weakref.WeakKeyDictionary()
"""The same for a run of a step's function, with all of its tasks and threads."""
_thread = threading.local()


def _open_in_thread() -> list[Transaction]:
    return [each for each in getattr(_thread, "begun", ()) if each.is_open()]


def thread_is_clean() -> bool:
    """Reports whether all transactions that this thread has begun have ended."""
    return not _open_in_thread()


# Django has no signals for transactions, so this wraps public methods of its connections.


class _DjangoTransaction(Transaction):
    def __init__(self, connection: Any) -> None:
        super().__init__(connection, f"the Django database {connection.alias!r}")

    def _is_active(self, resource: Any) -> bool:
        # The worker may close the connection of a step's thread before the step is checked.
        uncommitted = self.written and not resource.closed_in_transaction
        return resource.connection is not None or uncommitted

    def in_block(self) -> bool:
        return bool(getattr(self.resource(), "in_atomic_block", False))

    def is_explicit(self) -> bool:
        connection = self.resource()
        return self.in_block() or bool(connection and connection.settings_dict["AUTOCOMMIT"])


def _watch_django() -> None:
    wrapper = importlib.import_module("django.db.backends.base.base").BaseDatabaseWrapper
    wrapper.commit = _followed_by(wrapper.commit, _note_django_end)
    wrapper.rollback = _followed_by(wrapper.rollback, _note_django_end)
    wrapper.set_autocommit = _followed_by(wrapper.set_autocommit, _note_django_mode)
    wrapper.ensure_connection = _reconnecting(wrapper.ensure_connection)


def _followed_by(method: Callable[..., object], note: Callable[[Any], None]) -> object:
    @functools.wraps(method)
    def followed(connection: object, *args: object, **options: object) -> object:
        try:
            return method(connection, *args, **options)
        finally:  # a transaction also ends if its connection is lost
            note(connection)

    return followed


def _reconnecting(ensure_connection: Callable[[Any], None]) -> object:
    """Replaces a broken connection of a job, which Django does only between requests.

    The thread of the async ORM would otherwise keep it, and fail every later step.
    """

    @functools.wraps(ensure_connection)
    def ensure(connection: Any) -> None:
        suspect = connection.errors_occurred and connection.connection is not None
        if suspect and connection.autocommit and callers.current():
            connection.errors_occurred = False
            if not connection.is_usable():
                connection.close()
        ensure_connection(connection)

    return ensure


def _note_django_end(connection: Any) -> None:
    _latest.pop(connection, None)


def _note_django_mode(connection: Any) -> None:
    """The outermost `atomic` turns autocommit off, and so does connecting without AUTOCOMMIT."""
    _note_django_end(connection)
    if connection.autocommit:
        return
    if _note_django_statement not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _note_django_statement)  # Django pops the last
    if connection.settings_dict["AUTOCOMMIT"]:
        _DjangoTransaction(connection)


def _note_django_statement(
    execute: Callable[..., object], sql: object, params: object, many: bool, context: Any
) -> object:
    connection = context["connection"]
    if connection.autocommit:
        return execute(sql, params, many, context)
    transaction = _latest.get(connection) or _DjangoTransaction(connection)
    result = execute(sql, params, many, context)
    transaction.note_statement(sql, context["cursor"])
    return result


# SQLAlchemy has events, also for its async classes, which wrap these.


class _ConnectionTransaction(Transaction):
    def is_explicit(self) -> bool:
        return not self.queried or self.in_block()

    def has_writes(self) -> bool:
        connection = self.resource()
        if not self.written or connection is None or connection.closed:
            return False
        if connection.invalidated:
            return True
        return not _is_idle(getattr(connection.connection, "driver_connection", None))


class _SessionTransaction(Transaction):
    """A session gets a connection only when it needs one, and holds changes until it flushes."""

    explicit = False

    def is_explicit(self) -> bool:
        return self.explicit

    def has_writes(self) -> bool:
        session = self.resource()
        if session is None:
            return False
        return bool(session.new or session.deleted) or any(map(session.is_modified, session.dirty))


def _watch_sqlalchemy() -> None:
    sqlalchemy = importlib.import_module("sqlalchemy")
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "begin", _note_begin)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "begin_twophase", _note_begin)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "before_cursor_execute", _note_try)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "after_cursor_execute", _note_statement)


def _note_begin(connection: Any, *_: object) -> None:
    _latest.pop(connection, None)
    if not connection._is_autocommit_isolation():
        _ConnectionTransaction(connection, "a SQLAlchemy connection")


def _note_try(connection: Any, *_: object) -> None:
    sys.audit("holdfast.query")  # which workflow code must not make
    if transaction := _latest.get(connection):
        transaction.queried = True


def _note_statement(connection: Any, cursor: object, sql: str, *_: object) -> None:
    if transaction := _latest.get(connection):
        transaction.note_statement(sql, cursor)


def _watch_sqlalchemy_orm() -> None:
    listen = importlib.import_module("sqlalchemy.event").listen
    session = importlib.import_module("sqlalchemy.orm").Session
    listen(session, "after_transaction_create", _note_session_begin)
    listen(session, "after_attach", _note_attach)
    listen(session, "do_orm_execute", _note_query)


def _note_session_begin(session: Any, created: Any) -> None:
    if created.parent is None:
        transaction = _SessionTransaction(session, "a SQLAlchemy session")
        transaction.explicit = created.origin.name == "BEGIN"


def _note_attach(session: Any, instance: object) -> None:
    if transaction := _latest.get(session):
        transaction.note_write()


def _note_query(execution: Any) -> None:
    """A change to an object that it loads causes no event."""
    if (transaction := _latest.get(execution.session)) and transaction.job_id:
        transaction.note_use()


_unwatched = {
    "django.db": _watch_django,
    "sqlalchemy": _watch_sqlalchemy,
    "sqlalchemy.orm": _watch_sqlalchemy_orm,
}
_lock = threading.Lock()


def watch() -> None:
    """Starts following the libraries that have been imported since the last call."""
    if not sys.modules.keys().isdisjoint(_unwatched):
        with _lock:  # each worker of the process calls this
            for module in sys.modules.keys() & _unwatched.keys():
                _unwatched.pop(module)()
