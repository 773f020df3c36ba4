"""What a test workflow does to the world, and what it tells an observer. It uses the public API."""

import asyncio
import contextlib
import contextvars
from typing import NamedTuple, Protocol

from holdfast_sdk import StepError

SIGNAL = "go"
CHILD_KIND = "generated-child"
LIMIT_KEY = "generated"

_prefix = contextvars.ContextVar("prefix", default="")


class Event(NamedTuple):
    """Something that workflow code has seen. Every replay has to see the same."""

    what: str
    """One of "called", "got", "failed" and "gave up"."""
    kind: str
    """One that `World.act` gets, "sql", "signal", "child", "timer", "cleanup" or "timeout"."""
    path: str
    value: object
    """The argument, the result, or the code of the failure."""
    at: float
    """The workflow's time."""


class World(Protocol):
    """Each run of the workflow's function, and so each replay, should get its own.

    For a program to end, the test has to keep sending the signal SIGNAL with distinct integers, and
    to run the jobs of CHILD_KIND, which get a tuple of integers and return an integer or fail. It
    may answer questions with integers, and put a limit on LIMIT_KEY.
    """

    def observe(self, event):
        """Is workflow code, so it must do no I/O.

        It is also called while the tasks of an attempt that is over are unwound, and in the
        rehearsals of a job that fails. `run.replaying` is true in both.
        """

    async def act(self, kind, path, argument):
        """Is the function of a step, and returns an integer that no other run has returned.

        The kind is "step" (it should succeed), "risky" (it should often fail), "once", "limited"
        (it has a permit for LIMIT_KEY) or "question" (the argument is the question's number).
        """

    def sql_step(self, run, name, path, argument, **options):
        """Is workflow code. Returns `database.step(run, name, ...)`, whose result is an integer."""


class Calls:
    """Makes the calls of a workflow, and reports them with their outcomes to its world."""

    def __init__(self, run, world):
        self.run = run
        self._world = world
        self._futures = {}

    def path_of(self, name):
        return _prefix.get() + name

    def path_of_future(self, future):
        _, name = self._futures[future]
        return self.path_of(name)

    def _observe(self, what, kind, name, value=None):
        now = self.run.now().timestamp()
        self._world.observe(Event(what, kind, self.path_of(name), value, now))

    async def _outcome(self, kind, name, awaitable, errors=StepError):
        try:
            value = await awaitable
        except errors as error:
            self._observe("failed", kind, name, getattr(error, "code", None))
            raise
        except asyncio.CancelledError:
            self._observe("gave up", kind, name)
            raise
        self._observe("got", kind, name, value)
        return value

    async def step(self, name, argument=(), kind="step", **options):
        path = self.path_of(name)
        self._observe("called", kind, name, argument)
        if kind == "once":
            options |= {"once": True, "attempts": 1}
        if kind == "limited":
            options |= {"limit_keys": [LIMIT_KEY]}
        if kind == "sql":
            step = self._world.sql_step(self.run, name, path, argument, **options)
        else:
            options |= {"returns": int}
            step = self.run.step(name, self._world.act, kind, path, argument, **options)
        return await self._outcome(kind, name, step)

    async def ask(self, name, timeout):
        path = self.path_of(name)

        async def send(number):
            await self._world.act("question", path, number)

        self._observe("called", "question", name)
        return await self._outcome("question", name, self.run.ask(name, int, send, timeout=timeout))

    async def wait_for(self, name=SIGNAL, timeout=None):
        self._observe("called", "signal", name)
        return await self._outcome("signal", name, self.run.wait_for(name, int, timeout=timeout))

    async def sleep(self, name, seconds):
        self._observe("called", "timer", name, seconds)
        await self._outcome("timer", name, self.run.sleep(name, seconds))

    # Futures. Each has to be awaited through `result`, in the scope that has started it.

    def _started(self, kind, name, argument, future):
        self._observe("called", kind, name, argument)
        self._futures[future] = kind, name
        return future

    def spawn(self, name, argument=(), **options):
        child = self.run.spawn(name, CHILD_KIND, argument, **options)
        return self._started("child", name, argument, child)

    def timer(self, name, seconds):
        return self._started("timer", name, seconds, self.run.timer(name, seconds))

    def signal(self, scope):
        with self.run.scope(scope):
            return self._started("signal", f"{scope}/{SIGNAL}", None, self.run.signal(SIGNAL, int))

    async def result(self, future):
        return await self._outcome(*self._futures[future], future)

    # Blocks.

    @contextlib.contextmanager
    def scope(self, name):
        outer = _prefix.get()
        _prefix.set(f"{outer}{name}/")
        try:
            with self.run.scope(name):
                yield
        finally:
            _prefix.set(outer)

    async def map(self, name, items, function, limit):
        async def run_item(pair):
            index, item = pair
            _prefix.set(f"{_prefix.get()}{name}/{index}/")
            return await function(item)

        return await self.run.map(name, enumerate(items), run_item, limit=limit)

    async def cleanup(self, name, awaitable):
        with self.run.cleanup():
            self._observe("called", "cleanup", name)
            await self._outcome("cleanup", name, awaitable, errors=Exception)

    @contextlib.asynccontextmanager
    async def timeout(self, name, seconds):
        self._observe("called", "timeout", name, seconds)
        try:
            async with asyncio.timeout(seconds) as timeout:
                yield
        finally:
            if timeout.expired():
                self._observe("failed", "timeout", name, seconds)
