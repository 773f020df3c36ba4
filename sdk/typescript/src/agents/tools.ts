// Makes each tool call of the AI SDK a step, after its approval.
import {
  AISDKError,
  type generateText,
  type Tool,
  type ToolApprovalStatus,
  type ToolExecutionOptions,
  type ToolSet,
} from "ai";
import { stepFrames } from "../engine/usage.js";
import { payloadFault } from "../jobs/prompt.js";
import type { Step } from "../jobs/steps.js";
import { tracebackOf } from "../jobs/traceback.js";
import { codes } from "../values/codes.js";
import { PermanentError, RetryableError, Snooze, StepError } from "../values/errors.js";
import { describe, errorTree } from "../values/failure.js";
import { changeOf } from "../values/round-trip.js";
import { runningSteps } from "../workflow/execution.js";
import { type AgentCall, reject } from "./call.js";
import type { ChatCall } from "./chat-turn.js";
import { jsonOf, pack, unpack } from "./values.js";

type Settings = Pick<Parameters<typeof generateText<ToolSet>>[0], "tools" | "toolApproval">;
type Policy = Exclude<NonNullable<Settings["toolApproval"]>, (options: never) => unknown>[string];
type Options = ToolExecutionOptions<unknown>;
type Execute = (input: unknown, options: Options) => unknown;

/** The result of a tool's step. The model is told of an error. */
type Outcome = { output: unknown } | { error: string };

const maxTitleLength = 256;
const denied = "The tool call was denied.";
const expired = "The tool call was not approved in time.";

const steps = new WeakMap<object, Step>();

/** Returns the step of a tool call, with its idempotency key. It takes the second argument of `execute`. */
export function stepOf(options: { toolCallId: string }): Step {
  const step = steps.get(options);
  if (!step) throw new PermanentError(codes.invalidStep, "stepOf needs the very options that a durable tool call got");
  return step;
}

/**
 * @internal The AI SDK ends its loop at a call that needs approval. So this lets the call pass, and asks before its
 * step, while the other calls of that response run. A denial is a step too, because a replay may decide otherwise.
 */
export class DurableTools {
  readonly #call: AgentCall;
  /** The calls of the latest response that the policy has not approved, by `keyOf`. */
  readonly #unapproved = new Map<string, { type: "user-approval" | "denied"; reason: string | undefined }>();

  constructor(call: AgentCall) {
    this.#call = call;
  }

  beginTurn(): void {
    this.#unapproved.clear();
  }

