"""What is special to the OpenAI Agents SDK. sdk/scenarios has what all frameworks share."""

import asyncio
import json
import threading
from datetime import timedelta

import pytest

pytest.importorskip("agents")

import agents
import httpx2
from agents import Agent, GuardrailFunctionOutput, ModelResponse, RunConfig, Usage, function_tool
from agents.testing import assistant_message, function_call
from openai import AsyncOpenAI
from pydantic import BaseModel
from support import eventually, history, warnings_of

from holdfast_sdk import Backoff, Holdfast, JobFailedError, PermanentError, StepError
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.testing import Cluster

agents.set_trace_processors([])
runner = HoldfastRunner(approval_timeout=60)


class Model(agents.Model):
    """Calls its tools one after another, and then says what it got."""

    def __init__(self, *tools, arguments="{}"):
        self.tools, self.arguments = tools, arguments
        self.inputs = []

    async def get_response(self, system_instructions, input, *args, **options):
        self.inputs.append(input)
        results = [item["output"] for item in input if item.get("type") == "function_call_output"]
        if len(results) < len(self.tools):
            call_id = f"call-{len(results)}"
            item = function_call(self.tools[len(results)], self.arguments, call_id=call_id)
        else:
            item = assistant_message(" | ".join(map(str, results)))
        return ModelResponse([item], Usage(requests=1, input_tokens=7, output_tokens=3), None)

    def stream_response(self, *args, **options):
        raise NotImplementedError


@pytest.fixture
def twice(app, kind, result, replay_once):
    """Returns what a function returns, after checking that a replay returns the same."""

    def twice(function):
        seen = []

        @app.job(kind, version=1, attempts=1)
        async def job(run, _):
            value = await function(run)
            seen.append(value)
            await replay_once(run)

        result(job)
        assert len(seen) > 1
        assert seen[0] == seen[-1]
        return seen[0]

    return twice


async def output_of(agent, **options):
    return (await runner.run(agent, "Hello", **options)).final_output


def noting(effects, name, **options):
    async def tool() -> str:
        effects.append(name)
        return name

    return function_tool(tool, name_override=name, **options)


def test_outside_of_a_job_it_runs_the_agent_itself(effects):
    agent = Agent("a", model=Model("pay"), tools=[noting(effects, "pay")])
    result = asyncio.run(runner.run(agent, "Hello"))
    assert result.final_output == "pay"
    assert result.last_agent is agent


@pytest.mark.parametrize("wrap", [lambda agent: agent, agents.handoff], ids=["agent", "handoff"])
def test_handoffs_are_durable_also_in_a_cycle(twice, effects, wrap):
    first, second = Model("transfer_to_billing"), Model("", "pay")
    triage = Agent("triage", model=first)
    billing = Agent("billing", model=second, tools=[noting(effects, "pay")], handoffs=[triage])
    triage.handoffs.append(wrap(billing))

    async def converse(run):
        result = await runner.run(triage, "Hello")
        history = [*result.to_input_list(), {"role": "user", "content": "Thanks"}]
        result = await runner.run(result.last_agent, history)
        return result.last_agent.name, result.context_wrapper.usage.input_tokens

    assert twice(converse) == ("billing", 7)
    assert (len(first.inputs), len(second.inputs), effects) == (1, 3, ["pay"])
    assert triage.model is first


@pytest.mark.parametrize("source", ["provider", "override"])
def test_the_model_of_a_run_config_is_durable(twice, source):
    model = Model()

    class Provider(agents.ModelProvider):
        def get_model(self, model_name):
            return model

    config = RunConfig(model_provider=Provider(), model=model if source == "override" else None)
    twice(lambda run: output_of(Agent("a", model="named"), run_config=config))
    assert len(model.inputs) == 1


