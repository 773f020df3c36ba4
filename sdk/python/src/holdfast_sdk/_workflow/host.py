"""What an attempt has of its worker: the job, its handler, and the way to the cluster."""

import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress

from .._errors import fault
from .._jobs.details import Recording
from .._jobs.journal import Journal, idempotency_key
from .._jobs.kinds import Kind
from .._jobs.middleware import Middleware
from .._leasing.leases import Lease
from .._leasing.text import Writer
from .._runtime.io import log
from .._sql.backend import Backend
from .._sql.step_rows import StepRow
from .._values.codec import Duration, Large, Message
from .._values.memory import memory_of

RELEASE: Message = {"release": True}


class Halted(Exception):  # noqa: N818 - it is not an error
    """The attempt is over, and its host has the verdict."""


class Host(ABC):
    """The abstract methods do all the I/O, so that tests can simulate a node and a database."""

    middleware: Sequence[Middleware] = ()
    recording = Recording(tracebacks=True, arguments=False)
    reuse_threads = False
    checking = False
    """A deploy check only replays the journal."""
    verifies = False
    """A test replays each workflow once more before it completes."""
    keeps = False
    """The workflow stays in memory when it is suspended."""

    def __init__(self, lease: Lease, kind: Kind) -> None:
        self.lease = lease
        self.kind = kind
        self.loop = asyncio.get_running_loop()
        self.loop_thread = threading.get_ident()
        self.journal = Journal()
        self.writes: list[Message] = []
        """The JobTurns of the journal."""
        self.paths_read: list[str] = []
        """The paths of the entries that this attempt has inherited."""
        self.uploaded: dict[str, Large] = {}
        """The large results of the latest write, which need no download."""
        self.large_memory = 0
        """The bytes that this attempt's large results take once parsed, if the workflow is kept."""
        self.progress: Message | None = None
        """The latest report, until it is sent."""
        self.functions: dict[asyncio.Task[None], str] = {}
        """The tasks of the steps that have not returned, with their paths."""
        self.news = asyncio.Event()
        self.verdict: Message | None = None
        """The outcome for FinishJobs, once the workflow no longer has a say in it."""
        self.ending = Message()
        """The status with which the node has ended the attempt."""
        lease.on_change = self.notify

    def inherit(self, page: Message) -> None:
        """Adds a part of what earlier attempts recorded."""
        for call in page.pop("journal"):
            if turns := call.get("turns"):
                self.writes.append(turns | {"sequence": call["sequence"]})
            else:
                self.journal.merge(call)
                self.paths_read.append(call["path"])

    def notify(self) -> None:
        """Wakes the attempt. Any thread may call it."""
        with suppress(RuntimeError):  # the worker has exited
            self.loop.call_soon_threadsafe(self.news.set)

    @property
    def halted(self) -> bool:
        return self.verdict is not None or not self.lease.trusted()

    def conclude(self, verdict: Message) -> None:
        """Like `stop`, for the attempt's own task, which needs no system call to be woken."""
        self.verdict = self.verdict or verdict

    def stop(self, verdict: Message = RELEASE) -> None:
        self.conclude(verdict)
        self.lease.on_change()

    def fail(self, code: str, message: str) -> None:
        log.warning("job %s: %s: %s", self.lease.job_id, code, message)
        self.stop({"failure": fault(code, message)})

    def idempotency_key(self, path: str) -> str:
        job, path = self.lease.job, self.journal.key_path(path)
        return idempotency_key(job.get("key_id") or self.lease.job_id, job["epoch"], path)

    async def large_result(self, outcome: Message) -> Large:
        path = outcome["path"]
        own = self.uploaded.pop(path, None)
        value = own or await self.download(outcome["large_value"], f"the result of {path!r}")
        if self.keeps:
            self.large_memory += memory_of(value)
        return value

    @abstractmethod
    async def advance(self, request: Message, large: Large | None, repeatable: bool) -> Message:
        """Returns the status for a JobAdvance, or raises Halted.

        `repeatable` says that another attempt could take over without running a step again.
        """

    @abstractmethod
    async def download(self, stored: Message, what: str) -> Large:
        """Raises Halted if the value is lost."""

    @abstractmethod
    async def check_timeout(self) -> None:
        """Halts the attempt if the job's total timeout has elapsed."""

    @abstractmethod
    async def needs_await(self, child_id: str) -> bool:
        """Reports whether a child has neither completed nor been canceled."""

    @abstractmethod
    def is_draining(self) -> bool: ...

    @abstractmethod
    def row(self, path: str, backend: Backend, timeout: Duration | None) -> StepRow: ...

    @abstractmethod
    def write_text(self, writer: Writer, stream: str, source: str, text: str, wait: bool) -> None:
        """Any thread may call it."""
