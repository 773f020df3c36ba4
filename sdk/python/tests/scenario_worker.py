"""The Python worker of the cross-language suite: see sdk/scenarios/README.md."""

import asyncio
import contextlib
import os
import time
from typing import Any

import aiohttp
import scenario_hosts

from holdfast_sdk import (
    Backoff,
    ClusterError,
    Holdfast,
    PauseKey,
    PermanentError,
    RetryableError,
    Run,
    StepError,
    StepOptions,
    Worker,
)

Op = dict[str, Any]

KIND = os.environ["SCENARIO_KIND"]

app = Holdfast()


@app.job(
    KIND,
    version=1 if "SCENARIO_VERSION" in os.environ else None,
    checkable="SCENARIO_CHECKABLE" in os.environ,
)
async def scenario(run: Run, program: dict[str, Any]) -> list[Any]:
    deployed = program.get("deployed") if os.environ.get("SCENARIO_DEPLOYED") else None
    try:
        return await run_ops(run, deployed or program.get("ops"))
    finally:
        if run.cancel_reason is not None:
            with run.cleanup():
                await run_ops(run, program.get("cleanup"))


async def run_ops(run: Run, ops: list[Op] | None) -> list[Any]:
    values = []
    for op in ops or []:
        try:
            values.append(await run_op(run, op))
        except StepError as error:
            if not op.get("catch"):
                raise
            values.append({"caught": error.code})
    return values


async def run_scope(run: Run, name: str, ops: list[Op] | None) -> list[Any]:
    with run.scope(name):
        return await run_ops(run, ops)


async def run_op(run: Run, op: Op) -> Any:
    name, seconds = op.get("name", ""), op.get("ms", 0) / 1000
    match op["op"]:
        case "step":
            return await run.step(name, step, run, op, **step_options(op))
        case "timer":
            await run.sleep(name, seconds)
        case "signal":
            try:
                return await run.wait_for(name, bool, timeout=seconds or None)
            except StepError:
                raise
            except TimeoutError:
                return "timeout"
        case "ask":
            return await run.ask(name, bool, lambda n: effect(run, name, n), timeout=seconds)
        case "approve":
            return await run.ask(
                name, bool, timeout=seconds, title=op["title"], payload=op["value"], validate=True
            )
        case "children":
            inputs = enumerate(op.get("inputs") or [])
            return await run.all(
                run.spawn(f"{name} {i}", op["kind"], input, attempts=1) for i, input in inputs
            )
        case "parallel":
            branches = enumerate(op["branches"])
            return await asyncio.gather(*(run_scope(run, str(i), ops) for i, ops in branches))
        case "scope":
            return await run_scope(run, name, op.get("ops"))
        case "version":
            return await run.version(name, op.get("latest", 0))
        case "long":
            return await run.should_continue_as_new(name)
        case "continue":
            run.continue_as_new({"ops": op.get("ops")})
        case "progress":
            run.progress(op.get("value"))
        case "write":
            run.stream("out").write(name)
        case "echo":
            return op.get("value")
        case "exit":
            os._exit(3)
        case "submit":
            await app.submit(op["kind"], None)
        case "block":
            time.sleep(seconds)  # noqa: ASYNC251 - blocking the loop is the point
        case "dawdle":
            await asyncio.sleep(seconds)
        case "fail":
            raise error_of(op)
        case "swallow":
            try:
                return await run_ops(run, op.get("ops"))
            except Exception:
                return "swallowed"
        case unknown:
            raise PermanentError("unknown_op", unknown)
    return None


def step_options(op: Op) -> StepOptions:
    options = StepOptions()
    if "title" in op:
        options["title"] = op["title"]
    if "attempts" in op:
        options["attempts"] = op["attempts"]
    if op.get("backoff_ms"):
        options["backoff"] = Backoff(first=op["backoff_ms"] / 1000)
    if op.get("timeout_ms"):
        options["timeout"] = op["timeout_ms"] / 1000
    if "limit_keys" in op:
        options["limit_keys"] = op["limit_keys"]
    if "estimate" in op:
        options["estimate"] = op["estimate"]
    if "once" in op:
        options["once"] = op["once"]
    return options


async def step(run: Run, op: Op) -> Any:
    value = await effect(run, op["name"])
    return await run_ops(run, op["ops"]) if op.get("ops") else value


async def effect(run: Run, name: str, number: int = 0) -> Any:
    body = {"job": run.job_id, "name": name, "key": run.idempotency_key, "number": number}
    async with aiohttp.request("POST", os.environ["SCENARIO_URL"], json=body) as response:
        reply = await response.json(content_type=None)
    if reply.get("usage"):
        run.report_usage(**reply["usage"])
    if reply.get("pause_key"):
        raise PauseKey(reply["pause_key"], reply["pause_ms"] / 1000)
    if reply.get("code"):
        raise error_of(reply)
    return reply.get("value")


def error_of(fields: Op) -> Exception:
    return (PermanentError if fields.get("final") else RetryableError)(fields["code"])


if __name__ == "__main__":
    scenario_hosts.install()
    if cron := os.environ.get("SCENARIO_CRON"):
        app.schedule(KIND, cron, scenario, {"ops": []})
    if "SCENARIO_SUBMIT" in os.environ:
        with contextlib.suppress(ClusterError):
            Holdfast(os.environ["SCENARIO_NODES"]).sync.submit(KIND, None)
            raise SystemExit("the submit at startup was not rejected")
    Worker(
        app,
        lease_ttl=int(os.environ.get("SCENARIO_LEASE_MS", "30000")) / 1000,
        drain_timeout=int(os.environ.get("SCENARIO_DRAIN_MS", "10000")) / 1000,
    ).run()
