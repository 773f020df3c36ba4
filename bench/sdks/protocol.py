"""The Python side of the protocol that ../sdks_process.go describes."""

import json
import platform
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field
from importlib.metadata import version


@dataclass(frozen=True)
class Request:
    prefix: str
    handlers: int
    prefetch: bool
    jobs: int
    callers: int
    steps: int
    seconds: float


@dataclass
class Report:
    """What happened during one request. Threads may share it, because it is only appended to."""

    executions: list[tuple[int, int]] = field(default_factory=list)
    results: list[tuple[int, int]] = field(default_factory=list)
    returned_ms: list[float] = field(default_factory=list)
    latencies_ms: list[float] = field(default_factory=list)
    took_ms: float = 0


def now_ms() -> float:
    return time.perf_counter() * 1000


def until(seconds: float) -> Iterator[None]:
    """Yields at least once, and then until the time has passed."""
    deadline = now_ms() + seconds * 1000
    yield
    while now_ms() < deadline:
        yield


def versions(*distributions: str) -> str:
    python = f"{platform.python_implementation()} {platform.python_version()}"
    return ", ".join([*(f"{name} {version(name)}" for name in distributions), python])


def serve(settings: str, measure: Callable[[Request], Report]) -> None:
    print(json.dumps(settings), flush=True)
    for line in sys.stdin:
        print(json.dumps(asdict(measure(Request(**json.loads(line))))), flush=True)