  settingsFor({ tools, toolApproval }: Settings): Settings {
    if (!tools) return {};
    // A tool without `execute` is left to the caller or the provider, and so is its approval.
    const isLocal = (name: string) => tools[name]?.execute !== undefined;
    for (const [name, { type }] of Object.entries(this.#call.turn ? tools : {})) {
      // A call without a result would fail every later turn.
      if (!isLocal(name) && type !== "provider") reject(`the tool "${name}" of a chat`, "give it a function execute");
    }
    const durable = mapValues(tools, (tool, name) => (isLocal(name) ? this.#durable(name, tool) : tool));
    if (typeof toolApproval === "function") {
      const decide: typeof toolApproval = async (options) => {
        const { toolName, toolCallId } = options.toolCall;
        const status = await toolApproval(options);
        return isLocal(toolName) ? this.#defer(toolName, toolCallId, status) : status;
      };
      return { tools: durable, toolApproval: decide };
    }
    const policies = mapValues<Policy, Policy>(toolApproval ?? {}, (policy, name) => {
      if (!policy || !isLocal(name)) return policy;
      return async (input, options) =>
        this.#defer(name, options.toolCallId, typeof policy === "function" ? await policy(input, options) : policy);
    });
    return { tools: durable, toolApproval: policies };
  }

  #defer(name: string, toolCallId: string, status: ToolApprovalStatus): ToolApprovalStatus {
    const { type, reason } = typeof status === "object" ? status : { type: status, reason: undefined };
    if (type !== "user-approval" && type !== "denied") return status;
    const key = keyOf(name, toolCallId);
    // If a model reuses an ID, the strictest verdict applies.
    if (this.#unapproved.get(key)?.type !== "denied") this.#unapproved.set(key, { type, reason });
    return undefined;
  }

  #durable(name: string, tool: Tool): Tool {
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- the AI SDK still obeys it
    const policy = tool.needsApproval;
    const needsApproval: typeof policy = async (input, options) => {
      if (typeof policy === "function" ? await policy.call(tool, input, options) : policy)
        this.#defer(name, options.toolCallId, "user-approval");
      return false;
    };
    const execute: Execute = async (input, options) => {
      const settle = this.#call.turn ? this.#settleInChat : this.#settle;
      const outcome = await settle.call(this, name, tool, input, options).catch((error: unknown) => {
        this.#call.stop(error);
        throw error;
      });
      // eslint-disable-next-line @typescript-eslint/only-throw-error -- the model gets a string unchanged
      if ("error" in outcome) throw outcome.error;
      return this.#outputOf(name, outcome.output);
    };
    // eslint-disable-next-line @typescript-eslint/no-deprecated
    return { ...tool, needsApproval, execute };
  }

  #isWorkflowCode(name: string): boolean {
    return Boolean(this.#call.workflow && this.#call.options.workflowTools?.includes(name));
  }

  #outputOf(name: string, output: unknown): unknown {
    return this.#isWorkflowCode(name) ? output : unpack(output);
  }

  async #settleInChat(toolName: string, tool: Tool, input: unknown, options: Options): Promise<Outcome> {
    const { toolCallId } = options;
    const { toolCalls, turn } = this.#call;
    const providerOptions = toolCalls.find((each) => each.toolCallId === toolCallId)?.providerMetadata;
    // The tool may change its input.
    const copy: unknown = JSON.parse(JSON.stringify(this.#payload(toolName, toolCallId, input) ?? {}));
    const inChat = turn?.addCall({ type: "tool-call", toolCallId, toolName, input: copy, providerOptions });
    const outcome = await this.#settle(toolName, tool, input, options, inChat);
    if ("error" in outcome) {
      await inChat?.fail(outcome.error);
    } else {
      const output = this.#outputOf(toolName, outcome.output);
      await inChat?.succeed(output, await tool.toModelOutput?.({ toolCallId, input, output }));
    }
    return outcome;
  }

  async #settle(name: string, tool: Tool, input: unknown, options: Options, inChat?: ChatCall): Promise<Outcome> {
    const call = this.#call;
    const { toolCallId } = options;
    // Every call takes all names, so their numbers do not depend on the policy.
    const refusal = call.nextName("deny", toolCallId);
    const question = call.nextName("approve", toolCallId);
    const step = call.nextName("function.call_tool", toolCallId);
    // The record wins over the policy, whose verdict may have changed.
    const recorded = [refusal, question, step].some((each) => call.hasCalled(each));
    const { type, reason } = (recorded ? undefined : this.#unapproved.get(keyOf(name, toolCallId))) ?? {};
    if (type === "denied" || call.hasCalled(refusal)) {
      const error = reason ? describe(`${denied} ${reason}`) : denied;
      inChat?.decide(false);
      return call.run.step(refusal, () => ({ error }), { title: `${name}: denied` });
    }
    if (type === "user-approval" || call.hasCalled(question)) {
      const title = reason ? `${name} (${reason})` : name;
      const ask = () => this.#ask(question, title, this.#payload(name, toolCallId, input), inChat);
      const denial = await call.unlessStopped(ask);
      inChat?.decide(denial === undefined, denial === expired ? expired : undefined);
      if (denial !== undefined) return { error: denial };
    }
    if (inChat) await inChat.start();
    const { recordArguments, ...toolSteps } = call.options.toolSteps ?? {};
    const stepOptions = { title: name, ...toolSteps, arguments: recordArguments ? input : undefined };
    const execute = async (running?: Step) => {
      const { signal } = running ?? call;
      const outcome = await invoke(running, tool, input, { ...options, abortSignal: signal });
      if ("thrown" in outcome) {
        this.#reportError(running, name, outcome.thrown);
        return { error: describe(textOf(outcome.thrown)) };
      }
      if (!running) return outcome;
      const givenUp = call.workflow && call.signal.aborted;
      // The tool may have caught the abort, or may have finished its work, which must then not be repeated.
      if (signal.aborted && call.attempt.recording && !givenUp) {
        const message = `tool "${name}" returned after its abortSignal was aborted, and that output is final`;
        call.attempt.warnings.add(codes.abortIgnored, `${message}: throw instead if its work is not done`);
      }
      return { output: this.#packOutput(name, tool, outcome.output) };
    };
    if (this.#isWorkflowCode(name)) return call.run.scope(step, execute);
    const outcome: unknown = await call.run.step(step, execute, stepOptions);
    return outcome as Outcome;
  }

  /** The step succeeds, so nothing else would show where its tool has failed. */
  #reportError(step: Step | undefined, name: string, error: unknown): void {
    const { attempt, run } = this.#call;
    if (step || !run.replaying) attempt.warn("tool failed; its model gets the error", { tool: name, error });
    const frame = step && (stepFrames.get(step) ?? runningSteps.get(step));
    if (frame && attempt.host.tracebacks) frame.hints = { traceback: tracebackOf(error) ?? describe(error) };
  }

  /** The step's own check sees only the packed value, which has already lost what JSON cannot hold. */
  #packOutput(name: string, tool: Tool, output: unknown): unknown {
    const { attempt } = this.#call;
    const change = changeOf(output, { keepsBytes: true });
    if (change) {
      const message = `the output of tool "${name}" ${change.message}`;
      // Without that function, the model gets the same JSON as it does outside of a job.
      if (tool.toModelOutput) attempt.fail(codes.outputRefused, `${message}; its toModelOutput gets the stored value`);
      attempt.warnings.add(codes.valueChanged, message);
    }
    return pack(output);
  }

  /**
   * Returns what a person sees of an input. If its schema has made something of it that JSON cannot show, that is
   * what the model has written, or undefined if the ID does not tell which call this is.
   */
  #payload(name: string, toolCallId: string, input: unknown): unknown {
    if (!payloadFault(input) && !changeOf(input)) return input ?? null;
    const [only, ...others] = this.#call.toolCalls.filter(
      (each) => each.toolName === name && each.toolCallId === toolCallId,
    );
    return only && others.length === 0 ? JSON.parse(only.input.trim() || "{}") : undefined;
  }

