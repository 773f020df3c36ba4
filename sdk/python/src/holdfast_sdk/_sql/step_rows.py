"""Runs a SQL step's function in a transaction that also stores its result. Spec 14.4."""

import asyncio
import functools
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn, Protocol

from .. import codes
from .._errors import ClusterError, text_of
from .._jobs.journal import Journal
from .._jobs.validation import check_entry_value
from .._leasing.leases import Lease
from .._runtime.io import log, now
from .._runtime.threads import in_thread
from .._transport.transport import TRANSIENT, Transport, backoffs
from .._values.codec import Duration, Message, dumps, loads, seconds
from .._values.iterators import drain
from .._values.shapes import Shape
from . import backend as _sql
from .backend import Backend, MisuseError, NoTablesError, Transaction

_MAX_TRANSACTIONS = 20
# It outlasts the 30 seconds for which a paused worker can hold the lock.
_LOOK_SECONDS = 45.0
_CHECK_SECONDS = 0.1
_FENCE_SECONDS = 2
_MAX_STATEMENT_MS = 2**31 - 1

_SETTINGS = "current_setting('role') AS role, current_setting('search_path') AS search_path"
# With "local", a commit does not wait for synchronous standbys. holdfast_begin_step raises only
# "off", and an upgrade does not replace that function.
_RAISE_LOCAL_COMMIT = """CASE current_setting('synchronous_commit')
WHEN 'local' THEN set_config('synchronous_commit', 'on', true) END"""
_BEGIN = f"""SELECT existed, result, hints, {_SETTINGS}, {_RAISE_LOCAL_COMMIT}
FROM holdfast_begin_step(:key, :job_id, :path)"""
_SWAP_SETTINGS = f"""WITH previous AS MATERIALIZED (SELECT {_SETTINGS})
SELECT role, search_path, set_config('role', :role, true),
set_config('search_path', :search_path, true) FROM previous"""
_CHECK_RESULT = "SET CONSTRAINTS holdfast_step_has_result IMMEDIATE"
# It retains a shorter timeout of the application.
_LIMIT_STATEMENTS = """SELECT set_config('statement_timeout', :ms, true) WHERE
CAST(current_setting('statement_timeout') AS interval)
NOT BETWEEN '1ms' AND CAST(:ms || 'ms' AS interval)"""
_INSERT = """INSERT INTO holdfast_steps (key, job_id, path) VALUES (:key, :job_id, :path)
ON CONFLICT DO NOTHING"""
_SELECT = "SELECT true, result, hints FROM holdfast_steps WHERE key = :key"
_ORIGIN = "SELECT cluster_id, fingerprint FROM holdfast_steps WHERE key = :key"
_TOUCH = """UPDATE holdfast_steps SET job_id = job_id
WHERE key = :key AND current_setting('synchronous_standby_names') <> ''"""
_LOST = """SELECT key FROM holdfast_steps
WHERE job_id = :job_id AND path = :path AND cluster_id <> :cluster_id AND created_at > {}"""
_LOST_IN_POSTGRES = _LOST.format("to_timestamp(CAST(:ms AS bigint) / 1000.0)")
_LOST_IN_SQLITE = _LOST.format("strftime(:format, :ms / 1000.0, 'unixepoch')")
_STORE = """UPDATE holdfast_steps
SET result = :result, hints = :hints, cluster_id = :cluster_id, fingerprint = :fingerprint
WHERE key = :key"""
# These notice a COMMIT or ROLLBACK statement that the library has not seen.
_SAME_TRANSACTION = " AND xmin = CAST(pg_current_xact_id() AS xid)"
_SAVEPOINT = "SAVEPOINT holdfast_step"


class Attempt(Protocol):
    lease: Lease
    journal: Journal
    transport: Transport
    reuse_threads: bool

    def idempotency_key(self, path: str) -> str: ...


class Supervisor(Protocol):
    """The engine's side of one run of the step. A method raises an error to stop that run."""

    @property
    def runs_once(self) -> bool: ...
    def abort(self, code: str, message: str) -> NoReturn: ...
    def start(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]: ...

    def check_attempt(self) -> None:
        """Returns unless the attempt is over."""

    def check_awaited(self) -> None:
        """Nothing else stops a thread, or a coroutine that has swallowed its CancelledError."""

    def before_commit(self) -> None: ...
    def before_repeat(self) -> None:
        """Follows a transaction that a conflict has rolled back."""


