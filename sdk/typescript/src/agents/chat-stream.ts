// Follows the turn of a chat for its page, in the web process. Spec 18.3.
import { isDeepStrictEqual } from "node:util";
import type { UIMessage, UIMessageChunk } from "ai";
import type { StreamChunk } from "../transcript.js";
import { codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";
import type { Job } from "../values/job.js";
import { stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { Holdfast } from "../worker/app.js";
import { Page } from "./chat-chunks.js";
import { callKeyword, type ChatEvent, chatStream, isTool, type ToolPart } from "./chat-events.js";

export interface FollowTurnOptions {
  /** The reply that the page has sent back with its approvals. The job gets those, and the page gets only the rest. */
  message?: UIMessage;
  /** If false, only an operator or the application answers approvals, and the stream stays open meanwhile. */
  userApproves?: boolean;
  /** The limit key of the user's spending. A turn that has to wait for it is canceled, and the page is told. */
  spendingKey?: string;
}

const errors = {
  failed: "The reply failed. Try again.",
  limited: "You have reached your usage limit. Try again later.",
  stalled: "The reply cannot proceed at the moment. Try again later, or send a new message.",
  incomplete: "A part of the reply cannot be shown. Reload the page.",
  notApprover: "You may not answer this request. An approver must answer it.",
};
const stalls: unknown[] = [codes.replayDiverged, codes.stepChanged, codes.notDeterministic];
/** After this long without text, the job is asked what it is waiting for. */
const silenceMs = 1000;

/**
 * Returns a turn as the stream that `useChat` reads, for `createUIMessageStreamResponse`. It ends with the job, or when
 * that waits for the user's approval. The ID of the message is that of the job. Check first that the job is the user's.
 */
export function followTurn(app: Holdfast, id: string, options: FollowTurnOptions = {}): ReadableStream<UIMessageChunk> {
  const closed = new AbortController();
  const chunks = new Follower(app, id, options, closed.signal).follow();
  return new ReadableStream({
    async pull(stream) {
      const { done, value } = await chunks.next();
      if (done) stream.close();
      else stream.enqueue(value);
    },
    cancel: () => closed.abort(),
  });
}

class Follower {
  readonly #app: Holdfast;
  readonly #id: string;
  readonly #options: FollowTurnOptions;
  readonly #signal: AbortSignal;
  readonly #page: Page;
  /** The unfinished line of each source. */
  readonly #lines = new Map<string, string>();
  /** The numbers of the questions that the page has yet to answer. */
  readonly #questions = new Set<number>();
  #hasGap = false;
  #callsBeforeGap: string[] = [];

  constructor(app: Holdfast, id: string, options: FollowTurnOptions, signal: AbortSignal) {
    this.#app = app;
    this.#id = id;
    this.#options = options;
    this.#signal = signal;
    this.#page = new Page(options.message?.parts ?? []);
  }

  async *follow(): AsyncGenerator<UIMessageChunk, void> {
    yield { type: "start", messageId: this.#id };
    try {
      yield* this.#read();
    } catch (error) {
      // The response has begun, so the error has no other way to the page.
      if (!this.#signal.aborted) this.#app.logger.warn("cannot follow a chat's turn", { job: this.#id, error });
      const denied = error instanceof HoldfastError && error.field === "approvers";
      yield { type: "error", errorText: denied ? errors.notApprover : errors.incomplete };
    }
  }

  async *#read(): AsyncGenerator<UIMessageChunk, void> {
    const request = { job_id: this.#id, stream: chatStream, cursor: "", wait_ms: silenceMs };
    let end: UIMessageChunk | undefined;
    while (!end) {
      const read = await this.#app.transport.call<wire.StreamPage>("ReadStream", request, this.#signal, silenceMs);
      request.cursor = read.cursor;
      for (const event of read.chunks.flatMap((chunk) => this.#parse(chunk))) {
        if (isTool(event) && event.question) await this.#answer(event, event.question);
        yield* this.#page.add(event);
      }
      if (read.state !== "running") {
        // The missing text may have the results of tools.
        if (!this.#hasGap) yield* this.#page.close();
        end = this.#endFor(read.state);
      } else if (read.chunks.length === 0 || this.#awaitsUser()) {
        if (this.#hasGap) yield* this.#addLostApprovals();
        end = await this.#endForWait(await this.#app.get(this.#id, { signal: this.#signal }));
      }
    }
    yield end;
  }

  async *#addLostApprovals(): AsyncGenerator<UIMessageChunk, void> {
    const questions = this.#app.questions({ jobId: this.#id, signal: this.#signal });
    for await (const { jsonSchema, number, payload } of questions) {
      const call = jsonSchema?.[callKeyword] as Pick<ToolPart, "type" | "toolCallId"> | undefined;
      if (!call || this.#questions.has(number)) continue;
      const input: unknown = JSON.parse(stringify(payload ?? {})); // a bigint could not be sent to the page
      const part: ToolPart = { ...call, state: "approval-requested", input, approval: { id: call.toolCallId } };
      await this.#answer(part, number);
      yield* this.#page.add(part);
    }
  }

  #parse({ source, text, reset, gap }: StreamChunk): ChatEvent[] {
    if (gap) {
      this.#hasGap = true;
      this.#callsBeforeGap = [...this.#page.tools.keys()];
      this.#lines.clear();
    }
    if (reset) this.#lines.delete(source);
    const lines = `${this.#lines.get(source) ?? ""}${text}`.split("\n");
    this.#lines.set(source, lines.pop() ?? "");
    return lines.flatMap((line) => {
      try {
        return JSON.parse(line) as ChatEvent;
      } catch {
        this.#hasGap = true; // the start of the line was dropped
        return [];
      }
    });
  }

  /** The number comes from the job, so the page cannot answer any other question. */
  async #answer({ toolCallId, type, input }: ToolPart, number: number): Promise<void> {
    if (this.#options.userApproves === false) return;
    const shown = this.#page.tools.get(toolCallId);
    if (shown?.state !== "approval-responded") {
      this.#questions.add(number);
      return;
    }
    // A restarted job can have another call under the same ID.
    if (shown.type !== type || !isDeepStrictEqual(shown.input, input))
      throw new Error("the page has answered for another tool call");
    try {
      await this.#app.answer(this.#id, shown.approval?.approved === true, { number });
    } catch (error) {
      // The question is closed, and later events say how.
      if (!(error instanceof HoldfastError && ["ReplayConflict", "Terminal"].includes(error.code))) throw error;
    }
  }

  /** `useChat` sends approvals only after the response has ended, and only if no other call lacks its result. */
  #awaitsUser(): boolean {
    const states = Array.from(this.#page.tools.values(), ({ state }) => state);
    return states.includes("approval-requested") && !states.includes("input-available");
  }

  async #endForWait({ questions, view, error }: Job): Promise<UIMessageChunk | undefined> {
    if (questions.some(({ number }) => this.#questions.has(number))) {
      if (this.#awaitsUser()) return { type: "finish", finishReason: "tool-calls" };
      // The page would hold back its approval for a result that may be lost.
      if (this.#callsBeforeGap.some((id) => this.#page.tools.get(id)?.state === "input-available"))
        return { type: "error", errorText: errors.incomplete };
    }
    if (view?.phase === "backing_off" && stalls.includes(error?.code))
      return { type: "error", errorText: errors.stalled };
    if (!view?.waits.some(({ type, name }) => type === "limit" && name === this.#options.spendingKey)) return undefined;
    try {
      await this.#app.cancel(this.#id, { reason: "the user has reached the spending limit" });
    } catch (error) {
      // The job has finished meanwhile, and the rest of its stream says how.
      if (error instanceof HoldfastError && error.code === "Terminal") return undefined;
      throw error;
    }
    return { type: "error", errorText: errors.limited };
  }

  #endFor(state: Job["state"]): UIMessageChunk {
    if (this.#hasGap) return { type: "error", errorText: errors.incomplete };
    if (state === "completed") return { type: "finish", finishReason: "stop" };
    return state === "cancelled" ? { type: "abort" } : { type: "error", errorText: errors.failed };
  }
}
