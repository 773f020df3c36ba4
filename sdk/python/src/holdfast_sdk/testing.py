"""Real nodes for tests. With pytest, use the fixture `holdfast_cluster`."""

import contextlib
import contextvars
import functools
import hashlib
import importlib
import importlib.util
import os
import random
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Self

from ._jobs.prompts import valid_approvers
from ._runtime import io
from ._testing import replay_test
from ._testing.kills import CrashTest
from ._testing.time_skipping import SkippingClock
from ._transport.credentials import Credentials
from ._transport.transport import Transport
from ._values.codec import Duration
from ._worker.app import Holdfast
from ._worker.worker import Worker

__all__ = ["Cluster", "find_binary", "replay", "run_with_kills"]

_START_TRIES = 3
# The lease of a killed worker expires within this time.
_ADVANCE_SECONDS = 45
_RELAY_START_SECONDS = 60


def find_binary() -> Path:
    """Returns the server from HOLDFAST_BIN, the package holdfast_server, or PATH, in that order."""
    if configured := os.environ.get("HOLDFAST_BIN"):
        return Path(configured)
    if importlib.util.find_spec("holdfast_server"):
        return Path(importlib.import_module("holdfast_server").binary())
    if found := shutil.which("holdfast"):
        return Path(found)
    raise FileNotFoundError(
        "no holdfast binary: set HOLDFAST_BIN, install the holdfast-server wheel, or add it to PATH"
    )


def replay(app: Holdfast, history: str | bytes) -> None:
    """Runs the app's handler against a recorded job, and raises AssertionError unless it fits.

    `history` is the output of `holdfast job history ID --output json`. No step's function runs, and
    no cluster is needed, only the binary. Meanwhile, the app's own calls to a cluster fail.
    """
    replay_test.run(find_binary(), _environment(), app, history)


