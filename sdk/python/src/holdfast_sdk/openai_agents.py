"""Makes the model requests, tool calls and guardrails of the OpenAI Agents SDK durable steps.

It needs the extra `openai-agents`.
"""

import asyncio
import copy
import dataclasses
import inspect
from collections.abc import Collection, Sequence
from contextlib import nullcontext
from typing import Any, TypeVar

from ._agents.versions import OPENAI_AGENTS, check_private_names, importing

with importing(OPENAI_AGENTS):
    from typing import Unpack

    import agents
    from agents import Agent, Handoff, Model, RunConfig, RunResult, TResponseInputItem
    from agents.run_config import RunOptions

    from ._agents.chat_turn import Turn
    from ._agents.openai_model import DurableModel, DurableProvider
    from ._agents.openai_settings import Settings, current_position, reject, verdict_fields
    from ._agents.openai_tools import durable_tool
    from ._agents.openai_traces import adapt_traces
    from ._agents.openai_turn import OpenAIDraft
    from ._agents.records import Where, names_in, with_tool_call
    from ._agents.steps import agent_step, approval_options, check_steps, locate, warning_of_repeats
    from ._agents.tasks import note_run_task
    from ._agents.workflows import own_scope
    from ._engine.frames import Position
    from ._errors import PermanentError, StepError
    from ._jobs.options import StepOptions
    from ._values.codec import Duration

__all__ = ["HoldfastRunner"]

check_private_names(OPENAI_AGENTS, agents.OpenAIChatCompletionsModel, "_fetch_response")
adapt_traces()

_Context = TypeVar("_Context")

_ORIGINAL = "_holdfast_original"
_HISTORY_ADVICE = "pass the history as the input, and get it from result.to_input_list()"
# A retry inside the step would bypass its limits, and one around it would be a new step.
_NO_RETRIES = agents.ModelSettings(retry=agents.ModelRetrySettings(max_retries=0))


class HoldfastRunner:
    """Replaces `agents.Runner` in async handlers. Outside of a job it only calls that.

    Steps are named after the first agent and numbered, so concurrent runs of one agent in a plain
    job each need a `run.scope`.
    """

    def __init__(
        self,
        *,
        model_steps: StepOptions | None = None,
        tool_steps: StepOptions | None = None,
        stream: str | None = None,
        name: str | None = None,
        approval_timeout: Duration | None = None,
        approvers: Sequence[str] | None = None,
        workflow_tools: Collection[str] = (),
    ) -> None:
        """`model_steps` and `tool_steps` set the retries, timeouts and limits of those steps.

        A model request reports the units `tokens`, `input_tokens` and `output_tokens`. It estimates
        them if it has limit keys or the job has a budget, except those in its own `estimate`.
        A 429 pauses its first limit key.

        `stream` names an output stream of the job, which gets the model's text as it arrives.
        `name` replaces that of the first agent in the names of steps.

        A tool with `needs_approval` requires an `approval_timeout`. Its call becomes a question,
        and the model is told if the answer is false, or if there is none in that time.
        `approvers` names the only people, groups or credentials that may answer, as in `Run.ask`.

        In a workflow, the async tools that `workflow_tools` names are workflow code instead of
        steps. They do no I/O, but can make durable calls and run other agents.
        """
        if isinstance(workflow_tools, str) or not all(isinstance(n, str) for n in workflow_tools):
            raise TypeError("workflow_tools must be a list of the tools' names")
        names = frozenset(workflow_tools)
        check_steps(model_steps, tool_steps)
        approval = approval_options(approval_timeout, approvers)
        self._settings = Settings(
            name or "", model_steps or {}, tool_steps or {}, stream, approval, names
        )

    async def run(
        self,
        agent: Agent[_Context],
        input: str | list[TResponseInputItem],
        *,
        chat: Turn | None = None,
        **options: Unpack[RunOptions[_Context]],
    ) -> RunResult:
        """Calls `Runner.run` with copies of the agent and of those that it hands off to.

        With `chat`, the run is the reply to the last message of `input`. That needs a workflow.

        Raises StepError if a step has failed for good, and PermanentError with the code
        "invalid_step" for a feature whose effects a replay would repeat.
        """
        where = locate()
        if where is None and chat is None:
            return await agents.Runner.run(agent, input, **options)
        given = options.get("run_config")
        config = RunConfig(**given) if isinstance(given, dict) else given or RunConfig()
        _check_run(where, input, options, config)
        draft = OpenAIDraft(chat, config) if chat else None
        name = self._settings.name or agent.name
        settings = dataclasses.replace(self._settings, name=name, draft=draft)
        copies = _Copies(settings, input)
        options["run_config"] = copies.config(config)
        if draft and draft.messages:
            input = agents.ItemHelpers.input_to_new_input_list(input)
            input += copy.deepcopy(draft.messages)
        try:
            with own_scope(settings.name):
                return await _run(copies.agent(agent), input, options, settings)
        except agents.AgentsException as error:
            if isinstance(cause := error.__cause__, StepError | PermanentError):
                raise cause from None  # the runner has wrapped the failure of a tool
            if cause is not None and isinstance(error, agents.UserError):
                raise  # it comes from a hook, which a retry runs again
            # A replay would exceed the same turns, or trip the same guardrail.
            raise error from PermanentError(type(error).__name__, str(error))
        finally:
            if not isinstance(given, RunConfig) and "model_provider" not in (given or {}):
                await config.model_provider.aclose()


