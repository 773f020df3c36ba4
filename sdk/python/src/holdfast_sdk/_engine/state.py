"""What the parts of an attempt share: its lease, its frames, and whether it has to stop."""

import asyncio
import functools
import math
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, NoReturn

from .._errors import fault
from .._jobs.journal import Journal, idempotency_key
from .._jobs.kinds import Kind
from .._jobs.meter import Meter
from .._leasing.leases import Lease
from .._runtime.io import log, now
from .._runtime.lazy import Lazy
from .._values.codec import Message
from .delays import Delays
from .frames import CallState, Frame, Position
from .tasks import Tasks, track_tasks

RELEASE: Message = {"release": True}
RESTART: Message = {}


class AttemptState(ABC):
    """All methods run on the worker's event loop, unless they say otherwise."""

    unrecorded = Lazy[set[Frame]](lambda _: set())
    """The runs of steps that have begun, until their outcomes are queued."""

    def __init__(
        self, lease: Lease, kind: Kind, delays: Delays, worker_stopping: Callable[[], bool]
    ) -> None:
        self._worker_stopping = worker_stopping
        self.loop = asyncio.get_running_loop()
        self.loop_thread = threading.get_ident()
        self.lease, self.kind, self.delays = lease, kind, delays
        self.began = now()
        self.timeout: float = lease.job.get("timeout_ms", 0) / 1000 or math.inf
        self.replay_timeout = min(delays.expiry, self.timeout / 8)
        self.strict: bool = lease.job["strict"]
        self.versioned = bool(lease.job.get("handler_version"))
        """Unlike `strict`, it never changes."""
        self.journal = Journal()
        track_tasks(self.loop)
        self.tasks = Tasks()
        self.root = Frame(self)
        self.cancel_received = False
        self.may_linger = False
        """A request for a provisional suspension is in flight."""
        self.lingering = False
        """The job has been suspended provisionally, and the handler keeps running."""
        self.closed = False
        """The attempt stores no more warnings."""
        self.yielded = False
        """The attempt is giving up its slot, and stores nothing more."""
        self.looks = 0
        """How many steps are looking for their committed results, or asking about the timeout."""
        self._verdict: Message | None = None
        """How the attempt ends, whatever the handler does from now on."""
        self._shut_down = False
        """That verdict is only due to a shutdown, which has found a sync handler running."""
        self._running: set[Frame] = set()
        self._drained: asyncio.Event | None = None
        """It exists while a restart waits for the steps that are running."""

    def add_task(self, task: asyncio.Task[Any], frame: Frame) -> None:
        self.tasks.add(task, frame)

    def idempotency_key(self, path: str) -> str:
        job, path = self.lease.job, self.journal.key_path(path)
        return idempotency_key(job.get("key_id") or self.lease.job_id, job["epoch"], path)

    def step_in_flight(self) -> bool:
        running = any(f.returned or (f.caller and not f.calls) for f in self._running)
        return running or self.looks > 0

    def frames(self) -> list[Frame]:
        """Returns the handler, and the functions of the steps that are running. Thread-safe."""
        return [self.root, *(frame for frame in self._running.copy() if frame.caller)]

    def running_steps(self) -> list[str]:
        return [frame.path for frame in self.frames()[1:]]

    @property
    def in_handler(self) -> bool:
        """The handler, or the function of one of its steps, has been called and not returned."""
        return bool(self._running)

    @property
    def halted(self) -> bool:
        return self._verdict is not None

    @property
    def draining(self) -> bool:
        """A restart is waiting for the steps that are running. No call starts or returns."""
        return self._verdict is RESTART and self._drained is not None

    @property
    def unwinding(self) -> bool:
        """The handler and its steps have to stop now."""
        return self.halted and not self.draining

    @property
    def verdict(self) -> Message | None:
        """The outcome for FinishJobs, if the handler no longer has a say in it."""
        return None if self._verdict is RESTART else self._verdict

    def deadline_for(self, since: float) -> float:
        """Returns when a wait of the replay has to end, because an attempt timeout is a failure."""
        return since + (self.began + self.timeout - since) * 0.8

    @property
    def short_of_time(self) -> bool:
        return now() >= self.deadline_for(self.began)

    @property
    def outlives_lease(self) -> bool:
        return self.lingering or self.may_linger

    def is_overdue(self) -> bool:
        if self.root.runner is None:
            return False
        if self.outlives_lease:
            return self.halted
        return self.lease.released or self.lease.lost

    def busy_function(self) -> tuple[str, asyncio.Task[None] | None]:
        frames = self.frames()
        frame = next((each for each in frames if not each.calls), frames[0])
        return frame.description, frame.runner

    def hands_back(self, meter: Meter | None) -> bool:
        """Reports whether a step is left to another worker, as a shutdown may cut off its only run.

        An at-most-once or canceled job may get no other attempt.
        """
        if not (meter and meter.needs.once and self._worker_stopping()):
            return False
        return not (self.lease.job["confirm_start"] or self.cancel_requested)

    # The cancellation of the job.

    @property
    def cancel_requested(self) -> bool:
        return self.lease.cancel_reason is not None

    @property
    def cancel_withheld(self) -> bool:
        """A strict replay has yet to reach the point at which the handler receives the request."""
        return self.cancel_requested and self.strict and not self.cancel_received

    @functools.cached_property
    def catch_up_deadline(self) -> float:
        """When a canceled job stops waiting for its replay. Its cleanup needs most of its time."""
        share: float = self.lease.job.get("cleanup_ms", 0) / 4000
        return now() + (share or self.delays.expiry)

    @property
    def cancel_reason(self) -> str | None:
        """None until the handler has received it. It is thread-safe."""
        reason = self.lease.cancel_reason
        return None if reason is None or self.cancel_withheld else reason

    def cancel_reaches(self, where: Position) -> bool:
        """Reports whether a cancellation, even a withheld one, prevents new calls at a position."""
        return self.lease.cancel_reason is not None and where.cleanup is None

    # Stopping the handler.

    def halt(self, verdict: Message, *, shut_down: bool = False) -> None:
        """Ends the attempt: no further step starts, and what the handler returns is ignored."""
        # This comes first, or a handler's thread that sees the verdict would drop its text.
        self._shut_down = shut_down
        if self._verdict is None or self._verdict is RESTART:
            self._verdict = verdict
            # The caller may be the handler's task, which must not get two CancelledErrors.
            self.loop.call_soon_threadsafe(self._stop_run, self.root)

    def stop(self) -> None:
        self.halt(RELEASE)

    def shut_down(self) -> bool:
        """Like `stop`. Returns whether the handler is sync, and so may still succeed unawares."""
        if self.root.finished:
            return False
        in_thread = self.root.task is None and not self.halted
        self.halt(RELEASE, shut_down=in_thread)
        return in_thread

    @property
    def handler_counts(self) -> bool:
        """The handler's text and result may still be stored. It is thread-safe."""
        return not self.halted or (self._shut_down and not self.root.told)

    def fail(self, code: str, message: str) -> None:
        """Fails the attempt in a way that the handler cannot catch."""
        log.warning("job %s: %s: %s", self.lease.job_id, code, message)
        self.halt({"failure": fault(code, message)})

    def abort(self, where: Position, code: str, message: str) -> NoReturn:
        self.fail(code, message)
        frame = where.frame
        if threading.get_ident() == self.loop_thread and frame.task is asyncio.current_task():
            frame.canceler = lambda: None  # a second CancelledError would cut off its `finally`
        self.tell(where, self.root)

    def interrupter(self, where: Position) -> Frame | None:
        """Returns the outermost frame whose interruption reaches this position, if any."""
        if self.unwinding or not (self.lease.trusted() or self.lingering):
            return self.root
        if where.cleanup is None and self.cancel_reason is not None:
            return self.root
        outermost = None
        for frame in where.frame.chain():
            if frame is where.cleanup:
                break
            outermost = frame if frame.interrupted else outermost
        return outermost

    def obstacle(self, where: Position) -> Frame | None:
        """Returns the frame that prevents new calls, if any. It is thread-safe."""
        if self.halted:
            return self.root
        return self.interrupter(where) or where.frame.innermost_returned()

    def check(self, where: Position) -> None:
        """Raises CancelledError if nothing may start at this position. It is thread-safe."""
        if obstacle := self.obstacle(where):
            self.tell(where, obstacle)

    def check_interrupted(self, where: Position) -> None:
        """Raises CancelledError if the code at this position has to stop. It is thread-safe."""
        if obstacle := self.interrupter(where) or where.frame.innermost_returned():
            self.tell(where, obstacle)

    def check_halted(self, where: Position) -> None:
        if self._verdict is not None:
            self.tell(where, self.root)

    def tell(self, where: Position, obstacle: Frame) -> NoReturn:
        self.mark_told(where, obstacle)
        raise asyncio.CancelledError("the job was suspended, canceled or interrupted")

    def mark_told(self, where: Position, obstacle: Frame) -> None:
        for frame in where.frame.chain():
            frame.told |= not frame.returned
            if frame is obstacle:
                break

    # What a part needs from the parts above it.

    @property
    def lenient(self) -> bool:
        """An operator has run `job release --lenient`, so some mistakes are only warnings."""
        return self.versioned and not self.strict

    @abstractmethod
    def warn(self, code: str, message: str, place: str = "") -> None:
        """Logs a warning and shows it on the job, once for each place. Any thread may call it.

        `place` is usually a path, and defaults to the message.
        """

    @abstractmethod
    def accept(self, status: Message) -> bool:
        """Applies the status from AdvanceJobs, and returns whether the attempt is still running."""

    @abstractmethod
    def try_yield(self, blocked_at: float, needs_store: bool) -> bool:
        """Postpones a job that waits for room or for the value store, unless that repeats work.

        The jobs that would free the room may need its slot, so otherwise it lends that.
        Returns whether it has yielded.
        """

    @abstractmethod
    def has_slot(self) -> bool:
        """Reports whether `reclaim_slot` has nothing to reclaim."""

    @abstractmethod
    async def reclaim_slot(self) -> None:
        """Returns when the handler may proceed after it has lent its slot."""

    @abstractmethod
    def restart(self) -> None:
        """Runs the handler again, once the steps that are running have had time to finish."""

    @abstractmethod
    def carry_on(self, frame: Frame, to_step: bool = False) -> None:
        """Records the calls that a function has given up, so that no replay makes them."""

    @abstractmethod
    def after_strike(self, frame: Frame) -> None:
        """Keeps a function from carrying on after a timeout that only its replay has had."""

    @abstractmethod
    def withheld_until(self, call: CallState) -> float | None:
        """Returns until when an outcome is withheld, or None if it is not."""

    @abstractmethod
    def review_cancellation(self) -> float:
        """Calls `receive_cancellation` if that is due, and otherwise returns when to look again."""

    @abstractmethod
    def receive_cancellation(self) -> None:
        """Lets the handler receive the cancel request."""

    @abstractmethod
    def stop_obstructed(self) -> None:
        """Interrupts the waits and steps that may not proceed, and that no cancel has reached."""

    @abstractmethod
    def _stop_run(self, root: Frame) -> None:
        """Interrupts the run of the handler that has been halted."""
