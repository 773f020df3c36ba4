"""Generates workflows from seeds, and interprets them. It uses only the public API.

    @app.workflow("generated")
    async def generated(run, seed: int) -> list[int]:
        return await interpret(generate(seed), run, MyWorld())

`world.py` says what a world has to do. A program may complete or fail, but it always ends. No delay
in it exceeds three seconds.
"""

import asyncio
import builtins
import contextlib
import itertools
import random
from typing import NamedTuple

from holdfast_sdk import Backoff, StepError

from .world import SIGNAL, Calls

STEPS = ["step", "step", "risky", "risky", "risky", "sql", "sql", "once", "limited"]
WAITS = ["sleep", "timer", "signal", "timed_signal", "question", "child", "select", "all", "settle"]
LEAVES = [*STEPS, *STEPS, *WAITS, "spawn", "yield", "locked", "locked", "timed_step"]
PARALLEL = ["gather", "collect", "task_group", "race", "as_completed", "limiter", "map", "map"]
CLEANUPS = ["cleanup", "undo", "protected"]
BLOCKS = ["sequence", "branch", "fallback", "timeout", "wait_for", "abandon", *CLEANUPS]
# A worker waits for the first two in memory, and suspends the job for the others.
DELAYS = [0.02, 0.1, 0.3, 1]


class Statement(NamedTuple):
    kind: str
    number: int
    delay: float
    tolerant: bool
    """Its errors are ignored."""
    parts: list

    def __str__(self):
        parts = f"({', '.join(map(str, self.parts))})" if self.parts else ""
        return f"{self.kind} {self.number}{'?' if self.tolerant else ''}{parts}"


class Program(NamedTuple):
    body: Statement
    shares: bool
    """Calls are named by a shared counter and get all results so far, so every race matters."""


def generate(seed, depth=3):
    rng = random.Random(seed)
    numbers = itertools.count()
    tolerance = rng.choice([0, 0.2, 0.7])

    def statement(level):
        number = next(numbers)
        if level == depth or rng.random() < 0.35 * level:
            kind, count = rng.choice(LEAVES), 0
        else:
            kind = rng.choice(PARALLEL + BLOCKS)
            count = rng.choice([2, 2, 3]) if kind in PARALLEL else 2
        parts = [statement(level + 1) for _ in range(count)]
        return Statement(kind, number, rng.choice(DELAYS), rng.random() < tolerance, parts)

    return Program(statement(0), shares=rng.random() < 0.5)


async def interpret(program, run, world, note_winner=lambda race, path: None):
    """Returns the results of the calls, in the order in which the workflow got them."""
    interpreter = Interpreter(Calls(run, world), program.shares, note_winner)
    await interpreter.execute(program.body)
    return list(interpreter.results)


async def collect(awaitables):
    """Waits for all of them, and then raises their errors."""
    results = await asyncio.gather(*awaitables, return_exceptions=True)
    if errors := [result for result in results if isinstance(result, Exception)]:
        raise builtins.ExceptionGroup("some have failed", errors)