async def _run[Context](
    agent: Agent[Context],
    input: str | list[TResponseInputItem],
    options: RunOptions[Context],
    settings: Settings,
) -> RunResult:
    note_run_task()
    try:
        result = await agents.Runner.run(agent, input, **options)
    except Exception:
        # The framework cancels the other calls, but leaves a slow one behind, like a `def` tool.
        if settings.tool_tasks:
            await asyncio.wait(settings.tool_tasks)
        raise
    if settings.draft:
        await settings.draft.settle(item.raw_item for item in result.new_items)
    return result


def _check_run(
    where: Where | None, input: object, options: RunOptions[Any], config: RunConfig
) -> None:
    if isinstance(where, Position) and asyncio.get_running_loop() is not where.frame.attempt.loop:
        reject("an agent on an event loop of its own", "use an async handler")
    if isinstance(input, agents.RunState):
        reject("a RunState", "set approval_timeout, and the job waits for approvals by itself")
    for name in ("session", "conversation_id"):
        if options.get(name) is not None:
            reject(f"the option {name}", _HISTORY_ADVICE)
    if config.sandbox is not None:
        reject("a sandbox", "call it from a function tool")
    if config.input_queue is not None:
        reject("an input queue", "wait for a signal between two runs")


class _Copies:
    """Makes the durable copies for one run."""

    def __init__(self, settings: Settings, input: str | list[TResponseInputItem]) -> None:
        self._settings, self._input = settings, input
        self._agents: dict[int, Agent[Any]] = {}

    def config(self, config: RunConfig) -> RunConfig:
        return dataclasses.replace(
            config,
            model=self._model(config.model),
            model_provider=DurableProvider(config.model_provider, self._settings, self._input),
            model_settings=(config.model_settings or agents.ModelSettings()).resolve(_NO_RETRIES),
            input_guardrails=self._guardrails(config.input_guardrails),
            output_guardrails=self._guardrails(config.output_guardrails),
        )

    def agent(self, agent: Agent[Any]) -> Agent[Any]:
        agent = getattr(agent, _ORIGINAL, agent)  # it may be the `last_agent` of another run
        if id(agent) in self._agents:
            return self._agents[id(agent)]
        if agent._lazy_config:  # its loaders would replace the durable tools
            reject(f"a lazy field of agent {agent.name!r}", "pass the loaded value instead")
        if agent.skills or agent.plugins:
            advice = "use instructions and function tools"
            reject(f"a skill or plugin of agent {agent.name!r}", advice)
        if agent.mcp_servers:
            reject(f"the MCP server of agent {agent.name!r}", "call it from a function tool")
        stops = agent.tool_use_behavior != "run_llm_again" and not callable(agent.tool_use_behavior)
        if stops and agent.output_type not in (None, str):
            advice = "a tool's output is recorded as text, so return JSON and parse it afterwards"
            reject(f"the output_type of agent {agent.name!r}, which stops at a tool,", advice)
        durable = copy.copy(agent)
        setattr(durable, _ORIGINAL, agent)
        self._agents[id(agent)] = durable  # before its handoffs, which may lead back to it
        durable.model = self._model(agent.model)
        durable.tools = [self._tool(tool) for tool in agent.tools]
        durable.handoffs = [self._handoff(target) for target in agent.handoffs]
        durable.input_guardrails = self._guardrails(agent.input_guardrails)
        durable.output_guardrails = self._guardrails(agent.output_guardrails)
        return durable

    def _model(self, model: str | Model | None) -> str | Model | None:
        if isinstance(model, Model):
            return DurableModel(model, self._settings, self._input)
        return model  # the provider resolves it

    def _tool(self, tool: agents.Tool) -> agents.Tool:
        durable = durable_tool(tool, self._settings)
        if isinstance(durable, agents.FunctionTool):
            durable.tool_input_guardrails = self._guardrails(durable.tool_input_guardrails)
        return durable

    def _handoff(self, target: Agent[Any] | Handoff[Any, Any]) -> Agent[Any] | Handoff[Any, Any]:
        if isinstance(target, Agent):
            return self.agent(target)

        async def invoke(context: agents.RunContextWrapper[Any], arguments: str) -> Agent[Any]:
            callback = f"the on_handoff of {target.tool_name!r}"
            with warning_of_repeats(callback) if _has_callback(target) else nullcontext():
                return self.agent(await target.on_invoke_handoff(context, arguments))

        durable = copy.copy(target)
        durable.on_invoke_handoff = invoke
        return durable

    def _guardrails(self, guardrails: list[Any] | None) -> list[Any]:
        return [_durable_guardrail(each, self._settings, self._input) for each in guardrails or ()]


