"""What the readers of output streams get."""

from dataclasses import dataclass, field
from datetime import datetime


@dataclass(frozen=True)
class StreamChunk:
    """A piece of a stream. `Transcript` puts them together."""

    text: str
    source: str
    """The path of the step that wrote it, or "/" and a number for text from outside steps."""
    reset: bool
    """The source has run again, so its earlier text is obsolete."""
    gap: bool
    """Text before this chunk has been dropped, so all earlier text may be obsolete."""
    cursor: str
    """Resumes `follow` after this chunk, at any node."""


class Transcript:
    """The text of a stream, without that of runs that were repeated. `str` returns it."""

    def __init__(self) -> None:
        self._parts: list[tuple[str, str]] = []

    def add(self, chunk: StreamChunk) -> None:
        if chunk.gap:
            self._parts = []
        elif chunk.reset:
            self._parts = [part for part in self._parts if part[0] != chunk.source]
        self._parts.append((chunk.source, chunk.text))

    def __str__(self) -> str:
        return "".join(text for _, text in self._parts)


@dataclass(frozen=True)
class StreamToken:
    """Lets a browser read one stream of one job, and do nothing else."""

    token: str = field(repr=False)
    expires_at: datetime