def test_an_agent_in_a_tool_waits_for_its_approval(app, kind, start, effects):
    pay = noting(effects, "pay", needs_approval=True)
    inner = Agent("inner", model=Model("pay"), tools=[pay])

    @function_tool
    async def delegate() -> str:
        return await output_of(inner)

    outer = Agent("outer", model=Model("delegate"), tools=[delegate])

    @app.job(kind, version=1)
    async def job(run, _):
        return await output_of(outer)

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).view.phase == "waiting")
    (question,) = app.sync.questions(kind=kind)
    app.sync.answer(question, True)
    assert app.sync.result(submitted, timeout=20) == "pay"
    assert (len(outer.model.inputs), len(inner.model.inputs), effects) == (2, 2, ["pay"])


@pytest.mark.parametrize(
    ("arguments", "asks"),
    [('{"cents": 5}', False), ('{"cents": 5000}', True), ('{"cents": "5000"}', True)],
)
def test_a_policy_decides_on_approval_as_without_holdfast(twice, arguments, asks):
    async def is_large(context, parameters, call_id):
        return isinstance(parameters["cents"], int) and parameters["cents"] > 100

    @function_tool(needs_approval=is_large)
    async def pay(cents: int) -> str:
        return "paid"

    agent = Agent("a", model=Model("pay", arguments=arguments), tools=[pay])

    async def converse(run):
        return (await HoldfastRunner(approval_timeout=0.01).run(agent, "Hello")).final_output

    assert twice(converse) == ("The tool call was not approved in time." if asks else "paid")


def test_a_cluster_skips_the_time_until_an_approval_expires(monkeypatch, effects):
    monkeypatch.setattr("holdfast_sdk._engine.leftovers._CONFIRM_SECONDS", 3600)
    agent = Agent("a", model=Model("pay"), tools=[noting(effects, "pay", needs_approval=True)])
    with Cluster(time_skipping=True) as cluster:
        app = Holdfast(cluster.urls)

        @app.job("support", version=1)
        async def job(run, _):
            result = await HoldfastRunner(approval_timeout=timedelta(days=3)).run(agent, "Hello")
            return result.final_output

        with cluster.worker(app):
            output = app.sync.result(app.sync.submit(job, None), timeout=50)
    assert (output, effects) == ("The tool call was not approved in time.", [])


@pytest.mark.parametrize("stream", [None, "out"])
def test_the_items_of_the_responses_api_return_to_it_unchanged(twice, effects, stream):
    reasoning = {"type": "reasoning", "id": "r", "summary": [], "encrypted_content": "secret"}
    call = {"type": "function_call", "call_id": "c", "name": "pay", "arguments": "{}"}
    outputs, inputs = [[reasoning, call], [assistant_message("Done.").model_dump()]], []
    usage = {"input_tokens": 7, "output_tokens": 3, "total_tokens": 10}
    usage["input_tokens_details"] = {"cached_tokens": 1}  # without the other details

    def respond(request):
        inputs.append(json.loads(request.content)["input"])
        response = {"id": "id", "status": "completed", "output": outputs.pop(0), "usage": usage}
        if stream is None:
            return httpx2.Response(200, json=response)
        event = json.dumps({"type": "response.completed", "response": response})
        headers = {"content-type": "text/event-stream"}
        return httpx2.Response(200, text=f"data: {event}\n\n", headers=headers)

    async def converse(run):
        async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as http:
            client = AsyncOpenAI(base_url="http://127.0.0.1/v1", api_key="mock", http_client=http)
            config = RunConfig(model_provider=agents.OpenAIProvider(openai_client=client))
            agent = Agent("a", tools=[noting(effects, "pay")])
            result = await HoldfastRunner(stream=stream).run(agent, "Hello", run_config=config)
        return result.final_output, result.context_wrapper.usage.total_tokens

    assert twice(converse) == ("Done.", 20)
    assert inputs[1][1:3] == [reasoning, call]


