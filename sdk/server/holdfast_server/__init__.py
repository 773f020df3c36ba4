"""The holdfast binary, for tests and development without Go or Docker."""

import sys
from pathlib import Path

__all__ = ["binary"]


def binary() -> Path:
    """Returns the path of the holdfast executable."""
    name = "holdfast.exe" if sys.platform == "win32" else "holdfast"
    return Path(__file__).resolve().parent / "bin" / name
