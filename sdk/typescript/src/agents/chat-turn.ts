// Builds the reply of a chat's turn, writes its events for the page, and saves it. Spec 18.1.
import type { JSONValue, ModelMessage, ProviderMetadata, ToolCallPart, ToolResultPart, UIMessage } from "ai";
import type { WorkflowRun } from "../jobs/run.js";
import type { Body } from "../workflow/calls.js";
import {
  callKeyword,
  type ChatEvent,
  chatStream,
  isOpen,
  isTool,
  type Part,
  toolFailed,
  type ToolPart,
  unfinished,
} from "./chat-events.js";
import { jsonOf } from "./values.js";

/** What the assistant has said and done in one turn, as JSON. */
export interface Reply {
  /** For the model, in later turns. Every tool call has a result. */
  messages: ModelMessage[];
  /** For the page. They have no error text of a tool. */
  parts: UIMessage["parts"];
  /** Grows with each save. Ignore a lower one, which comes from a worker that has lost its lease. */
  revision: number;
}

export interface ChatOptions {
  /** Replaces the stored reply. It runs as a step, before and after each tool call, and at the end. */
  save: (reply: Reply) => unknown;
  /** The stored reply, if there is one. Its tool calls stay, and the text after them is generated again. */
  previous?: Reply | null;
}

interface Content {
  type: string;
  text?: string;
  providerMetadata?: ProviderMetadata;
}

const notRun = "The tool call was canceled before it ran.";
const interrupted = "The tool call was interrupted. It may have taken effect.";
/** A larger output could push an open approval out of the stream. */
const maxOutputBytes = 64 * 1024;

/** @internal Each save is a valid end of the turn, so a turn that fails or is canceled needs no further one. */
export class ChatTurn {
  /** The messages that stay of the previous reply. */
  readonly previous: ModelMessage[];
  readonly #run: WorkflowRun;
  readonly #options: ChatOptions;
  readonly #parts: Part[];
  #revision: number;
  /** The AI SDK has the messages of a response only when all of its tools have finished. */
  #settled: ModelMessage[] = [];
  #texts: { type: "text" | "reasoning"; text: string; providerOptions?: ProviderMetadata }[] = [];
  #calls: ChatCall[] = [];
  #changed = false;
  #saves = 0;
  #saving: Promise<unknown> = Promise.resolve();