@pytest.mark.parametrize("stream", [None, "out"])
def test_a_broken_response_with_the_status_200_is_retried(twice, stream):
    requests = []
    usage = {"prompt_tokens": 7, "completion_tokens": 3, "total_tokens": 10}

    def respond(request):
        requests.append(request)
        whole = len(requests) > 1
        message = {"role": "assistant", "content": "whole \ud83d" if whole else "partial"}
        choice = {"index": 0, "message": message, "delta": message}
        body = {"id": "id", "choices": [choice] if whole or stream else []}
        if whole:
            choice["finish_reason"], body["usage"] = "stop", usage
        text = f"data: {json.dumps(body)}\n\n" if stream else json.dumps(body)
        content_type = "text/event-stream" if stream else "application/json"
        return httpx2.Response(200, text=text, headers={"content-type": content_type})

    async def converse(run):
        steps = {"attempts": 2, "backoff": Backoff(0.01)}
        async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as http:
            client = AsyncOpenAI(base_url="http://127.0.0.1/v1", api_key="mock", http_client=http)
            agent = Agent("a", model=agents.OpenAIChatCompletionsModel("mock", client))
            result = await HoldfastRunner(stream=stream, model_steps=steps).run(agent, "Hello")
        return result.final_output

    assert twice(converse) == "whole \ufffd"
    assert len(requests) == 2


class Receipt(BaseModel):
    cents: int


def test_the_model_gets_the_same_outputs_and_errors_in_a_replay(twice, effects):
    @function_tool
    def receipt() -> Receipt:
        return Receipt(cents=5)

    @function_tool
    async def picture() -> agents.ToolOutputImage:
        return agents.ToolOutputImage(image_url="data:image/png;base64,AAAA")

    @function_tool(failure_error_function=lambda context, error: f"sorry: {error}")
    async def broken() -> str:
        effects.append("broken")
        raise LookupError("no such order")

    @function_tool(output_type=Receipt)
    async def typed() -> Receipt:
        raise LookupError

    @function_tool(timeout=0.01)
    async def slow() -> str:
        return await asyncio.Future()

    tools = [receipt, picture, broken, typed, slow]

    async def converse(run):
        return await output_of(Agent("a", model=Model(*(t.name for t in tools)), tools=tools))

    assert twice(converse).split(" | ") == [
        "cents=5",
        "[{'type': 'input_image', 'image_url': 'data:image/png;base64,AAAA'}]",
        "sorry: no such order",
        '{"error":"An error occurred while running the tool."}',
        "Tool 'slow' timed out after 0.01 seconds.",
    ]
    assert effects == ["broken"]


def test_the_handler_can_catch_the_failure_of_a_tool(twice):
    @function_tool
    async def pay() -> str:
        raise PermanentError("declined")

    async def converse(run):
        with pytest.raises(StepError) as caught:
            await output_of(Agent("a", model=Model("pay"), tools=[pay]))
        return caught.value.code

    assert twice(converse) == "declined"


def test_guardrails_decide_once(twice, effects):
    @agents.input_guardrail
    async def on_topic(context, agent, input):
        effects.append("input")
        return GuardrailFunctionOutput(Receipt(cents=1), tripwire_triggered=False)

    @agents.tool_input_guardrail
    def careful(data):
        effects.append("tool")
        return agents.ToolGuardrailFunctionOutput.reject_content("not now")

    @agents.output_guardrail
    def polite(context, agent, output):
        effects.append("output")
        return GuardrailFunctionOutput(output, tripwire_triggered=True)

    pay = noting(effects, "pay", tool_input_guardrails=[careful])
    agent = Agent("a", model=Model("pay"), tools=[pay], input_guardrails=[on_topic])

    async def converse(run):
        with pytest.raises(agents.OutputGuardrailTripwireTriggered) as caught:
            await output_of(agent, run_config=RunConfig(output_guardrails=[polite]))
        return caught.value.guardrail_result.output.output_info

    assert twice(converse) == "not now"
    assert effects == ["input", "tool", "output"]