class Interpreter:
    def __init__(self, calls, shares, note_winner):
        self.results = []
        self._calls = calls
        self._shares = shares
        self._note_winner = note_winner
        self._counter = itertools.count()
        self._lock = asyncio.Lock()
        self._errors = (StepError, TimeoutError, builtins.ExceptionGroup)

    async def execute(self, statement):
        try:
            if statement.kind in STEPS:
                await self._step(statement, statement.kind)
            else:
                await getattr(self, f"_{statement.kind}")(statement)
        except self._errors:
            if not statement.tolerant:
                raise

    def _name(self, statement, word):
        return f"{word} {next(self._counter) if self._shares else statement.number}"

    def _only_call_of(self, statement):
        """Returns the path of a statement that is one call with a fixed name, or None."""
        if self._shares or statement.kind not in (*STEPS, "timer", "signal", "question", "child"):
            return None
        path = self._calls.path_of(self._name(statement, statement.kind))
        return f"{path}/{SIGNAL}" if statement.kind == "signal" else path

    def _argument(self):
        return tuple(self.results) if self._shares else ()

    def _start(self, statements):
        return [asyncio.create_task(self.execute(each)) for each in statements]

    # Calls.

    async def _step(self, statement, kind, **options):
        name = self._name(statement, kind)
        options |= {"attempts": 2, "backoff": Backoff(first=statement.delay)}
        self.results.append(await self._calls.step(name, self._argument(), kind, **options))

    async def _timed_step(self, statement):
        kind = "sql" if statement.number % 2 else "limited"
        await self._step(statement, kind, timeout=statement.delay)

    async def _locked(self, statement):
        async with self._lock:
            await self._step(statement, "risky")

    async def _yield(self, statement):
        await asyncio.sleep(0)

    async def _sleep(self, statement):
        await asyncio.sleep(statement.delay)

    async def _timer(self, statement):
        await self._calls.sleep(self._name(statement, "timer"), statement.delay)

    async def _signal(self, statement, timeout=None):
        with self._calls.scope(self._name(statement, "signal")):
            self.results.append(await self._calls.wait_for(timeout=timeout))

    async def _timed_signal(self, statement):
        await self._signal(statement, statement.delay)

    async def _question(self, statement):
        name = self._name(statement, "question")
        self.results.append(await self._calls.ask(name, 3 * statement.delay))

    def _start_child(self, statement, **options):
        return self._calls.spawn(self._name(statement, "child"), self._argument(), **options)

    async def _spawn(self, statement):
        self._start_child(statement, detached=True)

    async def _child(self, statement):
        await self._read(self._start_child(statement))

    async def _read(self, future):
        self.results.append(await self._calls.result(future) or 0)

    async def _futures(self, statement):
        return [
            self._calls.signal(self._name(statement, "signal")),
            self._calls.timer(self._name(statement, "timer"), statement.delay),
            self._start_child(statement),
        ]

    async def _select(self, statement):
        futures = await self._futures(statement)
        for place in range(1 + statement.number % 2):
            winner = await self._calls.run.select(*futures)
            self._note_winner((statement.number, place), self._calls.path_of_future(winner))
            futures.remove(winner)
            await self._read(winner)

    async def _all(self, statement):
        futures = await self._futures(statement)
        await self._calls.run.all(futures)
        for future in futures:
            await self._read(future)

    async def _settle(self, statement):
        futures = [self._calls.signal(self._name(statement, "second signal"))]
        futures += await self._futures(statement)
        await self._calls.run.settle(futures)
        for future in futures:
            with contextlib.suppress(StepError):
                await self._read(future)

    # Parts that run in parallel.

    async def _gather(self, statement):
        await asyncio.gather(*self._start(statement.parts))

    async def _collect(self, statement):
        await collect(self._start(statement.parts))

    async def _task_group(self, statement):
        async with asyncio.TaskGroup() as group:
            for part in statement.parts:
                group.create_task(self.execute(part))

    async def _race(self, statement):
        tasks = self._start(statement.parts)
        done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winner = statement.parts[min(map(tasks.index, done))]
        self._note_winner(statement.number, self._only_call_of(winner))
        for task in losers:
            task.cancel()
        for task in done:
            await task

    async def _as_completed(self, statement):
        for task in asyncio.as_completed([self.execute(part) for part in statement.parts]):
            await task

    async def _limiter(self, statement):
        slots = asyncio.Semaphore(len(statement.parts) - 1)

        async def limited(part):
            async with slots:
                await self.execute(part)

        await collect(map(limited, statement.parts))

    async def _map(self, statement):
        limit = 1 if statement.delay < 0.2 else 2
        await self._calls.map(self._name(statement, "map"), statement.parts, self.execute, limit)

    # Blocks with two parts.

    async def _sequence(self, statement):
        for part in statement.parts:
            await self.execute(part)

    async def _branch(self, statement):
        await self._step(statement, "step")
        await self.execute(statement.parts[self.results[-1] % 2])

    async def _fallback(self, statement):
        try:
            await self.execute(statement.parts[0])
        except self._errors:
            await self.execute(statement.parts[1])

    async def _timeout(self, statement):
        async with self._calls.timeout(self._name(statement, "timeout"), statement.delay):
            await self._sequence(statement)

    async def _wait_for(self, statement):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.execute(statement.parts[0]), statement.delay)
        await self.execute(statement.parts[1])

    async def _cleanup(self, statement):
        try:
            await self._sequence(statement)
        finally:
            await self._calls.cleanup(self._name(statement, "cleanup"), self._release(statement))

    async def _undo(self, statement):
        try:
            await self._sequence(statement)
        except Exception, asyncio.CancelledError:
            await self._calls.cleanup(self._name(statement, "undo"), self._release(statement))
            raise

    async def _protected(self, statement):
        await self._calls.cleanup(self._name(statement, "cleanup"), self._sequence(statement))

    async def _release(self, statement):
        await self._step(statement, "step")
        await self._step(statement, "sql" if statement.number % 2 else "risky")

    async def _abandon(self, statement):
        asyncio.as_completed(self._start(statement.parts[:1]))  # a race, whose loser keeps running
        await self.execute(statement.parts[1])
