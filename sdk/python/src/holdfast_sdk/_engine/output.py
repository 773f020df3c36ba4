"""Holds back the stream text of a handler that is being replayed. Any thread may write."""

from __future__ import annotations

from collections import deque

from .._leasing.text import MAX_PENDING_BYTES, Piece, Sender, TextQueue
from .._runtime.lazy import Lazy
from .frames import Frame
from .held_lines import HeldLines
from .state import AttemptState


class Output(TextQueue):
    _held = Lazy[deque[Piece]](lambda _: deque())

    def __init__(self, attempt: AttemptState, sender: Sender) -> None:
        super().__init__(attempt.lease, sender)
        self._attempt = attempt
        # The current run of the handler.
        self._calls = self._named_calls = 0
        self._ahead: set[str] = set()
        """The recorded calls that it has yet to reach. It is replaying as long as there are any."""
        self._diverged = False
        """It has started something new, and `end_replay` is due."""
        self._held_bytes = 0
        self.lines = HeldLines()
        """Those of the application's own loggers."""

    # Following the handler's replay, on the worker's event loop.

    def begin_replay(self) -> None:
        with self._lock:
            self._calls, self._named_calls, self._diverged = 0, 0, False
            self._ahead = self._attempt.journal.replayable()
            self._discard_held()
            if self.lines.released:
                self.lines = HeldLines()

    def replays(self, frame: Frame) -> bool:
        """Reports whether a function is the handler, and is before a recorded call. Thread-safe."""
        attempt = self._attempt
        behind = bool(self._ahead) and not self.lines.released
        return frame is attempt.root and behind and attempt.cancel_reason is None

    def note_call(self, frame: Frame, path: str = "", starts: bool = False) -> None:
        """Notes a durable call, and whether it `starts` something that the journal lacks."""
        with self._lock:
            if not frame.caller:
                self._calls += 1
                self._named_calls += bool(path)
            # A step that has no record yet may contain calls that have one.
            holds = self._held_bytes or self.lines
            inside = starts and holds and any(p.startswith(f"{path}/") for p in self._ahead)
            if inside or path in self._ahead:
                self._ahead.discard(path)
                self._discard_held()  # the attempt that recorded the call has stored that text
                self.lines.drop()
            if starts and self._ahead and not self._diverged:
                self._diverged = True
                # The other branches of a gather may be about to reach recorded calls.
                self._attempt.loop.call_soon(self.end_replay)
        if starts:  # outside of the lock, because it runs the application's logging handlers
            self.lines.release()

    def end_replay(self) -> None:
        """Sends the held text, which turns out to be new."""
        if not (self._ahead or self._held_bytes or self._diverged):
            return
        with self._lock:
            self._ahead, self._diverged = set(), False
            for piece in self._held:
                self._queue(piece)
            self._discard_held()

    def _discard_held(self) -> None:
        vars(self).pop("_held", None)
        self._held_bytes = 0

    # Writing.

    def write_line(self, frame: Frame, stream: str, line: str) -> None:
        """Like `write`, but it drops the line instead of waiting for room."""
        if text := self.admit_line(line):
            self.write(frame, stream, text, wait=False)

    def write(self, frame: Frame, stream: str, text: str, wait: bool = True) -> None:
        attempt = self._attempt
        if not self._admit(stream, wait):
            return
        with self._lock:
            # A step that outlasts the handler may still be recorded, and then needs all its text.
            gone = attempt.lease.released or attempt.lease.lost
            stopped = gone if frame.caller else not attempt.handler_counts
            self.abandoned |= stopped and attempt.lease.lost
            if stopped or frame.finished:
                return
            if self._diverged:
                self.end_replay()
            for piece in frame.writer.split(stream, frame.path or self._handler_source(), text):
                (self._hold if self._ahead and not frame.caller else self._queue)(piece)

    def _handler_source(self) -> str:
        """A worker in another language goes by the second number."""
        return f"/{self._calls}@{self._named_calls}" if self._named_calls else f"/{self._calls}"

    def _hold(self, piece: Piece) -> None:
        self._held.append(piece)
        self._held_bytes += piece.size
        while self._held_bytes > 2 * MAX_PENDING_BYTES:  # the stream would drop it too
            self._held_bytes -= self._held.popleft().size