def test_an_output_guardrail_of_a_tool_sees_its_own_value(cluster, twice):
    @agents.tool_output_guardrail
    def private(data):
        if isinstance(data.output, dict):
            return agents.ToolGuardrailFunctionOutput.reject_content("redacted")
        return agents.ToolGuardrailFunctionOutput.allow()

    @function_tool(tool_output_guardrails=[private])
    async def customer() -> dict[str, str]:
        return {"card": "secret"}

    async def converse(run):
        return run.job_id, await output_of(Agent("a", model=Model("customer"), tools=[customer]))

    job_id, output = twice(converse)
    assert output == "redacted"
    assert "secret" not in str(history(cluster.addrs[0], job_id))


def test_an_error_in_an_output_guardrail_does_not_repeat_the_tool(twice, effects):
    @agents.tool_output_guardrail
    def broken(data):
        raise LookupError

    pay = noting(effects, "pay", tool_output_guardrails=[broken])

    async def converse(run):
        with pytest.raises(StepError) as caught:
            await output_of(Agent("a", model=Model("pay"), tools=[pay]))
        return caught.value.code

    assert (twice(converse), effects) == ("LookupError", ["pay"])


def test_a_rejection_outlasts_its_guardrail(twice, effects):
    @agents.tool_output_guardrail
    def private(data):
        return agents.ToolGuardrailFunctionOutput.reject_content("redacted", float("nan"))

    async def converse(run):
        pay = noting(effects, "pay", tool_output_guardrails=[] if effects else [private])
        agent = Agent("a", model=Model("pay"), tools=[pay], tool_use_behavior="stop_on_first_tool")
        return await output_of(agent)

    assert twice(converse) == "redacted"


def test_the_model_is_told_that_an_inner_agent_has_too_many_turns(twice, effects):
    @function_tool
    async def delegate() -> str:
        inner = Agent("inner", model=Model("pay", "pay"), tools=[noting(effects, "pay")])
        return await output_of(inner, max_turns=1)

    outer = Agent("outer", model=Model("delegate"), tools=[delegate])
    assert twice(lambda run: output_of(outer)) == "An error occurred while running the tool."


def test_too_many_turns_fail_the_job_without_a_retry(app, kind, result, effects):
    agent = Agent("a", model=Model("pay", "pay"), tools=[noting(effects, "pay")])

    @app.job(kind, version=1)
    async def job(run, _):
        await output_of(agent, max_turns=1)

    with pytest.raises(JobFailedError, match="MaxTurnsExceeded"):
        result(job)


def test_a_cancellation_records_the_result_of_a_running_def_tool(cluster, app, kind, start):
    began = threading.Event()

    @function_tool
    def pay(context: agents.RunContextWrapper) -> str:
        frame = context.context._where.frame
        began.set()
        eventually(lambda: frame.interrupted)
        return "paid"

    @app.job(kind, version=1, cleanup_timeout=60)
    async def job(run, _):
        await output_of(Agent("a", model=Model("pay"), tools=[pay]), context=run)

    submitted = start(job, worker={"lease_ttl": 3})
    assert began.wait(20)
    app.sync.cancel(submitted)
    with pytest.raises(JobFailedError, match="cancelled"):
        app.sync.result(submitted, timeout=20)
    assert "paid" in str(history(cluster.addrs[0], submitted.id))


