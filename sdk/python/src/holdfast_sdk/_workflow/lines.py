"""Finds the lines of the application that an error message should name."""

import itertools
import sys
import sysconfig
import traceback
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any

from .._runtime.stack import is_ours
from .loop import Loop

_LIBRARIES = (*map(sysconfig.get_path, ("stdlib", "purelib", "platlib")), "<frozen")
_MAX_LINES = 5

applications: set[str] = set()
"""The packages that declare workflows. They may be installed among the libraries."""


def package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def is_application(frame: FrameType) -> bool:
    in_library = frame.f_code.co_filename.startswith(_LIBRARIES) or is_ours(frame)
    return not in_library or package_of(frame) in applications


def stack() -> Iterator[FrameType]:
    """Yields the frames of the current callback or thread, innermost first."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))
    return itertools.takewhile(lambda frame: frame.f_code is not Loop.take_turn.__code__, frames)


def first_line(frames: Iterable[FrameType]) -> str:
    frame = next(filter(is_application, frames), None)
    return f"{frame.f_code.co_filename}:{frame.f_lineno}" if frame else ""


def waiting_lines(loop: Loop) -> str:
    """Returns where the workflow's tasks are waiting."""
    lines = {}
    for task in list(loop.tasks):
        frames = []
        coroutine: Any = task.get_coro()
        while frame := getattr(coroutine, "cr_frame", None):
            frames.append(frame)
            coroutine = coroutine.cr_await
        if line := first_line(reversed(frames)):
            lines[line] = True
    return ", ".join(list(lines)[:_MAX_LINES]) or "its end"