class Cluster:
    """A context manager that runs `holdfast dev` on free loopback ports, with temporary data."""

    urls: list[str]
    """The nodes' HTTP addresses, for `Holdfast(nodes)` or HOLDFAST_HTTP."""
    addrs: list[str]
    """The nodes' gRPC addresses, for HOLDFAST_ADDRS."""

    def __init__(
        self, nodes: int = 1, *, time_skipping: bool = False, answer_as: Sequence[str] | None = None
    ) -> None:
        """With `time_skipping`, awaiting a job skips ahead while all jobs wait. See `advance`.

        With `answer_as`, questions may have approvers, and every answer is given under these full
        names: first the person, such as "oidc/corp/ann", and then their groups.
        """
        if time_skipping and nodes != 1:
            raise ValueError(f"a cluster that skips time has one node, got {nodes}")
        self._nodes, self._time_skipping = nodes, time_skipping
        self._answer_as = valid_approvers(answer_as, "answer_as") or []
        self._resources = contextlib.ExitStack()

    def __enter__(self) -> Self:
        output = ""
        # Another process may take a port before the node binds it.
        for _ in range(_START_TRIES):
            with contextlib.ExitStack() as resources:
                log = resources.enter_context(tempfile.TemporaryFile("w+"))
                if self._start(resources, log):
                    self._resources = resources.pop_all()
                    return self
                log.seek(0)
                output = log.read()
        raise RuntimeError(f"`holdfast dev` did not start:\n{output}")

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def _start(self, resources: contextlib.ExitStack, log: Any) -> bool:
        ports = _free_ports(2 * self._nodes)
        self.addrs = [f"127.0.0.1:{port}" for port in ports[: self._nodes]]
        self.urls = [f"http://127.0.0.1:{port}" for port in ports[self._nodes :]]
        flags: dict[str, object] = {
            "nodes": self._nodes,
            "base-port": ports[0],
            "http-port": ports[self._nodes],
            "data-dir": resources.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-")),
        }
        if self._time_skipping:
            flags["time-skipping"] = "true"
        arguments = [f"--{name}={value}" for name, value in flags.items()]
        arguments += [f"--answer-as={name}" for name in self._answer_as]
        process = subprocess.Popen(
            [find_binary(), "dev", *arguments],
            env=_environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
        )
        resources.enter_context(process)
        resources.callback(process.kill)  # the data is about to be deleted
        # `dev` exits if it is not ready within a minute.
        return any(line.startswith("ready:") for line in process.stdout or ())

    def advance(
        self,
        by: timedelta = timedelta(0),
        *,
        wait: bool = True,
        timeout: Duration = _ADVANCE_SECONDS,
        **units: float,
    ) -> None:
        """Skips time, such as `days=3`. Timers, deadlines, backoffs and schedules fire in order.

        Before each of them, and at the end, it waits until no job is ready or running, unless
        `wait` is false. It raises TimeoutError if the whole call exceeds `timeout` in real time.
        """
        io.block_on(self._clock().advance(by + timedelta(**units), wait, timeout))

    async def advance_async(
        self,
        by: timedelta = timedelta(0),
        *,
        wait: bool = True,
        timeout: Duration = _ADVANCE_SECONDS,
        **units: float,
    ) -> None:
        """Like `advance`, for a test whose event loop also runs the worker."""
        await io.call(self._clock().advance(by + timedelta(**units), wait, timeout))

    def now(self) -> datetime:
        """Returns the cluster's time in UTC, which is real time plus all that was skipped."""
        return io.block_on(self._clock().now())

    def _clock(self) -> SkippingClock:
        if not self._time_skipping:
            raise RuntimeError("this cluster runs in real time: use Cluster(time_skipping=True)")
        return SkippingClock(Transport(self.urls, Credentials(), cluster=""))

    @contextlib.contextmanager
    def connect(self, app: Holdfast) -> Iterator[None]:
        """Points an app at this cluster for the block, whatever it is configured with."""
        previous = vars(app).get("_transport")
        app._transport = Transport(self.urls, Credentials(), cluster="")
        try:
            yield
        finally:
            del app._transport
            if previous:
                app._transport = previous

    @contextlib.contextmanager
    def worker(self, app: Holdfast, **options: Any) -> Iterator[None]:
        """Connects an app, and runs its worker in a thread for the block.

        `options` are those of `Worker`. By default, handlers are interrupted when the block ends.
        They see the caller's context variables, such as an enclosing `agent.override`.
        Each workflow is replayed once more before it completes, and fails if that differs.
        The worker ignores `keep_in_memory`, so that every suspension tests a replay.
        """
        worker = Worker(app, **{"drain_timeout": 0, **options})
        worker._verifies = True
        if self._time_skipping:
            io.block_on(self._clock().declare(list(app._schedules)))
        with self.connect(app), ThreadPoolExecutor(1, "holdfast-worker") as thread:
            running = thread.submit(contextvars.copy_context().run, worker.run)
            try:
                yield
            finally:
                worker.stop()
                running.result()

    @contextlib.contextmanager
    def relay(self, url: str) -> Iterator[None]:
        """Runs `holdfast outbox run` for the block, which begins when the tables exist.

        `url` is postgres://… or sqlite:FILE. It must be that of a test database, because the relay
        adopts it even if it belongs to another cluster. A missing SQLite file is created.
        """
        # The relay itself takes a missing file for a typo. Three slashes would be ambiguous.
        if file := re.fullmatch(r"sqlite:(?!//|:)([^?]+)", url):
            with contextlib.suppress(FileExistsError):
                Path(file[1]).touch(exist_ok=False)
        name = f"test-{hashlib.sha256(url.encode()).hexdigest()[:16]}"
        flags = ["--adopt", f"--name={name}", f"--addrs={','.join(self.addrs)}"]
        with contextlib.ExitStack() as resources:
            log = Path(resources.enter_context(tempfile.TemporaryDirectory()), "log")
            process = subprocess.Popen(
                [find_binary(), "outbox", "run", *flags],
                env=_environment() | {"HOLDFAST_OUTBOX_URL": url},
                stdin=subprocess.DEVNULL,
                stderr=resources.enter_context(log.open("wb")),
            )
            resources.enter_context(process)
            resources.callback(process.terminate)  # it releases the lease for the next relay
            deadline = time.monotonic() + _RELAY_START_SECONDS
            while " holder=" not in log.read_text(errors="replace"):
                if process.poll() is not None or time.monotonic() > deadline:
                    output = log.read_text(errors="replace")
                    raise RuntimeError(f"`holdfast outbox run` did not start:\n{output}")
                time.sleep(0.01)
            yield


def run_with_kills(
    app: Holdfast,
    scenario: Callable[[Cluster], object],
    *,
    only: str | None = None,
    answer_as: Sequence[str] | None = None,
    **options: Any,
) -> None:
    """A crash test, which finds the effects that are repeated or lost when a worker dies.

    It calls `scenario` once plainly, and once for each kill point: just before and just after each
    of the worker's writes. There the worker is killed, and a second one takes over. Each run has an
    empty cluster that skips time, to which the app is connected. The scenario, which may be async,
    resets its fakes, submits jobs, waits for all of them, and asserts on their effects.

    Raises AssertionError with the first kill point that fails. Pass that as `only` to run it alone.
    `answer_as` is that of `Cluster`, and `options` are those of `Worker`. It blocks, so call it
    from a test that is not async.
    """
    __tracebackhide__ = True
    new_cluster = functools.partial(Cluster, time_skipping=True, answer_as=answer_as)
    CrashTest(new_cluster, app, scenario, options).run(only)


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}


def _free_ports(count: int) -> range:
    """Returns consecutive ports below the range that systems use for outgoing connections."""
    for _ in range(100):
        first = random.SystemRandom().randrange(15000, 32000)  # tests may seed the global generator
        with contextlib.suppress(OSError), contextlib.ExitStack() as sockets:
            for port in range(first, first + count):
                sockets.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return range(first, first + count)
    raise OSError("cannot bind a port on 127.0.0.1")
