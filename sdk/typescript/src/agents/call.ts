// What the model and the tools of one call of the AI SDK share. Jobs in flight depend on the names of their steps.
import { createHash } from "node:crypto";
import { NoObjectGeneratedError, type ProviderMetadata, ToolChoiceViolationError } from "ai";
import type { Attempt } from "../engine/attempt.js";
import { contexts } from "../engine/context.js";
import type { PlainRun } from "../engine/run.js";
import { childPath } from "../jobs/path.js";
import type { Run } from "../jobs/run.js";
import type { StepOptions } from "../jobs/steps.js";
import { follow, handled, Parked, sharedController } from "../runtime/aborts.js";
import { codes } from "../values/codes.js";
import { PermanentError } from "../values/errors.js";
import { describe, errorTree } from "../values/failure.js";
import type { Host } from "../workflow/host.js";
import { Runner } from "../workflow/run.js";
import type { Workflow } from "../workflow/workflow.js";
import { type ChatOptions, ChatTurn } from "./chat-turn.js";

export interface DurableOptions {
  /**
   * The retries, timeout and limits of each model request. It reports the units `tokens`, `input_tokens` and
   * `output_tokens`, and estimates them if it has limit keys or the job has a budget, except those in its own
   * `estimate`. A 429 pauses its first limit key.
   */
  modelSteps?: Omit<StepOptions, "arguments">;
  /** The same for each tool call. With `recordArguments`, the console shows the tool's input. */
  toolSteps?: Omit<StepOptions, "arguments"> & { recordArguments?: boolean };
  /** The tools that are workflow code instead of steps, and so can make durable calls. A plain job ignores it. */
  workflowTools?: readonly string[];
  /** An output stream of the job, which gets the model's text as it arrives. */
  stream?: string;
  /** Makes one call of a workflow the turn of a chat, which saves its reply, and which `followTurn` can show. */
  chat?: ChatOptions;
  /**
   * Is required for a tool call that needs approval, which becomes a question. The model is told if the answer is
   * false, or if there is none in this time.
   */
  approvalTimeoutMs?: number;
  /** Who may approve a tool call, as in `run.ask`. The page of a chat answers with the web process's credential. */
  approvers?: readonly string[];
  /** Begins the names of the steps. The default is the `id` of the agent, or else `agent`. */
  name?: string;
}

/** A replay has a new run and new frames, and so counts from 1. */
const uses = new WeakMap<object, Map<string, number>>();
const runsWithTurn = new WeakSet<object>();

/** @internal */
export function reject(what: string, advice: string): never {
  throw new PermanentError(codes.invalidStep, `${what} cannot be made durable: ${advice}`);
}

/** @internal */
export class AgentCall {
  readonly run: Run<never>;
  readonly options: DurableOptions;
  /** Exactly one of these two is defined. */
  readonly workflow: Workflow | undefined;
  readonly #plain: Attempt | undefined;
  /** The provider is asked for a stream. */
  readonly streams: boolean;
  readonly turn: ChatTurn | undefined;
  /** The tool calls of the latest response, with their input as the model has written it. */
  toolCalls: readonly {
    toolName: string;
    toolCallId: string;
    input: string;
    providerMetadata?: ProviderMetadata;
  }[] = [];
  #stopped = sharedController();

  constructor(run: Run<never>, options: DurableOptions, streams = options.stream !== undefined) {
    this.run = run;
    this.options = options;
    this.turn = options.chat && beginTurn(run, options.chat);
    this.streams = streams || this.turn !== undefined;
    if (run instanceof Runner) this.workflow = run.internals.workflow;
    else this.#plain = (run as Run<never> & Pick<PlainRun, "internals">).internals;
  }

  /** It changes when a workflow resumes from memory. */
  get attempt(): Attempt | Host {
    const { run } = this;
    return run instanceof Runner ? run.internals.host : (run as Run<never> & Pick<PlainRun, "internals">).internals;
  }

  /** Is aborted by `stop`. */
  get signal(): AbortSignal {
    return this.#stopped.signal;
  }

  /** Ends the call. The AI SDK would turn the error of a tool into text for the model, even that of a suspension. */
  stop(error: unknown): void {
    this.#stopped.abort(error);
  }