  /** Returns the text for the model, unless the call is approved. */
  async #ask(question: string, title: string, payload: unknown, inChat?: ChatCall): Promise<string | undefined> {
    const call = this.#call;
    const withinMs = call.options.approvalTimeoutMs;
    if (withinMs === undefined) {
      if (!call.hasCalled(question)) reject(`the approval of "${title}"`, "pass approvalTimeoutMs to durable");
      throw new RetryableError(codes.stepChanged, `the job has asked "${question}": keep approvalTimeoutMs for it`);
    }
    // The model has chosen the input, so it gets the error.
    const fault = payload === undefined ? "it needs an ID of its own" : payloadFault(payload);
    if (fault) return `The tool call cannot be shown to a person for approval: ${fault}.`;
    try {
      const prompt = {
        title: title.slice(0, maxTitleLength),
        payload,
        jsonSchema: inChat?.answerSchema,
        validate: true,
        approvers: call.options.approvers,
      };
      const send = inChat && (({ number }: { number: number }) => inChat.ask(number));
      const approved = await call.run.ask(question, { ...prompt, schema: Boolean, withinMs, send });
      return approved ? undefined : denied;
    } catch (error) {
      if (error instanceof StepError && error.code === codes.noAnswer) return expired;
      throw error;
    }
  }
}

async function invoke(
  step: Step | undefined,
  tool: Tool,
  input: unknown,
  options: Options,
): Promise<{ output: unknown } | { thrown: unknown }> {
  if (step) steps.set(options, step);
  let output: unknown;
  try {
    output = await (tool.execute as Execute)(input, options);
    // The last value of a generator is its output, and the others are preliminary.
    if (isAsyncIterable(output)) for await (const latest of output) output = latest;
  } catch (error) {
    // The error of an inner call may have a cause that is only meant for a handler.
    const errors = AISDKError.isInstance(error) ? [] : errorTree(error);
    if (options.abortSignal?.aborted || errors.some(isForTheStep)) throw error;
    return { thrown: error };
  }
  return { output };
}

/** Returns what the AI SDK would tell the model. */
function textOf(error: unknown): unknown {
  if (error instanceof Error) return error.toString();
  return typeof error === "string" ? error : (jsonOf(error) ?? error);
}

function keyOf(name: string, toolCallId: string): string {
  return JSON.stringify([name, toolCallId]);
}

function isForTheStep(error: unknown): boolean {
  if (error instanceof Error && error.name === "AttemptEnded") return true;
  return [PermanentError, RetryableError, Snooze, StepError].some((type) => error instanceof type);
}

function isAsyncIterable(value: unknown): value is AsyncIterable<unknown> {
  return typeof value === "object" && value !== null && Symbol.asyncIterator in value;
}

function mapValues<T, U>(record: Record<string, T>, change: (value: T, key: string) => U): Record<string, U> {
  return Object.fromEntries(Object.entries(record).map(([key, value]) => [key, change(value, key)]));
}
