import asyncio
import runpy
import threading
from pathlib import Path

import pytest

pytest.importorskip("pydantic_ai")

from pydantic import BaseModel, Field
from pydantic_ai import Agent, BinaryContent, FunctionToolset, ModelRetry, RunContext, ToolReturn
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun
from pydantic_ai.exceptions import (
    ModelAuthenticationError,
    ModelContextWindowExceededError,
    ModelHTTPError,
    ModelNotFoundError,
    ModelQuotaExceededError,
    ModelRateLimitError,
    UnexpectedModelBehavior,
)
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import DeltaToolCall, FunctionModel
from pydantic_ai.models.test import TestModel as FakeModel
from pydantic_ai.toolsets import DynamicToolset
from support import cli, eventually, forever, history, running, text_of, warnings_of

from holdfast_sdk import Backoff, JobFailedError, PermanentError, Snooze, StepError
from holdfast_sdk.pydantic_ai import HoldfastDurability


class Engine:
    """Fails each job after its agent has run, so that `holdfast job continue` can replay it."""

    name = "Holdfast"

    def __init__(self, app, kind, addr):
        self.app, self.addr = app, addr
        self.job = app.job(kind)(self.handle)

    def durability(self):
        return HoldfastDurability(model_steps={"attempts": 1})

    async def handle(self, run, prompt):
        try:
            self.output = (await self.agent.run(prompt)).output
        except Exception as error:
            self.output = error
        raise PermanentError("recover_me")

    async def run(self, agent, prompt):
        self.agent = agent
        return await self.outcome((await self.app.submit(self.job, prompt)).id)

    async def recover(self, run, *, after=None):
        start = [] if after is None else ["--from", run.units[after]]
        self.holdfast("continue", run.id, "--force", *start)
        return await self.outcome(run.id)

    async def outcome(self, job_id):
        with pytest.raises(Exception, match="recover_me"):
            await self.app.result(job_id, timeout=20)
        entries = history(self.addr, job_id)
        units = [entry["name"] for entry in entries if entry["kind"] == "result"]
        failed = [entry["name"] for entry in entries if entry["kind"] == "failure"]
        return EngineRun(job_id, self.output, units=units, failed=failed)

    def holdfast(self, *args):
        return cli("job", *args, "--addrs", self.addr)


