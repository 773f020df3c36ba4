"""The Python worker of the replay test: see sdk/scenarios/README.md."""

import asyncio
import contextlib
import json
import os
import random
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from holdfast_sdk import (
    Backoff,
    Future,
    Holdfast,
    PermanentError,
    RetryableError,
    Run,
    StepError,
    Worker,
)

Node = dict[str, Any]
Choices = dict[str, str]

REPORTS = os.open(os.environ["SCENARIO_REPORTS"], os.O_WRONLY | os.O_APPEND)
LARGE_BYTES = 2**20 + 1000
MOST_POLLS = 1000
BACKOFF = Backoff(first=0.05, longest=0.2)

queues: defaultdict[str, asyncio.Semaphore] = defaultdict(asyncio.Semaphore)
tasks: set[asyncio.Task[Any]] = set()


class BranchError(Exception):
    """The StepError of a branch of a race."""

    def __init__(self, branch: int) -> None:
        super().__init__(branch)
        self.branch = branch


def start(coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    """Starts a task that may never be awaited."""
    task = asyncio.create_task(coroutine)
    tasks.add(task)
    task.add_done_callback(forget)
    return task


def forget(task: asyncio.Task[Any]) -> None:
    tasks.discard(task)
    if not task.cancelled():
        task.exception()


def outcome_of(error: BaseException) -> str:
    return f"!{error.code}" if isinstance(error, StepError) else "!ended"


class Function:
    """One run of the handler or of a step's function."""

    def __init__(self, run: Run, handler: Node, run_id: str) -> None:
        self.run, self.handler, self.run_id = run, handler, run_id
        self.choices: Choices = {}
        self.later: list[Node] = []

    def report(self, what: str, name: str, value: str = "", cut: bool = False) -> None:
        source = {"handler": self.handler["number"], "run": self.run_id}
        fields = {"attempt": self.run.attempt, "type": what, "name": name, "value": value}
        line = json.dumps(source | fields | {"cut": cut, "at_ms": int(time.time() * 1000)})
        os.write(REPORTS, line.encode() + b"\n")

    async def call(self, ops: list[Node], cleanup: Node | None) -> Choices:
        steps = 0
        try:
            for node in ops:
                await self.sequence([node])
                await self.sequence(self.later)
                self.later.clear()
                steps += node["op"] == "step"
        finally:
            if cleanup and self.run.cancel_reason is not None:
                with self.run.cleanup():
                    await self.decide(cleanup, str(steps))
                    await self.sequence(cleanup.get("ops", []))
        return dict(self.choices)

    async def sequence(self, ops: list[Node]) -> None:
        for node in ops:
            try:
                await self.perform(node)
            except StepError:
                if not node.get("catch"):
                    raise

    async def perform(self, node: Node) -> None:
        match node["op"]:
            case "step":
                await self.observe(node, lambda: self.step(node))
            case "delay":
                await self.delay(node)
            case "timer" | "signal" | "child":
                await self.observe(node, lambda: self.wait(node))
            case "children":
                await self.observe(node, lambda: self.children(node))
            case "poll":
                await self.observe(node, lambda: self.poll(node))
            case "all":
                await self.all(node)
            case "background":
                await self.background(node)
            case "map":
                await self.map(node)
            case "queue":
                with self.run.scope(node["name"]):
                    async with queues[node["style"]]:
                        await self.holding(node, node["ops"])
            case "race":
                await self.race(node)
            case "timeout":
                await self.timeout(node)
            case "select":
                winners = await self.observe(node, lambda: self.select(node))
                await self.decide(node, winners)
            case "version":
                await self.version(node)
            case "fail":
                if self.run.attempt <= node["limit"]:
                    self.report("fail", node["name"])
                    raise RetryableError("flaky")
            case unknown:
                raise PermanentError("unknown_op", unknown)

    async def sleep(self, node: Node, spread: float) -> None:
        await asyncio.sleep(node.get("ms", 0) / 1000 * random.uniform(1 - spread, 1 + spread))

    async def delay(self, node: Node) -> None:
        try:
            await self.sleep(node, 0.9)
        except asyncio.CancelledError:
            self.report("between", node["name"], cut=True)
            raise

    async def observe(self, node: Node, call: Callable[[], Awaitable[str]]) -> str:
        self.report("call", node["name"])
        try:
            value = await call()
        except BaseException as error:
            cut = isinstance(error, asyncio.CancelledError)
            self.report("got", node["name"], outcome_of(error), cut)
            raise
        self.report("got", node["name"], value)
        return value

    async def step(self, node: Node) -> str:
        value = await self.run.step(node["name"], self.step_function, node)
        self.choices |= value["choices"] or {}
        return str(value["token"])

    async def step_function(self, node: Node) -> dict[str, Any]:
        name, token = node["name"], secrets.token_hex(3)
        self.report("start", name, self.run.idempotency_key)
        try:
            choices, cut = await self.effect(node)
        except BaseException as error:
            self.report("end", name, outcome_of(error), isinstance(error, asyncio.CancelledError))
            raise
        self.report("end", name, token, cut)
        if node.get("fail") == "final":
            raise PermanentError(token)
        padding = "x" * LARGE_BYTES if node.get("large") else ""
        return {"token": token, "choices": choices, "padding": padding}

    async def effect(self, node: Node) -> tuple[Choices, bool]:
        """Returns the choices of the inner operations, and whether a cancel was ignored."""
        choices: Choices = {}
        cut = False
        if "ops" in node:
            inner = Function(self.run, self.handler, self.run_id)
            choices = await inner.call(node["ops"], node.get("undo"))
        else:
            work = start(self.sleep(node, 0.3))
            try:
                await asyncio.shield(work)
            except asyncio.CancelledError:
                if not node.get("stubborn"):
                    work.cancel()
                    raise
                cut = True
                await work
        if node.get("fail") == "flaky" and random.random() < 0.5:
            self.report("fail", node["name"])
            raise RetryableError("flaky")
        return choices, cut

    def future(self, node: Node) -> Future[Any]:
        name = node["name"]
        if node["op"] == "timer":
            return self.run.timer(name, node.get("ms", 0) / 1000)
        if node["op"] == "signal":
            self.report("listen", name)
            return self.run.signal(name, bool)
        child = {"number": self.handler["number"], "ops": node["ops"]}
        return self.run.spawn(name, self.run.kind, child, attempts=0, backoff=BACKOFF)

    async def wait(self, node: Node) -> str:
        await self.future(node)
        return ""

    async def children(self, node: Node) -> str:
        children = [self.future(child) for child in node["ops"]]
        await (self.run.settle if node.get("style") == "settle" else self.run.all)(children)
        return ""

    async def poll(self, node: Node) -> str:
        child = self.future(node["ops"][0])
        for _ in range(MOST_POLLS):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(node["ms"] / 1000):
                    await child
                return ""
            if node["style"] == "settle":
                if isinstance(outcome := (await self.run.settle([child]))[0], StepError):
                    raise outcome
                return ""
        raise PermanentError("spins")

    async def all(self, node: Node) -> None:
        slots = asyncio.Semaphore(node.get("limit", 0))

        async def branch(ops: list[Node]) -> None:
            if not node.get("limit"):
                await self.sequence(ops)
                return
            await self.sequence(ops[:1])
            async with slots:
                await self.holding(node, ops[1:])

        branches = [branch(ops) for ops in node["branches"]]
        if node["style"] != "group":
            await asyncio.gather(*branches, return_exceptions=node["style"] == "settle")
            return
        try:
            async with asyncio.TaskGroup() as group:
                for each in branches:
                    group.create_task(each)
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def background(self, node: Node) -> None:
        own, other = node["branches"]
        task = start(self.sequence(other))
        try:
            await self.sequence(own)
            await task
        finally:
            if node["style"] == "scoped":
                task.cancel()

    async def holding(self, node: Node, ops: list[Node]) -> None:
        self.report("acquire", node["name"], ops[0]["name"])
        try:
            await self.sequence(ops)
        finally:
            self.report("release", node["name"], ops[0]["name"])

    async def map(self, node: Node) -> None:
        async def item(ops: list[Node]) -> None:
            await self.holding(node, ops)

        await self.run.map(node["name"], node["branches"], item, limit=node["limit"])

    async def decide(self, node: Node, choice: str) -> None:
        self.report("decide", node["name"], choice)
        self.choices[node["name"]] = choice
        suffix = "" if node.get("one_name") else f" {choice}"
        act = node["act"] | {"name": node["act"]["name"] + suffix}
        if node.get("later"):
            self.later.append(act)
        else:
            await self.sequence([act])

    async def branch(self, node: Node, index: int) -> None:
        ops = node["branches"][index]
        # The last delay of a branch that fails is a slow `finally`.
        deferred = node["style"] == "error" and ops[-1]["op"] == "delay"
        try:
            await self.sequence(ops[:-1] if deferred else ops)
        except StepError as error:
            if deferred:
                await self.delay(ops[-1])
            raise BranchError(index) from error

    async def race(self, node: Node) -> None:
        self.report("open", node["name"])
        branches = [self.branch(node, i) for i in range(len(node["branches"]))]
        if node["style"] == "error" and node["losers"] == "cancel":
            await self.decide(node, await first_error_of_group(branches))
            return
        started = [start(each) for each in branches]
        try:
            choice = await (first_error if node["style"] == "error" else first_done)(started)
            if node["losers"] in ("cancel", "abandon"):
                for task in started:
                    task.cancel()
            if node["losers"] == "cancel":
                await asyncio.wait(started)
            await self.decide(node, choice)
            if node["losers"] == "join":
                await asyncio.wait(started)
        except BaseException:
            for task in started:
                task.cancel()
            raise

    async def timeout(self, node: Node) -> None:
        self.report("open", node["name"])
        seconds, body = node["ms"] / 1000, self.sequence(node["ops"])
        shielded = None if node["losers"] == "cancel" else start(body)
        limited = asyncio.shield(shielded) if shielded else body
        choice = "ok"
        try:
            if node["style"] == "block":
                async with asyncio.timeout(seconds):
                    await limited
            else:
                await asyncio.wait_for(limited, seconds)
        except TimeoutError:
            choice = "timeout"
        await self.decide(node, choice)
        if shielded and node["losers"] == "join":
            await shielded

    async def select(self, node: Node) -> str:
        futures = [self.future(member) for member in node["ops"]]
        winners = ""
        for one, other in node["rounds"]:
            winners += str(futures.index(await self.run.select(futures[one], futures[other])))
        return winners

    async def version(self, node: Node) -> None:
        async def marker() -> str:
            return str(await self.run.version(node["name"], 1))

        if self.run.handler_version:
            await self.decide(node, str(self.run.handler_version))
        else:
            await self.decide(node, await self.observe(node, marker))


async def first_done(started: list[asyncio.Task[Any]]) -> str:
    done, _ = await asyncio.wait(started, return_when=asyncio.FIRST_COMPLETED)
    index = min(map(started.index, done))
    started[index].exception()  # raises if the task was canceled
    return str(index)


async def first_error(started: list[asyncio.Task[Any]]) -> str:
    try:
        await asyncio.gather(*started)
    except BranchError as error:
        return str(error.branch)
    return "none"


async def first_error_of_group(branches: list[Coroutine[Any, Any, None]]) -> str:
    try:
        async with asyncio.TaskGroup() as group:
            for each in branches:
                group.create_task(each)
    except ExceptionGroup as errors:
        if isinstance(first := errors.exceptions[0], BranchError):
            return str(first.branch)
        raise
    return "none"


async def handle(run: Run, handler: Node) -> Choices:
    function = Function(run, handler, secrets.token_hex(3))
    function.report("begin", run.job_id)
    try:
        choices = await function.call(handler["ops"], handler.get("cleanup"))
    except BaseException as error:
        function.report("return", "", outcome_of(error), isinstance(error, asyncio.CancelledError))
        raise
    function.report("return", "")
    return choices


if __name__ == "__main__":
    app = Holdfast()
    app.job("lenient", checkable=True)(handle)
    app.job("strict", version=1, checkable=True)(handle)
    Worker(
        app,
        concurrency=1000,
        lease_ttl=int(os.environ["SCENARIO_LEASE_MS"]) / 1000,
        drain_timeout=int(os.environ["SCENARIO_DRAIN_MS"]) / 1000,
    ).run()
