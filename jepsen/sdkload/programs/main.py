"""The Python worker and client of the sdk workload. main.ts does the same in TypeScript.

Both print one report a line. jepsen/history/sdk.go describes the plans and the reports.
"""

import asyncio
import contextlib
import hashlib
import itertools
import json
import os
import random
import signal
import sys
import time
from typing import Any

from holdfast_sdk import (
    Backoff,
    Holdfast,
    Lock,
    LockLostError,
    RetryableError,
    Run,
    StepError,
    Worker,
)

Plan = dict[str, Any]

STREAM = "out"
# The padding of a large value is this many bytes in hexadecimal, which is just over 1 MiB.
PADDING_BYTES = 530_000
BACKOFF = Backoff(first=0.05, longest=0.2)
LIMIT_KEY = "gpu"
ESTIMATE, USAGE, BUDGET = 10, 7, 1_000_000
LOCKS = ("locks/a", "locks/b")

app = Holdfast(call_timeout=600)
counter = itertools.count()


def report(type: str, **fields: object) -> None:
    """Writes a report before it returns, so that a kill cannot lose it."""
    print(json.dumps({"type": type, **fields}), flush=True)


def pad(id: str, large: bool) -> str:
    return f"{id} {os.urandom(PADDING_BYTES).hex()}" if large else id


def digest(value: str) -> str:
    id, _, padding = value.partition(" ")
    return f"{id} {len(value)} {hashlib.sha256(value.encode()).hexdigest()}" if padding else id


class Attempt:
    """One run of a handler."""

    def __init__(self, run: Run, plan: Plan) -> None:
        self.run = run
        self.plan = plan

    def report(self, type: str, call: str, value: str, **fields: object) -> None:
        job = {"name": self.plan["name"], "job": self.run.job_id, "token": self.run.fencing_token}
        report(type, call=call, value=digest(value), **job, **fields)

    def new_id(self) -> str:
        return f"{self.run.fencing_token}.{next(counter)}"

    async def handle(self) -> str:
        self.report("began", "", self.plan["payload"])
        for index, act in enumerate(self.plan["acts"]):
            self.run.stream(STREAM).write(f"<{index}> ")
            await self.perform(str(index), act)
        result = pad(self.new_id(), self.plan["large_result"])
        self.report("returned", "", result)
        return result

    async def perform(self, call: str, act: Plan) -> None:
        run = self.run
        match act["type"]:
            case "step" | "stream" | "large":
                self.report("received", call, await self.step(call, act))
            case "once":
                with contextlib.suppress(StepError):
                    await self.step(call, act)
            case "timer":
                await run.sleep(call, 0.3)
            case "signal":
                with run.scope(call):
                    self.report("received", call, await run.wait_for("message", str))
            case "question":
                self.report("received", call, await run.ask(call, str, lambda _: None, timeout=600))
            case "children":
                await self.spawn(call, act["children"])
            case "fail" if run.attempt == 1:
                raise RetryableError("planned")

    async def step(self, call: str, act: Plan) -> str:
        return await self.run.step(
            call,
            self.execute,
            call,
            act,
            limit_keys=[LIMIT_KEY] if act["limited"] else [],
            estimate={"tokens": ESTIMATE} if act["limited"] else {},
            once=act["type"] == "once",
        )

    async def execute(self, call: str, act: Plan) -> str:
        id = self.new_id()
        self.report("executed", call, id, key=self.run.idempotency_key)
        if act["limited"]:
            self.run.report_usage(tokens=USAGE)
        for piece in range(8):
            if act["type"] == "stream":
                self.run.stream(STREAM).write(f"{id}:{piece} ")
            await asyncio.sleep(0.03)
        if random.random() < 0.15:
            raise RetryableError("planned")
        value = pad(id, act["type"] == "large")
        self.report("returned", call, value)
        return value

    async def spawn(self, call: str, children: list[Plan]) -> None:
        results: list[str] = await self.run.all(
            self.run.spawn(
                f"{call} {index}",
                child["kind"],
                {**child, "payload": self.plan["payload"]},
                attempts=0,
                backoff=BACKOFF,
                labels={"plan": child["name"]},
            )
            for index, child in enumerate(children)
        )
        for index, result in enumerate(results):
            self.report("received", f"{call}/{index}", result)