def _has_callback(target: Handoff[Any, Any]) -> bool:
    """`agents.handoff` keeps `on_handoff` only in a closure. Any other function is the user's."""
    match getattr(target.on_invoke_handoff, "args", None):
        case [function] if inspect.isfunction(function):
            if invoke := inspect.getclosurevars(function).nonlocals.get("invoke_callback"):
                return inspect.getclosurevars(invoke).nonlocals.get("on_handoff", True) is not None
    return True


def _durable_guardrail(guardrail: Any, settings: Settings, input: object) -> Any:
    """A guardrail often asks a model, whose verdict a replay must not change."""
    of_tool = isinstance(guardrail, agents.ToolInputGuardrail)
    verdict_type = agents.ToolGuardrailFunctionOutput if of_tool else agents.GuardrailFunctionOutput
    title = guardrail.get_name()

    async def check(*args: Any) -> Any:
        if settings.draft and isinstance(guardrail, agents.InputGuardrail):
            args = (*args[:2], input)  # without what stays of a previous reply

        async def decide() -> Any:
            verdict = guardrail.guardrail_function(*args)
            if inspect.isawaitable(verdict):
                verdict = await verdict
            return verdict_fields(verdict)

        where = current_position()
        call_id = args[0].context.tool_call_id if of_tool else None
        name = names_in(where).take(with_tool_call(f"{settings.name}__guardrail {title}", call_id))
        return verdict_type(**await agent_step(where, name, decide, (), {"title": title}, {}))

    durable = dataclasses.replace(guardrail, guardrail_function=check, name=title)
    if isinstance(durable, agents.InputGuardrail):
        durable.run_in_parallel = False  # a replay could not repeat its race with the model
    return durable