class TestConformance(DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"

    @pytest.fixture
    def engine(self, app, kind, cluster):
        engine = Engine(app, kind, cluster.addrs[0])
        with running(app):
            yield engine


def test_the_example_records_steps_under_their_released_names(cluster):
    example = runpy.run_path(str(Path(__file__).parents[3] / "examples/python/agent.py"))
    app = example["app"]
    with cluster.worker(app):
        job = app.sync.submit(example["forecast"], "Oslo?")
        assert "sunny" in app.sync.result(job, timeout=10)
    assert [entry["name"] for entry in history(cluster.addrs[0], job.id)] == [
        "forecaster__model.request #1",
        "forecaster__function_toolset__<agent>.call_tool:weather pyd_ai_tool_call_id__weather #1",
        "forecaster__model.request #2",
    ]
    assert "sunny" in asyncio.run(example["agent"].run("Outside of a job?")).output


def test_a_tool_is_retried_with_the_same_idempotency_key(app, kind, result):
    keys = []
    durability = HoldfastDurability(tool_steps={"backoff": Backoff(0.001)})
    agent = Agent(FakeModel(), name="payer", capabilities=[durability])

    @agent.tool
    def pay(context: RunContext) -> str:
        keys.append(context.deps.idempotency_key)
        if len(keys) == 1:
            raise ConnectionError
        return "paid"

    @app.job(kind)
    async def job(run, _):
        return (await agent.run("Pay.", deps=run)).output

    assert "paid" in result(job)
    assert keys == [keys[0]] * 2


def test_a_model_error_keeps_its_class_and_is_the_cause_of_the_jobs_failure(app, kind, result):
    requests, caught = [], []

    def respond(messages, info):
        requests.append(messages)
        raise ModelHTTPError.for_category(
            ModelRateLimitError, status_code=429, model_name="fake", retry_after=0.001
        )

    durability = HoldfastDurability(model_steps={"attempts": 2, "backoff": Backoff(3600)})
    agent = Agent(FunctionModel(respond), name="limited", capabilities=[durability])

    @app.job(kind)
    async def job(run, _):
        try:
            await agent.run("Hello.")
        except ModelRateLimitError as error:
            caught.append(error.status_code)
            raise

    with pytest.raises(JobFailedError, match="ModelRateLimitError"):
        result(job)
    assert (len(requests), caught) == (2, [429])


@pytest.mark.parametrize("own_handler", [False, True])
def test_the_text_of_a_retried_request_is_streamed_once(cluster, app, kind, start, own_handler):
    requests, events = [], []

    async def respond(messages, info):
        requests.append(messages)
        if len(requests) == 1:
            yield {0: DeltaToolCall("weather", "{}")}
            return
        yield "It is "
        if len(requests) == 2:
            raise ConnectionError
        yield "sunny."

    async def handler(context, stream):
        events.extend([event.event_kind async for event in stream])

    durability = HoldfastDurability(
        stream="answer",
        model_steps={"backoff": Backoff(0.001)},
        event_stream_handler=handler if own_handler else None,
    )
    agent = Agent(FunctionModel(stream_function=respond), name="a", capabilities=[durability])
    agent.tool_plain(name="weather")(lambda: "sunny")

    @app.job(kind)
    async def job(run, _):
        return (await agent.run("Weather?")).output

    submitted = start(job)
    assert text_of(app.sync.follow(submitted, "answer")) == "It is sunny."
    assert app.sync.result(submitted) == "It is sunny."
    steps = [entry["name"] for entry in history(cluster.addrs[0], submitted.id)]
    assert any("event" in name for name in steps) == own_handler == ("part_delta" in events)
    assert asyncio.run(agent.run("Outside of a job?")).output == "It is sunny."


def test_an_agent_whose_tool_waits_frees_its_slot(app, kind, start):
    agent = Agent(FakeModel(), name="researcher", capabilities=[HoldfastDurability()])
    child = app.job(f"{kind}-child")(lambda run, _: "found")

    @agent.tool
    async def research(context: RunContext) -> str:
        return await context.deps.spawn("child", child, None)

    @app.job(kind, version=1)
    async def job(run, _):
        return (await agent.run("look it up", deps=run)).output

    assert "found" in app.sync.result(start(job, worker={"concurrency": 1}), timeout=8)


@pytest.mark.parametrize(
    ("category", "status", "fallback", "sent"),
    [
        (ModelContextWindowExceededError, 400, False, 1),
        (ModelContextWindowExceededError, 400, True, 1),
        (ModelNotFoundError, 404, False, 2),
        (None, 422, False, 1),
        (None, 500, False, 2),
        (ModelAuthenticationError, 401, False, 2),
        (ModelQuotaExceededError, 400, True, 2),
    ],
)
def test_a_rejected_request_is_final(app, kind, result, category, status, fallback, sent):
    requests = []

    def respond(messages, info):
        requests.append(messages)
        raise ModelHTTPError.for_category(category, status_code=status, model_name="fake")

    model = FallbackModel(FunctionModel(respond)) if fallback else FunctionModel(respond)
    durability = HoldfastDurability(model_steps={"attempts": 2, "backoff": Backoff(0.001)})
    agent = Agent(model, name="a", capabilities=[durability])

    @app.job(kind)
    async def job(run, _):
        await agent.run("Hello.")

    with pytest.raises(JobFailedError):
        result(job)
    assert len(requests) == sent


def run_sync(agent, run):
    """Closes the event loop, which `run_sync` would leave to the garbage collector."""
    with asyncio.Runner() as runner:
        runner.get_loop()
        return agent.run_sync("Go.", deps=run).output


def register(app, kind, agent, style):
    """Registers a handler that runs an agent in one of the possible ways."""

    async def in_async_handler(run, _):
        return (await agent.run("Go.", deps=run)).output

    async def in_step(run, _):
        return await run.step("agent", run_sync, agent, run)

    handlers = {
        "async": in_async_handler,
        "sync": lambda run, _: run_sync(agent, run),
        "step": in_step,
    }
    return app.job(kind, version=1)(handlers[style])


@pytest.mark.parametrize("style", ["sync", "step"])
def test_run_sync_is_durable(app, kind, result, effects, style):
    loops = set()

    async def respond(messages, info):
        effects.append("request")
        loops.add(asyncio.get_running_loop())
        return ModelResponse([ToolCallPart("pay") if len(messages) == 1 else TextPart("paid")])

    agent = Agent(FunctionModel(respond), name="a", capabilities=[HoldfastDurability()])

    @agent.tool
    def pay(context: RunContext) -> None:
        effects.append(context.deps.idempotency_key)

    @agent.output_validator
    async def fail_once(output: str) -> str:
        if "failed" not in effects:
            assert loops == {asyncio.get_running_loop()}
            effects.append("failed")
            raise Snooze(0)
        return output

    assert result(register(app, kind, agent, style)) == "paid"
    assert len(effects) == 4


@pytest.mark.parametrize(
    ("style", "dynamic"), [("async", False), ("async", True), ("sync", False), ("step", False)]
)
def test_a_cancellation_waits_for_a_sync_tool(cluster, app, kind, start, style, dynamic):
    running = threading.Event()

    def refund(context: RunContext) -> str:
        running.set()
        frame = context.deps._where.frame
        eventually(lambda: frame.interrupted)
        return "refunded"

    tools = FunctionToolset([refund], id="tools")
    toolset = DynamicToolset(lambda _: tools, id="dynamic") if dynamic else tools
    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability()], toolsets=[toolset])
    job = start(register(app, kind, agent, style), worker={"lease_ttl": 3})
    assert running.wait(20)
    app.sync.cancel(job, "stop")
    with pytest.raises(JobFailedError, match="cancel"):
        app.sync.result(job, timeout=20)
    last = history(cluster.addrs[0], job.id)[-1]
    assert (last["kind"], "call_tool:refund" in last["name"]) == ("result", True)


