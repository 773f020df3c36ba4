"""The turns of a chat in both agent frameworks, with their real clients and a fake provider."""

import asyncio
import http.server
import json
import re
import threading
from pathlib import Path

import pytest

pytest.importorskip("agents")
pytest.importorskip("pydantic_ai")

import agents
import pydantic_ai
from agents.extensions.handoff_filters import remove_all_tools
from pydantic_ai.capabilities import Hooks, ProcessHistory
from pydantic_ai.messages import ModelMessagesTypeAdapter
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider
from support import (
    Nodes,
    await_suspension,
    eventually,
    failure,
    forever,
    running,
    text_of,
    warnings_of,
)
from test_workflow_agents import client, pydantic_agent

from holdfast_sdk import ClusterError, Holdfast, PermanentError
from holdfast_sdk._workflow.workflow import position
from holdfast_sdk.chat import Turn, follow_turn
from holdfast_sdk.openai_agents import HoldfastRunner
from holdfast_sdk.pydantic_ai import HoldfastChat, HoldfastDurability

GOLDEN = Path(__file__).parents[2] / "scenarios/testdata/chat_turn.json"
DONE = {"text": ["Done."]}


def calling(*calls):
    return {"calls": calls}


class Provider(http.server.BaseHTTPRequestHandler):
    """Sends the responses of its script, and then DONE. The ID of a call is its item."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(request["messages"])
        response = self.server.script.pop(0) if self.server.script else DONE
        deltas = [{"reasoning_content": text} for text in response.get("reasoning", ())]
        deltas += [{"content": text} for text in response.get("text", ())]
        for index, word in enumerate(response.get("calls", ())):
            name, item = word.split(":")
            function = {"name": name, "arguments": json.dumps({"item": item})}
            if item == "cut":
                function["arguments"] = '{"item": '
            call = {"index": index, "id": item, "type": "function", "function": function}
            deltas.append({"tool_calls": [call]})
        fields = {"id": "id", "object": "chat.completion", "model": "mock", "created": 1}
        end = {"index": 0, "delta": {}, "finish_reason": response.get("reason", "stop")}
        if request.get("stream"):
            choices = [{"index": 0, "delta": delta} for delta in deltas]
            choices += [] if "cut" in response else [end]
            body = "".join(f"data: {json.dumps({**fields, 'choices': [c]})}\n\n" for c in choices)
        else:
            message = {"role": "assistant", **deltas[0]}
            body = json.dumps({**fields, "choices": [{**end, "message": message}]})
        self.send_response(response.get("status", 200))
        self.send_header(
            "Content-Type", "text/event-stream" if request.get("stream") else "application/json"
        )
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


@pytest.fixture(autouse=True)
def provider(monkeypatch):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        server.requests, server.script = [], []
        monkeypatch.setenv("OPENAI_BASE_URL", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("OPENAI_API_KEY", "mock")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def look(item: str) -> dict:
    return {"found": item}


async def broken(item: str) -> str:
    raise pydantic_ai.ModelRetry("secret")


async def pay(item: str) -> str:
    return "paid"


async def slow(item: str) -> str:
    await forever()


def with_pydantic_ai(*tools, code=(), capabilities=(), approval_timeout=60, **options):
    tools = [*tools, look, broken, slow, pydantic_ai.Tool(pay, requires_approval=True)]
    agent = pydantic_ai.Agent(
        OpenAIChatModel("mock", provider=OpenAIProvider(openai_client=client())),
        name="clerk",
        model_settings={"max_retries": 0},
        tools=tools + [pydantic_ai.Tool(each, durable=False) for each in code],
        capabilities=[
            *capabilities,
            HoldfastDurability(approval_timeout=approval_timeout, **options),
        ],
    )

    async def converse(turn=None, history=()):
        messages = ModelMessagesTypeAdapter.validate_python(history)
        chat = [HoldfastChat(turn)] if turn else []
        return (await agent.run("Hello", message_history=messages, capabilities=chat)).output

    return converse


def with_openai_agents(*tools, code=(), approval_timeout=60, **options):
    tools = [*tools, agents.function_tool(pay, needs_approval=True)]
    for each in (look, broken, slow, *code):
        tools.append(agents.function_tool(each, failure_error_function=lambda _, error: str(error)))
    model = agents.OpenAIChatCompletionsModel("mock", client())
    expert = agents.Agent("expert", model=model, tools=tools)
    handoff = agents.handoff(expert, input_filter=remove_all_tools)
    agent = expert.clone(name="clerk", handoffs=[handoff])
    names = [each.__name__ for each in code]
    runner = HoldfastRunner(workflow_tools=names, approval_timeout=approval_timeout, **options)

    async def converse(turn=None, history=()):
        input = [*history, {"role": "user", "content": "Hello"}]
        return (await runner.run(agent, input, chat=turn)).final_output

    return converse


@pytest.fixture(params=[with_pydantic_ai, with_openai_agents])
def agent(request):
    return request.param


@pytest.fixture
def saves():
    return []


@pytest.fixture
def begin(cluster, app, kind, provider, saves):
    """Starts a turn, whose previous reply is the last one saved."""
    turns = []

    def append(reply):
        saves.append(reply)
        return object()  # like a cursor

    @app.workflow(kind, attempts=1)
    async def workflow(run, index):
        converse, turn = turns[index]
        return await converse(turn)

    def begin(converse, *script, save=append):
        provider.script += script
        turns.append((converse, Turn(save, saves[-1] if saves else None)))
        return app.sync.submit(workflow, len(turns) - 1)

    with cluster.worker(app):
        yield begin


@pytest.fixture
def follow(app):
    async def collect(job, **options):
        async with asyncio.timeout(15):
            return [chunk async for chunk in follow_turn(app, job, **options)]

    return lambda job, **options: asyncio.run(collect(job, **options))


@pytest.fixture
def results_in(provider):
    """Returns the results that the provider gets in the turn after a reply."""

    def results_in(agent, reply):
        provider.script.clear()
        asyncio.run(agent()(history=reply["messages"]))
        sent = provider.requests[-1]
        results = {each["tool_call_id"]: each["content"] for each in sent if each["role"] == "tool"}
        assert {call["id"] for each in sent for call in each.get("tool_calls", ())} == set(results)
        return results

    return results_in


def summary(reply):
    return [part.get("state") or part.get("text", "|") for part in reply["parts"]]


def types(chunks):
    return [chunk["type"] for chunk in chunks]


def answering(job, *answers):
    """Returns the message of a page that has answered the calls of the first response."""
    call = {"type": "tool-pay", "state": "approval-responded"}
    parts = [
        {
            **call,
            "toolCallId": f"{job.id}:{index}",
            "input": {"item": "ab"[index - 1]},
            "approval": {"approved": answer},
        }
        for index, answer in enumerate(answers, 1)
    ]
    return {"id": job.id, "role": "assistant", "parts": parts}


def test_a_turn_is_the_same_as_in_typescript(cluster, app, agent, begin, follow, saves, results_in):
    golden = json.loads(GOLDEN.read_bytes())
    job = begin(agent(), *golden["responses"])
    for answer in golden["answers"]:
        assert follow(job)[-1] == {"type": "finish", "finishReason": "tool-calls"}
        await_suspension(app, job)
        app.sync.answer(job, answer)
    actual = {"chunks": follow(job), "parts": saves[-1]["parts"]}
    text = re.sub(r'"question":\d+', '"question":0', text_of(app.sync.follow(job, "chat")))
    actual["events"] = [json.loads(line) for line in text.splitlines()]
    for name, value in actual.items():
        assert json.loads(json.dumps(value).replace(job.id, "JOB")) == golden[name]

    revisions = [reply["revision"] for reply in saves]
    assert revisions == sorted(set(revisions))
    latest = [list(results_in(agent, reply).values())[-1] for reply in saves]
    expected = "effect found effect secret effect paid denied denied"
    for word, result in zip(expected.split(), latest, strict=True):
        assert word in result
    assert not warnings_of(cluster, job)


def test_the_page_answers_and_gets_only_the_rest(agent, begin, follow, saves):
    job = begin(agent(), calling("pay:a", "pay:b"))
    assert types(follow(job)).count("tool-approval-request") == 2
    rest = types(follow(job, message=answering(job, "yes", True)))
    assert "tool-input-available" not in rest
    assert rest.count("start-step") == 1
    assert summary(saves[-1]) == ["|", "output-denied", "output-available", "|", "Done."]


def test_the_page_is_told_that_an_approver_must_answer(app, begin, follow, monkeypatch):
    async def deny(*_, **__):
        error = ClusterError("PermissionDenied", "answer as token/finance")
        error._field = "approvers"
        raise error

    monkeypatch.setattr(type(app), "answer", deny)
    job = begin(with_pydantic_ai(), calling("pay:a"))
    assert "An approver must" in follow(job, message=answering(job, True))[-1]["errorText"]


def test_the_approval_of_another_input_is_not_passed_on(app, begin, follow):
    job = begin(with_pydantic_ai(), calling("pay:z"))
    assert "Reload" in follow(job, message=answering(job, True))[-1]["errorText"]
    assert app.sync.get(job).questions


def test_the_history_has_no_invalid_arguments(agent, begin, follow, saves, provider, results_in):
    follow(begin(agent(), calling("look:cut")))
    results_in(agent, saves[-1])
    (call,) = provider.requests[-1][0]["tool_calls"]
    assert "INVALID_JSON" in json.loads(call["function"]["arguments"])


def test_a_call_that_succeeds_after_a_continue_is_shown_so(app, begin, follow, effects):
    async def flaky(item: str) -> str:
        effects.append(item)
        if len(effects) == 1:
            raise PermanentError("down", "try later")
        return "done"

    job = begin(with_pydantic_ai(flaky), calling("flaky:a"))
    failure(app, job)
    app.sync.continue_job(job)
    assert "tool-output-available" in types(follow(job))


def test_regenerating_replaces_a_structured_output(begin, follow, saves):
    clerk = pydantic_agent()
    output = pydantic_ai.ToolOutput(look, name="look")

    async def converse(turn):
        await clerk.run("Hello", output_type=output, capabilities=[HoldfastChat(turn)])

    for item in ("first", "second"):
        follow(begin(converse, calling(f"look:{item}")))
    assert "second" in str(saves[-1])
    assert "first" not in str(saves[-1])


def test_an_input_guardrail_does_not_get_the_previous_reply(begin, follow, effects):
    def check(_context, _agent, input):
        effects.append(input)
        return agents.GuardrailFunctionOutput(None, False)

    model = agents.OpenAIChatCompletionsModel("mock", client())
    clerk = agents.Agent("clerk", model=model, input_guardrails=[agents.InputGuardrail(check)])

    async def converse(turn):
        await HoldfastRunner().run(clerk, "Hello", chat=turn)

    follow(begin(with_openai_agents(), calling("look:a")))
    follow(begin(converse))
    assert effects == ["Hello"]


def test_a_large_output_reaches_the_history_but_not_the_page(agent, begin, follow, saves):
    async def dump(item: str) -> str:
        return item * 70_000

    assert "too large to show" in str(follow(begin(agent(code=[dump]), calling("dump:x"))))
    assert "x" * 70_000 in str(saves[-1]["messages"])


def test_a_partial_response_on_the_page_is_replaced(begin, follow):
    job = begin(with_pydantic_ai(), calling("pay:a"))
    message = answering(job, True)
    message["parts"] += [{"type": "step-start"}, {"type": "text", "text": "Do"}]
    assert "reset-step" in types(follow(job, message=message))


def test_the_history_omits_a_response_with_only_reasoning(agent, begin, follow, saves):
    follow(begin(agent(), {"reasoning": ["Pondering"]}))
    assert "Pondering" in summary(saves[-1])
    assert "Pondering" not in str(saves[-1]["messages"])


def test_a_malformed_message_is_ignored(begin, follow):
    job = begin(with_pydantic_ai(), calling("pay:a"))
    whole, valid = follow(job), answering(job, True)
    (part,) = valid["parts"]
    parts = [None, "text", {}, *({**part, key: [1]} for key in part if key != "input")]
    for message in ("text", [], {**valid, "parts": 1}, {**valid, "parts": parts}):
        assert follow(job, message=message) == whole


def test_an_approval_expires_although_a_page_without_the_right_answers(agent, begin, follow):
    job = begin(agent(approval_timeout=0.3), calling("pay:a"))
    chunks = follow(job, message=answering(job, True), user_approves=False)
    assert chunks[1]["reason"] == "The tool call was not approved in time."
    assert follow(job, message=answering(job, True)) == chunks


def test_a_retry_replaces_its_text(agent, begin, follow, saves):
    job = begin(agent(model_steps={"attempts": 2}), {"text": ["Wrong"], "cut": True})
    assert "reset-step" in types(follow(job))
    assert summary(saves[-1]) == ["|", "Done."]


def test_a_turn_is_warned_of_an_unknown_finish_reason(cluster, app, agent, begin):
    job = begin(agent(), {**DONE, "reason": "tired"})
    assert app.sync.result(job, timeout=20) == "Done."
    assert "tired" in str(warnings_of(cluster, job))


def test_a_canceled_turn_has_saved_each_call(app, agent, begin, follow, saves, results_in):
    job = begin(agent(), calling("slow:a", "look:b", "pay:c"))
    eventually(lambda: saves and "output-available" in summary(saves[-1]))
    app.sync.cancel(job)
    assert types(follow(job))[-2:] == ["tool-output-error", "abort"]
    results = results_in(agent, saves[-1])
    assert "may have taken effect" in results["a"]
    assert "found" in results["b"]
    assert "before it ran" in results["c"]


@pytest.mark.parametrize("index", range(4))
def test_a_cancellation_waits_for_a_save(app, agent, begin, follow, saves, index):
    async def save(reply):
        if len(saves) == index:
            run = position.get().workflow.run
            await app.cancel(run.job_id, "stop")
            await asyncio.to_thread(eventually, lambda: run.cancel_reason)
        saves.append(reply)
        return object()

    job = begin(agent(), calling("look:a"), calling("broken:b"), save=save)
    assert follow(job)[-1] == {"type": "abort"}
    assert len(saves) == index + 1


def test_no_tool_starts_after_a_failed_save(app, agent, begin, effects):
    async def act(item: str) -> None:
        effects.append(item)

    def save(_):
        raise PermanentError("full", "the disk is full")

    job = begin(agent(code=[act]), calling("act:a", "act:b", "act:c"), save=save)
    assert failure(app, job).code == "full"
    assert effects == []


def test_regenerating_repeats_only_the_last_request(agent, begin, follow, saves, provider):
    job = begin(agent(), calling("look:a"), {"status": 400})
    assert follow(job)[-1] == {"type": "error", "errorText": "The reply failed. Try again."}
    for _ in range(2):
        assert "tool-output-available" in types(follow(begin(agent())))
        assert summary(saves[-1]) == ["|", "output-available", "|", "Done."]
        assert len(saves[-1]["messages"]) == 3
    assert provider.requests[1:] == [provider.requests[1]] * 3


def test_other_runs_do_not_touch_the_reply(app, agent, begin, follow, saves):
    async def delegate(item: str) -> int:
        return len(await converse())

    async def thrice(turn):
        await converse(turn)
        await converse()
        await converse(turn)

    converse, other = agent(code=[delegate], stream="out"), {"text": ["secret"]}
    job = begin(thrice, calling("delegate:a"), calling("broken:a"), other, DONE, other)
    assert "secret" not in str([follow(job), saves])
    assert summary(saves[-1]) == ["|", "output-available", "|", "Done."]
    assert "only one reply" in failure(app, job).message


def test_a_turn_needs_a_workflow(agent):
    with pytest.raises(PermanentError, match="workflow"):
        asyncio.run(agent()(Turn(print)))


def test_pydantic_ai_with_hooks_and_hidden_tools(begin, follow, saves, results_in):
    async def crash(item: str) -> str:
        raise PermanentError("crashed", "secret")

    async def peek(item: str) -> str:
        return "secret"

    hidden = [pydantic_ai.Tool(peek, name=n, ui_visibility=n) for n in ("private", "redacted")]
    recover = Hooks(tool_execute_error=lambda _, *, error, **__: str(error))
    trim = ProcessHistory(lambda messages: messages[-2:])
    converse = with_pydantic_ai(crash, *hidden, capabilities=[recover, trim])
    job = begin(converse, calling("crash:a", "invented:b"), calling("private:c", "redacted:d"))
    assert "secret" not in str([follow(job), saves[-1]["parts"]])
    assert summary(saves[-1]) == ["|", "output-error", "|", "output-available", "|", "Done."]
    assert sorted(results_in(with_pydantic_ai, saves[-1])) == ["a", "b", "c", "d"]


def test_pydantic_ai_with_run_stream_and_a_reused_id(begin, follow, saves):
    clerk = pydantic_agent(look, broken)

    async def converse(turn):
        async with clerk.run_stream("Hello", capabilities=[HoldfastChat(turn)]) as result:
            return await result.get_output()

    follow(begin(converse, calling("look:a"), calling("broken:a")))
    assert summary(saves[-1]) == ["|", "output-available", "|", "output-error", "|", "Done."]


def test_openai_agents_with_a_handoff_a_timeout_and_guardrails(begin, follow, saves, results_in):
    def reject(_):
        return agents.ToolGuardrailFunctionOutput.reject_content("secret")

    late = agents.function_tool(slow, name_override="late", timeout=0.01)
    before, after = (agents.function_tool(pay, name_override=name) for name in ("before", "after"))
    before.tool_input_guardrails = [agents.ToolInputGuardrail(reject)]
    after.tool_output_guardrails = [agents.ToolOutputGuardrail(reject)]
    script = calling("late:a", "before:b", "after:c"), calling("transfer_to_expert:d")
    assert "secret" not in str(follow(begin(with_openai_agents(late, before, after), *script)))
    assert summary(saves[-1]) == ["|", "output-error", "output-error", "|", "|", "Done."]
    timeout, *others = results_in(with_openai_agents, saves[-1]).values()
    assert "timed out" in timeout
    assert others == ["secret", "secret", '{"assistant": "expert"}']


def test_a_gap_or_an_error_of_the_cluster_asks_for_a_reload(app, begin, follow):
    job = begin(with_pydantic_ai(), {"text": ["x" * 1_200_000]})
    app.sync.result(job, timeout=20)
    for each in (job, "missing"):
        assert "Reload" in follow(each)[-1]["errorText"]


class TestFullState:
    @pytest.fixture
    def app(self, tmp_path):
        with Nodes(tmp_path, 1, "--state-quota", "16MiB") as nodes:
            yield Holdfast(nodes.http)

    def fill(self, app):
        while True:
            app.sync.submit("filler", "x" * 500_000)

    def test_the_page_gets_only_its_approval(self, app, follow, provider, saves, monkeypatch):
        monkeypatch.setattr("holdfast_sdk.chat._SILENCE_MS", 20)
        provider.script.append(calling("pay:a"))
        converse = with_pydantic_ai()

        @app.workflow("turn", attempts=1)
        async def turn(run, _):
            other = asyncio.create_task(run.ask("staff", bool, timeout=600, title="pay"))
            await converse(Turn(saves.append))
            other.cancel()

        job = app.sync.submit(turn, None)
        with pytest.raises(ClusterError, match=r"[Qq]uota"):
            self.fill(app)
        with running(app):
            chunks = follow(job)
            assert types(chunks)[1:] == ["tool-input-available", "tool-approval-request", "finish"]
            assert (chunks[1]["toolName"], chunks[1]["input"]) == ("pay", {"item": "a"})

            without_result = {"type": "tool-look", "toolCallId": "lost", "state": "input-available"}
            assert "Reload" in follow(job, message={"parts": [without_result]})[-1]["errorText"]

            follow(job, message=answering(job, True))
        assert summary(saves[-1]) == ["|", "output-available", "|", "Done."]


def test_a_turn_that_waits_for_the_spending_key_is_canceled(app, kind, begin, follow):
    app.sync.limits.set(kind, unit_rates={"tokens": (10, 86_400)})
    converse = with_pydantic_ai(model_steps={"limit_keys": [kind], "estimate": {"tokens": 10}})
    job = begin(converse, calling("look:a"))
    assert "usage limit" in follow(job, spending_key=kind)[-1]["errorText"]
    assert failure(app, job).state == "cancelled"


def test_a_turn_finishes_just_before_it_is_canceled(app, kind, begin, follow, monkeypatch):
    cancel = app.cancel

    async def cancel_too_late(job, reason):
        await app.limits.resume(kind)
        await app.result(job)
        await cancel(job, reason)

    monkeypatch.setattr(app, "cancel", cancel_too_late)
    monkeypatch.setattr("holdfast_sdk.chat._SILENCE_MS", 20)
    app.sync.limits.pause(kind)
    job = begin(with_pydantic_ai(model_steps={"limit_keys": [kind]}))
    assert follow(job, spending_key=kind)[-1] == {"type": "finish", "finishReason": "stop"}


def test_the_page_is_told_of_a_stalled_turn(app, begin, follow):
    converse = with_pydantic_ai()
    job = begin(lambda turn: converse(turn), calling("pay:a"))
    await_suspension(app, job)
    converse = with_pydantic_ai(name="renamed")
    assert "cannot proceed" in follow(job, message=answering(job, True))[-1]["errorText"]