def test_what_cannot_be_durable_is_rejected_before_it_runs(twice, effects):
    model = Model("pay")
    agent = Agent("a", model=model)
    hosted = {"type": "mcp", "server_label": "shop", "require_approval": "always"}
    skill = agents.Skill("refunds", description="Refunds.", markdown="Ask first.")

    class Growing(Agent):
        async def get_all_tools(self, run_context):
            return [noting(effects, "pay")]

    cases = {
        "added during the run": (Growing("a", model=model), {}),
        "session": (agent, {"session": object()}),
        "conversation_id": (agent, {"conversation_id": "c"}),
        "MCP server": (agent.clone(mcp_servers=[object()]), {}),
        "skill": (agent.clone(skills=[skill]), {}),
        "plugin": (agent.clone(plugins=[agents.Plugin("shop", skills=(skill,))]), {}),
        "lazy field": (agent.clone(tools=[agents.lazy(lambda: noting(effects, "pay"))]), {}),
        "hosted MCP tool": (agent.clone(tools=[agents.HostedMCPTool(hosted)]), {}),
        "LocalShellTool": (agent.clone(tools=[agents.LocalShellTool(effects.append)]), {}),
        "agent in the tool": (agent.clone(tools=[agent.as_tool("ask", "Asks.")]), {}),
        "output_type": (agent.clone(output_type=int, tool_use_behavior="stop_on_first_tool"), {}),
        "timeout": (agent.clone(model_settings=agents.ModelSettings(timeout=5)), {}),
    }

    async def converse(run):
        for what, (each, options) in cases.items():
            with pytest.raises(PermanentError, match=f"{what}.* cannot be made durable: "):
                await output_of(each, **options)
        assert not model.inputs or run.attempt > 1
        asking = agent.clone(tools=[noting(effects, "pay", needs_approval=True)])
        with pytest.raises(PermanentError, match="pass approval_timeout"):
            await HoldfastRunner().run(asking, "Hello")

    twice(converse)
    assert effects == []


class ParallelModel(Model):
    """Calls all its tools in one response."""

    async def get_response(self, system_instructions, input, *args, **options):
        if len(input) > 1:
            return await super().get_response(system_instructions, input)
        calls = [function_call(name, "{}", call_id=name) for name in self.tools]
        return ModelResponse(calls, Usage(requests=1, input_tokens=7, output_tokens=3), None)


def test_a_replay_has_the_usage_that_parallel_tools_add(twice):
    async def delegate(context: agents.RunContextWrapper) -> str:
        result = await runner.run(Agent("inner", model=Model()), "Hello")
        context.usage.add(result.context_wrapper.usage)
        return "done"

    tools = [function_tool(delegate, name_override=name) for name in "bc"]
    agent = Agent("a", model=ParallelModel("b", "c"), tools=tools)

    async def usage(run):
        return (await runner.run(agent, "Hello")).context_wrapper.usage

    assert twice(usage) == asyncio.run(usage(None))


def test_a_failed_tool_leaves_no_parallel_call_behind(cluster, app, kind, start, monkeypatch):
    drain = "agents.run_internal.tool_execution._FUNCTION_TOOL_CANCELLED_DRAIN_SECONDS"
    monkeypatch.setattr(drain, 0)  # any tool is then too slow for the framework
    began = threading.Event()

    @function_tool
    def mail(context: agents.RunContextWrapper) -> str:
        frame = context.context._where.frame
        began.set()
        eventually(lambda: frame.interrupted)
        return "mailed"

    @function_tool
    async def fail() -> str:
        await asyncio.to_thread(began.wait)
        raise PermanentError("no")

    tools = [mail, fail, noting([], "pay", needs_approval=True)]
    agent = Agent("a", model=ParallelModel("pay", "mail", "fail"), tools=tools)

    @app.job(kind, version=1)
    async def job(run, _):
        with pytest.raises(StepError):
            await output_of(agent, context=run)
        return run._where.frame.calls

    started = start(job)
    assert app.sync.result(started, timeout=20) == 0
    assert "mailed" in str(history(cluster.addrs[0], started.id))


@pytest.mark.parametrize("callback", [None, lambda _: None], ids=["plain", "callback"])
def test_a_replay_warns_of_on_handoff(cluster, app, kind, start, replay_once, callback):
    target = agents.handoff(Agent("b", model=Model()), on_handoff=callback)

    @app.job(kind, version=1)
    async def job(run, _):
        await output_of(Agent("a", model=Model("transfer_to_b"), handoffs=[target]))
        await replay_once(run)

    started = start(job)
    app.sync.result(started, timeout=20)
    assert ("on_handoff" in str(warnings_of(cluster, started))) == bool(callback)