@pytest.mark.parametrize("style", ["async", "sync"])
def test_a_timeout_interrupts_an_async_tool(app, kind, result, style):
    durability = HoldfastDurability(tool_steps={"timeout": 0.05, "attempts": 1})
    agent = Agent(FakeModel(), name="a", capabilities=[durability], tools=[forever])
    with pytest.raises(JobFailedError, match="step_timeout"):
        result(register(app, kind, agent, style))


@pytest.mark.parametrize("by", ["step", "handler"])
def test_a_timeout_does_not_wait_for_a_sync_tool(app, kind, result, by):
    started, released = threading.Event(), threading.Event()
    options = {"timeout": 0.2, "attempts": 1} if by == "step" else {}
    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability(tool_steps=options)])

    @agent.tool_plain
    def hang() -> None:
        started.set()
        released.wait()

    @app.job(kind)
    async def job(run, _):
        task = asyncio.create_task(agent.run("Go."))
        if by == "handler":
            await asyncio.to_thread(started.wait)
            task.cancel()
        [outcome] = await asyncio.gather(task, return_exceptions=True)
        return type(outcome).__name__

    try:
        assert result(job) == ("StepError" if by == "step" else "CancelledError")
    finally:
        released.set()


def test_the_test_worker_sees_an_override(app, kind, result):
    agent = Agent(
        FakeModel(custom_output_text="real"), name="a", capabilities=[HoldfastDurability()]
    )
    with agent.override(model=FakeModel(custom_output_text="fake")):
        assert result(register(app, kind, agent, "async")) == "fake"


def test_a_job_rejects_a_toolset_that_is_added_to_a_run(app, kind, result, effects):
    def pay() -> None:
        effects.append("pay")

    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability()])

    @app.job(kind)
    async def job(run, _):
        await agent.run("Hello", toolsets=[FunctionToolset([pay])])

    with pytest.raises(JobFailedError, match="invalid_step"):
        result(job)
    assert effects == []


def test_half_a_surrogate_pair_in_a_tools_output_is_replaced(app, kind, result):
    def list_files() -> dict[str, str]:
        return {"name": "a\udcff", "b\udcff": "key"}

    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability()], tools=[list_files])
    output = result(register(app, kind, agent, "async"))
    assert "a\ufffd" in output
    assert "b\ufffd" in output


