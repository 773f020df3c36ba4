"""The log lines that a replay holds until it knows whether an earlier run has logged them."""

import threading
from collections.abc import Callable

from .._runtime.io import log

_MAX_LINES = 1000


class HeldLines:
    """Belongs to one run of the handler. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # a finalizer may log while its thread is inside
        self._lines: list[Callable[[], object]] = []
        self.released = False
        """The run has started something new, or is over."""

    def __len__(self) -> int:
        return len(self._lines)

    def hold(self, emit: Callable[[], object]) -> bool:
        """Returns false if the caller has to log the line itself."""
        with self._lock:
            holds = not self.released and len(self._lines) < _MAX_LINES
            if holds:
                self._lines.append(emit)
            return holds

    def drop(self) -> None:
        """The run has reached a recorded call, so an earlier one has passed these lines."""
        with self._lock:
            self._lines.clear()

    def release(self) -> None:
        """Logs the lines after all, and holds no more."""
        with self._lock:
            lines, self._lines, self.released = self._lines, [], True
        for emit in lines:
            try:
                emit()
            except Exception:  # the application's filter must not fail an unrelated call
                log.exception("failed to log a line that a replay had held")
