"""Deploys while the job of a Pydantic AI agent waits."""

import asyncio
import uuid
from collections import Counter

import pytest

pytest.importorskip("pydantic_ai")

from pydantic_ai import Agent, BinaryContent, FunctionToolset, RunContext
from pydantic_ai.durable_exec import JournalCallableOperationBackend
from pydantic_ai.messages import (
    ModelRequest,
    ModelResponse,
    TextPart,
    ToolCallPart,
    UserPromptPart,
)
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import DeltaToolCall, FunctionModel
from pydantic_ai.models.test import TestModel as FakeModel
from support import both_modes, eventually, history, warnings_of

from holdfast_sdk import Backoff, Holdfast
from holdfast_sdk.pydantic_ai import HoldfastDurability


class Shop:
    """Makes agents that refund an order, and then quote their prompt."""

    def __init__(self):
        self.requests, self.keys = 0, []

    def agent(self, name="support", tool="refund", toolset="shop", durability=None, **options):
        def respond(messages, info):
            self.requests += 1
            if messages[-1].parts[-1].part_kind == "tool-return":
                return ModelResponse([TextPart(f"re: {messages[0].parts[-1].content}")])
            # Like real providers, it chooses a new ID for each call.
            return ModelResponse([ToolCallPart(tool, {}, uuid.uuid4().hex)])

        async def stream(messages, info):
            [part] = respond(messages, info).parts
            if isinstance(part, TextPart):
                yield part.content
            else:
                yield {0: DeltaToolCall(tool, "{}", tool_call_id=part.tool_call_id)}

        async def refund(context: RunContext) -> str:
            self.keys.append(context.deps.idempotency_key)
            return "refunded"

        tools = FunctionToolset(id=toolset)
        tools.add_function(refund, name=tool)
        model = FunctionModel(respond, stream_function=stream)
        capability = (durability or HoldfastDurability)(**options)
        return Agent(model, name=name, toolsets=[tools], capabilities=[capability])


class ReleasedBackend(JournalCallableOperationBackend):
    """Records steps as 0.3.0 did: it counts each name apart, and stores no hints."""

    async def execute(self, *, name, body, cache_key, **_):
        context = next((part for part in cache_key if isinstance(part, RunContext)), None)
        if context is None:  # the delivery of an event
            return await body()
        name = f"{name} {context.tool_call_id}" if context.tool_call_id else name
        uses = vars(context.deps).setdefault("uses", Counter())
        uses[name] += 1
        return await context.deps.step(f"{name} #{uses[name]}", body)


class Released(HoldfastDurability):
    def get_durable_operation_backend(self):
        return ReleasedBackend(agent_name=self.name, config=self._step_options)


@pytest.fixture
def shop():
    return Shop()


@pytest.fixture
def deploy(cluster, app, kind):
    """Runs `old` until its job waits, and then `new`. Returns the job when it completes or fails.

    `then` follows the wait.
    """

    def release(body, then, version):
        async def handler(run, _):
            output = await body(run)
            await run.ask("approved", bool, lambda number: None, timeout=600)
            return [output, await then(run)] if then else output

        released = Holdfast()
        released.job(kind, version=version)(handler)
        return released

    def deploy(old, new, then=None, version=None):
        job = app.sync.submit(kind, None)
        with cluster.worker(release(old, then, version), drain_timeout=20):
            eventually(lambda: app.sync.get(job).questions)
        with cluster.worker(release(new, then, version)):
            app.sync.answer(job, True)
            eventually(lambda: (now := app.sync.get(job)).state != "running" or now.error_code)
        return app.sync.get(job)

    return deploy


def asking(agent, prompt="refund", **options):
    async def body(run):
        return (await agent.run(prompt, deps=run, **options)).output

    return body


async def drain(context, events):
    pass


def requests_of(cluster, job):
    return [e["name"] for e in history(cluster.addrs[0], job.id) if "model" in e["name"]]


@pytest.mark.parametrize(("before", "after"), [(None, "text"), ("text", None)], ids=["on", "off"])
@pytest.mark.parametrize(
    ("writer", "version"),
    [(Released, None), (None, None), (None, 1)],
    ids=["0.3.0", "lenient", "strict"],
)
def test_turning_streaming_repeats_nothing(
    cluster, app, shop, deploy, writer, version, before, after
):
    old, new = shop.agent(durability=writer, stream=before), shop.agent(stream=after)
    job = deploy(asking(old), asking(new), then=asking(new, "again"), version=version)
    assert app.sync.result(job) == ["re: refund", "re: again"]
    assert (shop.requests, len(shop.keys)) == (4, 2)
    assert warnings_of(cluster, job) == []
    if version:
        assert requests_of(cluster, job) == [f"support__model.request #{n}" for n in (1, 2, 3, 4)]


@pytest.mark.parametrize("stream", [None, "text"])
@pytest.mark.parametrize(
    ("writer", "reader"), [(Released, None), (None, Released)], ids=["up", "down"]
)
def test_a_job_moves_between_releases(app, shop, deploy, writer, reader, stream):
    old, new = (shop.agent(durability=each, stream=stream) for each in (writer, reader))
    assert app.sync.result(deploy(asking(old), asking(new))) == "re: refund"
    assert (shop.requests, len(shop.keys)) == (2, 1)


@pytest.mark.parametrize("stream", [None, "text"])
def test_streamed_and_plain_runs_of_a_released_job_keep_their_answers(app, shop, deploy, stream):
    def both(agent):
        streamed, plain = asking(agent, "a", event_stream_handler=drain), asking(agent, "b")

        async def body(run):
            return [await streamed(run), await plain(run), await streamed(run)]

        return body

    job = deploy(both(shop.agent(durability=Released)), both(shop.agent(stream=stream)))
    assert app.sync.result(job) == ["re: a", "re: b", "re: a"]
    assert (shop.requests, len(shop.keys)) == (6, 3)