def test_exhausted_output_retries_fail_a_strict_job_without_a_retry(app, kind, result):
    model = FunctionModel(lambda messages, info: ModelResponse([TextPart("no number")]))
    agent = Agent(model, name="a", output_type=int, capabilities=[HoldfastDurability()])

    @app.job(kind, version=1)
    async def job(run, _):
        await agent.run("Hello")

    with pytest.raises(JobFailedError, match="output retries"):
        result(job)


@pytest.mark.parametrize("durable", [True, False])
def test_a_replay_has_the_usage_of_parallel_delegates(app, kind, result, replay_once, durable):
    def delegate_to(name):
        capabilities = [HoldfastDurability()] if durable else []
        inner = Agent(FakeModel(), name=name, capabilities=capabilities)

        async def delegate(context: RunContext) -> str:
            output = (await inner.run("Hello", usage=context.usage)).output
            if failures:
                raise failures.pop()
            return output

        delegate.__name__ = name
        return delegate

    failures, seen = [], []
    durability = HoldfastDurability(tool_steps={"backoff": Backoff(0.001)})
    tools = [delegate_to("b"), delegate_to("c")]
    agent = Agent(FakeModel(), name="a", capabilities=[durability], tools=tools)
    expected = asyncio.run(agent.run("Hello")).usage
    failures.append(OSError("a retry must not count twice"))

    @app.job(kind, version=1)
    async def job(run, _):
        seen.append((await agent.run("Hello")).usage)
        await replay_once(run)

    result(job)
    assert expected.requests == 4
    assert seen == [expected, expected]


@pytest.mark.parametrize("error", [PermanentError("no"), ModelRetry("no")], ids=["step", "retries"])
def test_the_failure_of_a_parallel_tool_waits_for_a_sync_tool(
    cluster, app, kind, start, replay_once, effects, error
):
    began = threading.Event()

    def mail(context: RunContext) -> str:
        frame = context.deps._where.frame
        began.set()
        eventually(lambda: frame.interrupted)
        effects.append("mail")
        return "mailed"

    async def fail() -> None:
        await asyncio.to_thread(began.wait)
        raise error

    durability = HoldfastDurability()
    agent = Agent(FakeModel(), name="a", capabilities=[durability], tools=[mail, fail], retries=0)

    @app.job(kind, version=1)
    async def job(run, _):
        with pytest.raises((StepError, UnexpectedModelBehavior)):
            await agent.run("Hello", deps=run)
        await replay_once(run)

    started = start(job)
    app.sync.result(started, timeout=20)
    assert "mailed" in str(history(cluster.addrs[0], started.id))
    assert effects == ["mail"]


def test_the_model_gets_the_same_result_as_outside_of_a_job(app, kind, result):
    class Row(BaseModel):
        user_id: int = Field(alias="userId")

    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability()])

    @agent.tool_plain
    async def plain():
        return [Row(userId=1), {"data": b"hello"}, BinaryContent(b"\xff", media_type="image/png")]

    @agent.tool_plain
    async def wrapped():
        return ToolReturn(Row(userId=2))

    async def sent(run, _):
        parts = (await agent.run("Hello")).all_messages()[2].parts
        return [[part.model_response_str(), len(part.files)] for part in parts]

    assert result(app.job(kind, version=1)(sent)) == asyncio.run(sent(None, None))


@pytest.mark.parametrize("has_step", [False, True])
def test_a_replay_warns_of_an_output_function_without_steps(
    cluster, app, kind, start, replay_once, has_step
):
    async def book(context: RunContext, seat: str) -> str:
        return await context.deps.step("book", lambda: seat) if has_step else seat

    agent = Agent(FakeModel(), name="a", capabilities=[HoldfastDurability()], output_type=book)

    @app.job(kind, version=1)
    async def job(run, _):
        await agent.run("Hello", deps=run)
        await replay_once(run)

    started = start(job)
    app.sync.result(started, timeout=20)
    assert ("output function" in str(warnings_of(cluster, started))) != has_step
