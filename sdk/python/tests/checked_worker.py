"""The worker of test_deploy_check.py. DEPLOY_DIRECTORY has its database and its marks."""

import contextlib
import importlib.util
import os
from pathlib import Path

import sqlalchemy

from holdfast_sdk import Backoff, ClusterError, Holdfast, Snooze, Worker
from holdfast_sdk.sqlalchemy import Database

LATER = Backoff(first=3600, longest=3600)


def define(app, directory, deployed=False):
    """Returns the definitions by name. The deployed code marks whatever must not happen."""
    engine = sqlalchemy.create_engine(
        f"sqlite:///{directory}/app.db", poolclass=sqlalchemy.NullPool
    )
    db = Database(app, engine)

    def mark(name):
        if deployed:
            Path(directory, name).touch()
        return name

    def job(handler):
        return app.job(f"checked-{handler.__name__}", version=1, checkable=True)(handler)

    @job
    async def mapped(run, _):
        async def item(number):
            await run.step("work", mark, "step")
            return await run.wait_for("go") if number else None

        await run.map("items", [0, 1, 2, 3], item, limit=2)

    @job
    def threaded(run, _):
        run.step("work", mark, "step")
        run.wait_for("go")

    @job
    async def sql(run, _):
        if deployed:
            with contextlib.suppress(ClusterError), engine.begin() as transaction:
                db.submit(transaction, "other", None)
                mark("outbox")
            with contextlib.suppress(ClusterError), engine.begin() as transaction:
                db.signal(transaction, "other", "go")
                mark("outbox")
        await db.step(run, "done", lambda _: mark("step"))
        await db.step(run, "failing", lambda _: int(mark("step")), backoff=LATER)

    @job
    async def retyped(run, _):
        await run.step("last", mark, "step", returns=int if deployed else str)
        raise Snooze(3600)

    @job
    async def stopped(run, _):
        try:
            await run.step("last", mark, "step")
            mark("after the last call")
        finally:
            mark("finally")
        raise Snooze(3600)

    jobs = [mapped, threaded, sql, retyped, stopped]
    if importlib.util.find_spec("pydantic_ai"):
        jobs.append(job(agent_handler(mark)))
    return {each.kind.removeprefix("checked-"): each for each in jobs}


def agent_handler(mark):
    from pydantic_ai import Agent
    from pydantic_ai.models.test import TestModel

    from holdfast_sdk.pydantic_ai import HoldfastDurability

    def look_up() -> str:
        return mark("tool")

    model = Agent(TestModel(), name="a", tools=[look_up], capabilities=[HoldfastDurability()])

    async def agent(run, _):
        await model.run("hello")
        await run.wait_for("go")

    return agent


if __name__ == "__main__":
    app = Holdfast()
    define(app, os.environ["DEPLOY_DIRECTORY"], deployed=True)
    Worker(app).run()