@pytest.mark.parametrize(("before", "after"), [(None, "text"), ("text", None)], ids=["on", "off"])
def test_turning_streaming_keeps_a_structured_output(app, deploy, before, after):
    """A streamed request records such a response of a FallbackModel in a wrapper."""

    def counting(stream):
        model, durability = FallbackModel(FakeModel()), HoldfastDurability(stream=stream)
        return asking(Agent(model, name="a", output_type=int, capabilities=[durability]))

    assert app.sync.result(deploy(counting(before), counting(after)), timeout=20) == 0


@pytest.mark.parametrize(("before", "after"), [(None, "text"), ("text", None)], ids=["on", "off"])
def test_a_job_keeps_the_names_with_which_it_has_begun(cluster, shop, deploy, before, after):
    old, new = shop.agent(stream=before), shop.agent(stream=after)
    job = deploy(asking(old), asking(new), then=asking(new))
    name = "support__model.request_stream" if before else "support__model.request"
    assert requests_of(cluster, job) == [f"{name} #{n}" for n in (1, 2, 3, 4)]


@pytest.mark.parametrize("writer", [Released, None], ids=["0.3.0", "lenient"])
def test_a_streamed_run_that_overtakes_a_plain_one_keeps_its_answer(app, shop, deploy, writer):
    def both(agent, order):
        bodies = {"a": asking(agent, "a", event_stream_handler=drain), "b": asking(agent, "b")}

        async def body(run):
            return {prompt: await bodies[prompt](run) for prompt in order}

        return body

    job = deploy(both(shop.agent(durability=writer), "ba"), both(shop.agent(), "ab"))
    assert app.sync.result(job) == {"a": "re: a", "b": "re: b"}


def assert_noticed(cluster, job, version, text):
    if version:
        assert job.error_code == "replay_diverged"
        assert text in job.error_message
    else:
        assert job.state == "completed"
        assert any(text in warning for warning in warnings_of(cluster, job))


@both_modes
@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"name": "helper"}, "'support__model.request #1'"),
        ({"tool": "pay_back"}, "the tool 'refund'"),
        ({"toolset": "store"}, "'support__function_toolset__shop.call_tool:refund"),
    ],
    ids=["agent", "tool", "toolset"],
)
def test_a_rename_is_noticed(cluster, shop, deploy, short_expiry, version, change, text):
    job = deploy(asking(shop.agent()), asking(shop.agent(**change)), version=version)
    assert_noticed(cluster, job, version, text)
    if version:
        assert (shop.requests, len(shop.keys)) == (2, 1)


def test_a_rename_is_noticed_in_a_released_job(cluster, shop, deploy, short_expiry):
    job = deploy(asking(shop.agent(durability=Released)), asking(shop.agent("helper")))
    assert_noticed(cluster, job, None, "'support__model.request #1'")


@both_modes
def test_an_added_run_is_noticed_by_its_prompt(cluster, shop, deploy, version):
    agent = shop.agent()

    async def new(run):
        return [await asking(agent, "classify")(run), await asking(agent)(run)]

    assert_noticed(cluster, deploy(asking(agent), new, version=version), version, "another prompt")


@pytest.mark.parametrize("image", [b"same", b"other"])
@pytest.mark.parametrize("in_history", [False, True], ids=["prompt", "history"])
def test_only_the_content_of_a_prompt_is_compared(shop, deploy, image, in_history):
    def looking(data):
        async def body(run):
            prompt = ["describe", BinaryContent(data, media_type="image/png")]
            if in_history:
                history = [ModelRequest([UserPromptPart(prompt)])]  # with a new timestamp
                return await asking(shop.agent(), None, message_history=history)(run)
            return await asking(shop.agent(), prompt)(run)

        return body

    job = deploy(looking(b"same"), looking(image), version=1)
    assert (job.state == "completed") == (image == b"same")


def test_an_added_agent_is_not_taken_for_a_rename(cluster, app, shop, deploy):
    support, triage = asking(shop.agent()), asking(shop.agent("triage"), "classify")

    async def new(run):
        return [await triage(run), await support(run)]

    job = deploy(support, new)
    assert app.sync.result(job) == ["re: classify", "re: refund"]
    assert warnings_of(cluster, job) == []


def test_a_concurrent_agent_is_not_taken_for_a_rename(cluster, shop, deploy):
    support, second = asking(shop.agent()), asking(shop.agent("second"))

    async def later(run):
        await asyncio.sleep(0.1)
        return await support(run)

    job = deploy(support, lambda run: asyncio.gather(second(run), later(run)))
    assert job.state == "completed"
    assert warnings_of(cluster, job) == []


def test_an_invented_tool_is_not_taken_for_a_rename(app, deploy):
    def respond(messages, info):
        return ModelResponse([ToolCallPart("magic") if len(messages) == 1 else TextPart("sorry")])

    body = asking(Agent(FunctionModel(respond), name="a", capabilities=[HoldfastDurability()]))
    assert app.sync.result(deploy(body, body, version=1), timeout=20) == "sorry"


def test_the_retry_of_a_step_may_have_another_prompt(cluster, app, kind, start, shop, effects):
    async def consult(run):
        effects.append("run")
        await asking(shop.agent(), f"try {len(effects)}")(run)
        if len(effects) == 1:
            raise ConnectionError

    @app.job(kind, version=1)
    async def handler(run, _):
        await run.step("consult", consult, run, backoff=Backoff(0.001))

    job = start(handler)
    app.sync.result(job, timeout=20)
    assert "another prompt" in warnings_of(cluster, job)[0]