async def handle(run: Run, plan: Plan) -> str:
    return await Attempt(run, plan).handle()


def now_ms() -> int:
    return time.time_ns() // 1_000_000


async def hold(lock: Lock, ttl: float) -> None:
    """Reports each check that passes. One hold in ten is long enough to need renewals."""
    began_ms = now_ms()
    duration_ms = 1500 * ttl if random.random() < 0.1 else 200
    fields = {"lock": lock.name, "token": lock.fencing_token, "began_ms": began_ms}
    checked_ms = began_ms
    while checked_ms < began_ms + duration_ms:
        await asyncio.sleep(0.1)
        # A check follows every sleep, because that after a pause is the likeliest to be wrong.
        checked_ms = now_ms()
        lock.check()
        report("held", hold={**fields, "checked_ms": checked_ms})


async def contend(name: str, ttl: float) -> None:
    try:
        while True:
            with contextlib.suppress(LockLostError):
                async with app.lock(name, ttl=ttl) as lock:
                    await hold(lock, ttl)
    except Exception as error:
        report("held", error=repr(error))


async def work() -> None:
    app.job("strict", version=1)(handle)
    app.job("lenient")(handle)
    lease_ttl = int(os.environ["LEASE_TTL_MS"]) / 1000
    worker = Worker(app, concurrency=6, lease_ttl=lease_ttl, drain_timeout=0.2)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.stop)
    contenders = [asyncio.create_task(contend(name, lease_ttl)) for name in LOCKS]
    await worker.serve()
    for contender in contenders:
        contender.cancel()
    await asyncio.wait(contenders)


async def submit(plan: Plan) -> str:
    name = plan["name"]
    payload = pad(name, plan["large_input"])
    for _ in range(2 if plan["repeats"] else 1):
        job = await app.submit(
            plan["kind"],
            {**plan, "payload": payload},
            id=name if plan["repeats"] else "",
            attempts=0,
            backoff=BACKOFF,
            labels={"plan": name},
            budget={"tokens": BUDGET} if plan["budget"] else {},
        )
        report("submitted", name=name, job=job.id, value=digest(payload))
    return job.id


async def follow(plan: Plan, job: str) -> None:
    async for chunk in app.follow(job, STREAM):
        fields = {
            "source": chunk.source,
            "text": chunk.text,
            "reset": chunk.reset,
            "gap": chunk.gap,
        }
        report("chunk", name=plan["name"], job=job, chunk=fields)


async def await_question(job: str, name: str) -> int:
    while True:
        for question in (await app.get(job, input=False)).questions:
            if question.name == name:
                return question.number
        await asyncio.sleep(0.2)


async def send_messages(plan: Plan, job: str) -> None:
    for index, act in enumerate(plan["acts"]):
        message = f"{plan['name']}#{index}"
        request_ids = [message, message] if plan["repeats"] else [None]
        if act["type"] == "signal":
            await asyncio.sleep(random.random())
            for request_id in request_ids:
                await app.signal(job, "message", message, request_id=request_id)
        elif act["type"] == "question":
            number = await await_question(job, str(index))
            for request_id in request_ids:
                await app.answer(job, message, number=number, request_id=request_id)


async def see_through(plan: Plan) -> None:
    try:
        job = await submit(plan)
        await asyncio.gather(follow(plan, job), send_messages(plan, job))
        report("result", name=plan["name"], job=job, value=digest(await app.result(job, str)))
    except Exception as error:
        report("result", name=plan["name"], error=repr(error))


async def serve_plans() -> None:
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.append(asyncio.create_task(see_through(json.loads(line))))


if __name__ == "__main__":
    report("ready")
    if sys.argv[1] == "worker":
        asyncio.run(work())
    else:
        asyncio.run(serve_plans())
