"""Tells the SDK's stack frames from those of the application."""

from types import FrameType

_SDK_PREFIX = __name__.removesuffix("_runtime.stack")


def is_ours(frame: FrameType) -> bool:
    return f"{frame.f_globals.get('__package__')}.".startswith(_SDK_PREFIX)