  /** The loop waits for all tools, so the failure of one has to interrupt the wait of another for its approval. */
  async unlessStopped<T>(wait: () => Promise<T>): Promise<T> {
    this.signal.throwIfAborted();
    if (!this.#plain) return wait();
    const { context } = this.#plain;
    const outer = context.signal;
    const controller = follow([outer]);
    const interrupt = () => controller.abort(new DOMException("another tool call has failed", "AbortError"));
    this.signal.addEventListener("abort", interrupt);
    try {
      return await contexts.run({ ...context, signal: controller.signal }, wait);
    } finally {
      controller.dispose();
      this.signal.removeEventListener("abort", interrupt);
      // The question must leave the inbox even while other tools are running. After a timeout, a retry resumes it.
      if (this.signal.aborted && !outer.aborted && !this.attempt.halted) this.#plain.recordInterruptions(context.frame);
      this.signal.throwIfAborted();
    }
  }

  /** Runs the AI SDK's loop, whose outcome counts only if nothing has stopped it. */
  guard<T>(signal: AbortSignal | undefined, loop: () => PromiseLike<T>): Promise<T> {
    const { run, workflow } = this;
    const guarded = async () => {
      // Aborting the block gives up all requests, tools and approvals.
      if (workflow) this.#stopped = workflow.position.block.controller;
      try {
        return await loop();
      } catch (error) {
        makeRejectionFinal(error);
        throw error;
      } finally {
        this.signal.throwIfAborted();
      }
    };
    if (!(run instanceof Runner)) return handled(guarded());
    return run.scope(this.#numbered(this.options.name ?? "agent"), () => run.abortable(guarded, { signal }));
  }

  /** Returns a name that is the same in every replay. Parallel tool calls differ in their recorded IDs. */
  nextName(role: string, toolCallId = ""): string {
    // The model chooses the ID, and some models reuse it.
    const id = /^[!-~]{0,64}$/.test(toolCallId) ? toolCallId : digestOf(toolCallId);
    return this.#numbered(`${this.options.name ?? "agent"}__${role} ${id}`.trimEnd());
  }

  #numbered(name: string): string {
    const owner = this.#plain?.context.frame ?? this.run;
    const scope = (this.#plain?.context ?? this.workflow?.position)?.scope ?? "";
    const counts = uses.get(owner) ?? new Map<string, number>();
    const path = childPath(scope, name);
    const number = (counts.get(path) ?? 0) + 1;
    uses.set(owner, counts.set(path, number));
    return `${name} #${number}`;
  }

  /** Reports whether an earlier run has made the call of this name. A workflow must not depend on that. */
  hasCalled(name: string): boolean {
    if (!this.#plain) return false;
    const { context, journal } = this.#plain;
    const path = childPath(context.scope, name);
    return journal.get(path) !== undefined || context.frame.order.eventsOf(path).called !== undefined;
  }

  /** Stops a strict job whose replay is not the recorded conversation, and warns any other. */
  async diverge(message: string): Promise<void> {
    if (!this.#plain) return; // a workflow compares only its calls
    const { cancellation, context, rules, warnings } = this.#plain;
    // The retry of a step need not repeat its failed run, and a cleanup is never blocked.
    const retried = context.frame.parent !== undefined && rules.trace.historyOf(context.frame.path).lastRetried >= 0;
    if (!rules.strict || retried || cancellation.requested !== undefined) {
      warnings.add(codes.agentChanged, message);
      return;
    }
    this.attempt.fault({ code: codes.replayDiverged, message: describe(message) });
    // Like any call of an attempt that is over, this does not return.
    await this.#plain.call(context, () => Promise.reject(new Parked()));
  }
}

function beginTurn(run: Run<never>, options: ChatOptions): ChatTurn {
  if (!(run instanceof Runner)) reject("a chat in a plain job", "use app.workflow");
  if (typeof options.save !== "function") reject("a chat without a function save", "pass chat: { save }");
  if (runsWithTurn.has(run)) reject("a second reply in one job", "make other calls without the option chat");
  runsWithTurn.add(run);
  return new ChatTurn(run, options);
}

/** @internal A replay would get the same response. As the last cause, it leaves the error as the handler expects it. */
export function makeRejectionFinal(error: unknown): void {
  if (!NoObjectGeneratedError.isInstance(error) && !ToolChoiceViolationError.isInstance(error)) return;
  const last = errorTree(error).findLast((each) => each instanceof Error && each.cause === undefined);
  if (last instanceof Error) last.cause = new PermanentError(error.name, error.message);
}

/** @internal */
export function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 32);
}