  constructor(run: WorkflowRun, options: ChatOptions) {
    const { messages = [], parts = [], revision = 0 } = options.previous ?? {};
    this.#run = run;
    this.#options = options;
    this.#revision = revision;
    this.previous = messages.slice(0, messages.findLastIndex(({ role }) => role === "tool") + 1);
    this.#parts = parts.slice(0, parts.findLastIndex(isTool) + 1) as Part[];
    if (this.#parts.length > 0) void this.write({ type: "previous", parts: this.#parts });
  }

  write(event: ChatEvent): Promise<void> {
    return this.#run.stream(chatStream).write(`${JSON.stringify(event)}\n`);
  }

  /** Is called in each run of a request's step. */
  beginRequest(): Promise<void> {
    return this.write({ type: "step-start", index: this.#parts.length });
  }

  addResponse(content: readonly Content[]): void {
    this.#changed = true;
    this.#parts.push({ type: "step-start" });
    for (const { type, text = "", providerMetadata } of content) {
      if (type !== "text" && type !== "reasoning") continue;
      if (text) this.#parts.push({ type, text });
      if (text || providerMetadata) this.#texts.push({ type, text, providerOptions: providerMetadata });
    }
  }

  addCall(request: ToolCallPart): ChatCall {
    // Some models reuse their own IDs.
    const call = new ChatCall(this, request, `${this.#run.id}:${this.#parts.length}`);
    this.#parts.push(call.part);
    this.#calls.push(call);
    void this.write(call.part);
    return call;
  }

  /** Takes the AI SDK's own messages, before a request and at the end. */
  settle(messages: ModelMessage[]): Promise<unknown> {
    this.#settled = messages.filter((message) => !isOnlyReasoning(message));
    this.#texts = [];
    this.#calls = [];
    return this.#changed ? this.save() : Promise.resolve();
  }

  /** Saves run one at a time, those that wait share a step, and a cancellation waits for all. */
  save(): Promise<unknown> {
    this.#changed = true;
    return this.#run.cleanup(() => {
      this.#saving = this.#saving.then(() => this.#saveChanges());
      return this.#saving;
    });
  }

  async #saveChanges(): Promise<void> {
    if (!this.#changed) return;
    this.#changed = false;
    // The time lets a job that is continued from an earlier step replace its own reply.
    this.#revision = Math.max(this.#revision + 1, this.#run.now().getTime());
    const parts = this.#parts.map((part) => (isTool(part) && isOpen(part) ? unfinished(part) : part));
    const messages = [...this.previous, ...this.#settled, ...this.#latestMessages()];
    const reply = JSON.stringify({ messages, parts, revision: this.#revision }, bytesAsBase64);
    const save = async () => {
      await this.#options.save(JSON.parse(reply) as Reply);
    };
    const options: Body["options"] = { undoesNothing: true };
    await this.#run.step(`save #${++this.#saves}`, save, options);
  }

  #latestMessages(): ModelMessage[] {
    if (this.#calls.length === 0) return [];
    const results = this.#calls.map(({ request: { toolCallId, toolName }, output }): ToolResultPart => {
      return { type: "tool-result", toolCallId, toolName, output };
    });
    return [
      { role: "assistant", content: [...this.#texts, ...this.#calls.map(({ request }) => request)] },
      { role: "tool", content: results },
    ];
  }
}

/** A provider may reject such a response in a history. It is what remains if the output tokens run out. */
function isOnlyReasoning({ content }: ModelMessage): boolean {
  return typeof content !== "string" && content.every(({ type }) => type === "reasoning");
}

function bytesAsBase64(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key]; // before the `toJSON` of a Buffer
  return original instanceof Uint8Array ? Buffer.from(original).toString("base64") : value;
}

/** @internal A tool call, as the page and the model know it. */
export class ChatCall {
  readonly request: ToolCallPart;
  readonly part: ToolPart;
  /** What the model learns if the turn ends now. */
  output: ToolResultPart["output"] = { type: "error-text", value: notRun };
  readonly #turn: ChatTurn;

  constructor(turn: ChatTurn, request: ToolCallPart, toolCallId: string) {
    this.#turn = turn;
    this.request = request;
    this.part = { type: `tool-${request.toolName}`, toolCallId, state: "input-available", input: request.input };
  }

  get answerSchema(): object {
    return { type: "boolean", [callKeyword]: { type: this.part.type, toolCallId: this.part.toolCallId } };
  }

  /** Is called in the step that sends the question. */
  ask(question: number): Promise<void> {
    const approval = { id: this.part.toolCallId };
    return this.#turn.write({ ...this.part, state: "approval-requested", approval, question });
  }

  decide(approved: boolean, reason?: string): void {
    const approval = { id: this.part.toolCallId, approved, reason };
    this.#show({ state: approved ? "approval-responded" : "output-denied", approval });
  }

  /** Precedes the tool, so that the history knows of its effect whatever happens next. */
  start(): Promise<unknown> {
    this.output = { type: "error-text", value: interrupted };
    return this.#turn.save();
  }

  succeed(output: unknown, forModel: ToolResultPart["output"] | undefined): Promise<unknown> {
    const json = jsonOf(output) ?? "null";
    const value = JSON.parse(json) as JSONValue;
    const fits = Buffer.byteLength(json) <= maxOutputBytes;
    this.output = forModel ?? (typeof value === "string" ? { type: "text", value } : { type: "json", value });
    this.#show({ state: "output-available", output: fits ? value : "The output is too large to show." });
    return this.#turn.save();
  }

  /** Takes the text for the model, also that of a denial. */
  fail(error: string): Promise<unknown> {
    this.output = { type: "error-text", value: error };
    if (isOpen(this.part)) this.#show({ state: "output-error", errorText: toolFailed });
    return this.#turn.save();
  }

  #show(changes: Partial<ToolPart>): void {
    void this.#turn.write(Object.assign(this.part, changes));
  }
}