class _Settings(NamedTuple):
    """What gives access to the table on PostgreSQL. A multi-tenant function changes it."""

    role: str
    search_path: str

    def swap(self, transaction: Transaction) -> _Settings:
        """Applies them until the transaction ends, and returns the previous ones."""
        [(role, search_path, *_)] = transaction.execute(_SWAP_SETTINGS, self._asdict())
        return _Settings(role, search_path)


class _Lock(NamedTuple):
    stored: Message | None
    settings: _Settings | None
    """Those with which the row was locked. SQLite has none."""


class _LostHistoryError(MisuseError):
    """The step has committed for a job or a message that a restore of the cluster has lost."""


def _code_of(error: Exception) -> str:
    return codes.STEP_CHANGED if isinstance(error, _LostHistoryError) else codes.INVALID_STEP


class StepRow:
    """The row of one step. A result is given as the fields of its JobRecord."""

    def __init__(
        self, attempt: Attempt, path: str, backend: Backend, timeout: Duration | None
    ) -> None:
        self._attempt, self._path, self._backend = attempt, path, backend
        self._timeout = timeout
        self._key, self._key_path = attempt.idempotency_key(path), attempt.journal.key_path(path)
        job = attempt.lease.job
        self._cluster_id: str = job.get("cluster_id", "")
        self.arguments = "0"
        """The digest of the arguments in hex, which only a workflow has."""
        self.accepts_digest: Callable[[str], bool] = lambda _: False
        """Says whether the start of another digest stands for the same arguments."""
        self._fingerprint = ""
        self._restored_from_ms = 0

    def wrap(
        self,
        function: Callable[..., object],
        shape: Shape,
        encode: Callable[[object], Message],
        supervise: Callable[[], Supervisor],
    ) -> Callable[..., object]:
        """Returns what runs in place of the step's function."""

        def run(*args: object) -> Message:
            supervisor = supervise()

            def call(transaction: Transaction) -> Message:
                value = transaction.call(function, args, lambda v: drain(v, shape, lambda: None))
                return self._storable(supervisor, encode, value)

            return self._run(supervisor, call)

        if not (bridge := self._backend.bridge):
            return run

        async def run_async(*args: object) -> Message:
            return await bridge.enter(functools.partial(run, *args))

        return run_async

    def _run(self, supervisor: Supervisor, call: Callable[[Transaction], Message]) -> Message:
        delays, conflicts = backoffs(0.25), 0
        while True:
            called = False
            try:
                with self._backend.begin() as transaction:
                    stored, settings = self._lock(transaction)
                    if stored:
                        return stored
                    self._limit_statements(transaction)
                    if self._confirm_lease(supervisor):
                        self._check_lost_run(transaction)
                        called = True
                        return self._call_and_commit(supervisor, transaction, settings, call)
            except Exception as error:
                if isinstance(error, MisuseError) or _sql.is_early_commit(error):
                    supervisor.abort(_code_of(error), f"step {self._path!r}: {error}")
                conflicts += 1
                # A rollback does not undo what an at-most-once function has done elsewhere.
                spent = conflicts == _MAX_TRANSACTIONS or (called and supervisor.runs_once)
                if spent or not _sql.is_conflict(error):
                    raise
                _sql.pause(self._backend, next(delays))
                supervisor.before_repeat()
                continue
            # It waits for the cluster without the lock, which on SQLite blocks all other writers.
            while not self._confirm_lease(supervisor):
                pass

    def _limit_statements(self, transaction: Transaction) -> None:
        """Only the server can stop a statement for which a thread is waiting."""
        if self._timeout is None or transaction.is_sqlite:
            return
        ms = seconds(self._timeout) * 1000
        if 0 < ms <= _MAX_STATEMENT_MS:
            transaction.execute(_LIMIT_STATEMENTS, {"ms": str(math.ceil(ms))})

    def _call_and_commit(
        self,
        supervisor: Supervisor,
        transaction: Transaction,
        settings: _Settings | None,
        call: Callable[[Transaction], Message],
    ) -> Message:
        try:
            fields = call(transaction)
        except Exception as error:
            if not _sql.is_from_sqlite(error) and self._was_rolled_back(transaction, settings):
                raise _sql.ended_by_function() from error
            raise
        self._store(transaction, settings, fields)
        supervisor.before_commit()
        try:
            transaction.commit()
        except MisuseError as error:
            # It is from a hook that follows the commit, so it must not fail the job.
            raise RuntimeError(f"a hook has failed after the commit: {error}") from error
        return fields

    def _was_rolled_back(self, transaction: Transaction, settings: _Settings | None) -> bool:
        """After a ROLLBACK statement, some drivers commit each write. A retry would repeat it."""
        with suppress(Exception):  # the transaction is aborted, or its connection is lost
            if not transaction.is_active:
                return False
            if settings:
                settings.swap(transaction)
            return not transaction.execute(_SELECT, {"key": self._key})
        return False

    def _lock(self, transaction: Transaction) -> _Lock:
        """Locks the row until the transaction ends. If it has a result, that may end it."""
        # When the step was called, the job's generated defaults may not have been stored yet.
        of_input = self._attempt.lease.job.get("fingerprint", 0)
        of_arguments = int(self.arguments[:13], 16)
        self._fingerprint = str(of_input ^ of_arguments ^ self._attempt.journal.fingerprint)
        row = {"key": self._key, "job_id": self._attempt.lease.job_id, "path": self._key_path}
        settings = None
        if not transaction.is_sqlite:
            [(existed, result, hints, *current, _)] = _sql.execute(transaction.execute, _BEGIN, row)
            settings = _Settings(*current)
        elif _sql.execute(transaction.execute, _INSERT, row):
            transaction.execute(_SAVEPOINT, {})
            return _Lock(None, None)
        else:
            [(existed, result, hints)] = transaction.execute(_SELECT, {"key": self._key})
        if not existed:
            return _Lock(None, settings)
        if result is None:
            raise MisuseError(
                "its function has committed without a result: check what it has written, and then"
                f" delete the row with the key {self._key} from holdfast_steps"
            )
        self._check_history(transaction)
        fields = {"result": loads(result.encode())}
        if hints:
            fields["hints"] = loads(hints.encode())
        # The row's commit may have been canceled while it waited for a synchronous standby. A
        # standby that has this later write has that commit too.
        if not transaction.is_sqlite and transaction.execute(_TOUCH, {"key": self._key}):
            transaction.commit()
        return _Lock(fields, settings)

    def _check_history(self, transaction: Transaction) -> None:
        """Within one cluster, a fingerprint differs only by what other branches have taken."""
        [(cluster_id, fingerprint)] = transaction.execute(_ORIGIN, {"key": self._key})
        restored = cluster_id and self._cluster_id and cluster_id != self._cluster_id
        if restored and fingerprint != self._fingerprint and not self._accepts(fingerprint):
            raise _LostHistoryError(
                "it was committed before the cluster was restored, when the job had another input,"
                " signal, answer, argument or generated default: in the row of holdfast_steps with"
                f" the key {self._key}, set cluster_id to NULL to accept its result, or delete the"
                " row to run the step again"
            )

    def _accepts(self, fingerprint: str | None) -> bool:
        """If only the arguments differ, taking out the other parts leaves their old digest."""
        other_parts = int(self._fingerprint) ^ int(self.arguments[:13], 16)
        return self.accepts_digest(f"{int(fingerprint or 0) ^ other_parts:013x}")

    def _check_lost_run(self, transaction: Transaction) -> None:
        """A job that is created again after a restore has new keys, and perhaps another input."""
        if not self._restored_from_ms:
            return
        query = _LOST_IN_SQLITE if transaction.is_sqlite else _LOST_IN_POSTGRES
        parameters = {
            "job_id": self._attempt.lease.job_id,
            "path": self._key_path,
            "cluster_id": self._cluster_id,
            "ms": self._restored_from_ms,
            "format": "%Y-%m-%d %H:%M:%f",
        }
        if rows := transaction.execute(query, parameters):
            raise _LostHistoryError(
                "it has already committed, for a job with this ID that a restore of the cluster has"
                " lost: end this job with `holdfast job cancel --force`. To run the step again"
                f" instead, delete the row of holdfast_steps with the key {rows[0][0]}"
            )

    def _confirm_lease(self, supervisor: Supervisor) -> bool:
        """Returns False if the cluster is unavailable, and raises if the run must not proceed.

        It follows the lock, so a successor either waits for this run, or has fenced it.
        """
        attempt, lease = self._attempt, self._attempt.lease
        request = {"process_id": lease.job_id, "fencing_token": lease.message["fencing_token"]}
        checking = attempt.transport.call("CheckFence", request, _FENCE_SECONDS)
        confirmed = True
        try:
            status = _sql.on_io_thread(self._backend, checking)
            self._restored_from_ms = status.get("restored_from_ms", 0)
            if not status["live"]:
                lease.lose()
        except ClusterError as error:
            confirmed = False
            if error.code == "NotFound":
                lease.lose()
            elif error.code not in TRANSIENT:
                supervisor.abort(codes.REQUEST_REFUSED, f"cannot confirm the lease: {error}")
        supervisor.check_awaited()
        return confirmed

    def _storable(
        self, supervisor: Supervisor, encode: Callable[[object], Message], value: object
    ) -> Message:
        try:
            fields = encode(value)
            # It must need no value store, which the cluster may lack.
            large = fields.get("large_result")
            text = large.text if large else dumps(fields["result"])
            check_entry_value(text, beside=len(dumps(fields.get("hints"))))
        except Exception as error:
            message = f"cannot store the result of {self._path!r}: {error}"
            supervisor.abort(codes.OUTPUT_REFUSED, message)
        return fields

    def _store(self, transaction: Transaction, settings: _Settings | None, fields: Message) -> None:
        statement, left = _STORE, None
        if settings is None:
            try:
                transaction.execute(f"RELEASE {_SAVEPOINT}", {})
            except Exception as error:
                raise _sql.ended_by_function() from error
        else:
            statement += _SAME_TRANSACTION
            left = settings.swap(transaction)
        hints = dumps(fields["hints"]).decode() if "hints" in fields else None
        row = {"key": self._key, "result": dumps(fields["result"]).decode(), "hints": hints}
        row |= {"cluster_id": self._cluster_id, "fingerprint": self._fingerprint}
        if not transaction.execute(statement, row):
            raise _sql.ended_by_function()
        # The function's deferred triggers and hooks need its settings, and our trigger needs ours.
        if left and left != settings:
            transaction.execute(_CHECK_RESULT, {})
            left.swap(transaction)

    async def look(self, supervisor: Supervisor) -> Message | None:
        """Waits for any run that may still commit, and returns the stored result if there is one.

        If it cannot tell, it ends the attempt and raises CancelledError.
        """
        problems: list[Exception] = []
        deadline = now() + _LOOK_SECONDS
        looking = supervisor.start(self._read_until_success(problems))
        try:
            while not looking.done() and now() < deadline:
                supervisor.check_attempt()
                await asyncio.wait([looking], timeout=_CHECK_SECONDS)
        finally:
            timed_out = looking.cancel()
        outcome = None if timed_out else looking.result()
        if isinstance(outcome, MisuseError):
            supervisor.abort(_code_of(outcome), f"step {self._path!r}: {outcome}")
        if timed_out or isinstance(outcome, Exception):
            reason = text_of(problems[-1]) if problems else "the database has not responded"
            message = f"cannot tell whether step {self._path!r} has committed: {reason}"
            supervisor.abort(codes.DATABASE_UNAVAILABLE, message)
        return outcome

    async def _read_until_success(self, problems: list[Exception]) -> Message | Exception | None:
        """Returns an error that waiting does not repair."""
        bridge, delays = self._backend.bridge, backoffs()
        while True:
            try:
                if bridge:
                    return await bridge.enter(self._read)
                return await in_thread(self._read, reuse=self._attempt.reuse_threads)
            except Exception as error:
                problems.append(error)
                if isinstance(error, MisuseError | NoTablesError):
                    return error
                if len(problems) == 1 and not _sql.is_conflict(error):
                    message = "job %s: failed to look for the result of step %r; will retry: %r"
                    log.warning(message, self._attempt.lease.job_id, self._path, error)
            await asyncio.sleep(next(delays))

    def _read(self) -> Message | None:
        with self._backend.begin() as transaction:
            return self._lock(transaction).stored
