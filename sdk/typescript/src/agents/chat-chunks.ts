// Translates the events of a chat's turn into the chunks that `useChat` reads.
import type { UIMessageChunk } from "ai";
import { type ChatEvent, isOpen, isTool, openStates, type ToolPart, unfinished } from "./chat-events.js";

type Chunks = Generator<UIMessageChunk, void>;

/** Tracks what the page shows, because events repeat after a crash, and each response reads them from the start. */
export class Page {
  readonly tools = new Map<string, ToolPart>();
  /** The page has all text up to this tool call. */
  #shownUntil: string | undefined;
  /** The page has the start of a later response, as after a lost connection. */
  #hasPartialResponse: boolean;
  #request: number | undefined;
  #openText: "text" | "reasoning" | undefined;

  constructor(parts: readonly { type: string }[]) {
    this.#hasPartialResponse = parts.findLastIndex(isTool) < parts.length - 1;
    for (const part of parts.filter(isTool)) {
      this.tools.set(part.toolCallId, part);
      this.#shownUntil = part.toolCallId;
    }
  }

  *add(event: ChatEvent): Chunks {
    if (isTool(event)) {
      yield* this.#updateTool(event);
    } else if (this.#shownUntil !== undefined) {
      return;
    } else if (event.type === "previous" && this.tools.size === 0) {
      for (const part of event.parts) yield* this.add(part);
    } else if (event.type === "step-start") {
      const isRetry = event.index !== undefined && event.index === this.#request;
      this.#request = event.index;
      yield* this.#closeText();
      yield { type: isRetry || this.#hasPartialResponse ? "reset-step" : "start-step" };
      this.#hasPartialResponse = false;
    } else if (event.type === "text" || event.type === "reasoning") {
      const { type, text } = event;
      if (this.#openText !== type) {
        yield* this.#closeText();
        yield { type: `${type}-start`, id: type };
      }
      this.#openText = type;
      yield { type: `${type}-delta`, id: type, delta: text };
    }
  }

  /** Follows the end of the job. */
  *close(): Chunks {
    yield* this.#closeText();
    for (const part of this.tools.values()) yield* this.#updateTool(unfinished(part));
  }

  *#closeText(): Chunks {
    if (this.#openText) yield { type: `${this.#openText}-end`, id: this.#openText };
    this.#openText = undefined;
  }

  *#updateTool(part: ToolPart): Chunks {
    const { toolCallId, input, approval, state, output, errorText = "" } = part;
    const shown = this.tools.get(toolCallId);
    if (!shown || toolCallId === this.#shownUntil) this.#shownUntil = undefined;
    if (shown && progressOf(part) <= progressOf(shown)) return;
    this.tools.set(toolCallId, part);
    yield* this.#closeText();
    if (!shown) yield { type: "tool-input-available", toolCallId, toolName: part.type.slice("tool-".length), input };
    if (approval) {
      const { id: approvalId, approved, reason } = approval;
      if (!shown?.approval) yield { type: "tool-approval-request", toolCallId, approvalId };
      // The job's decision replaces that of a user who was too late.
      if (approved !== undefined) yield { type: "tool-approval-response", approvalId, approved, reason };
    }
    if (state === "output-available") yield { type: "tool-output-available", toolCallId, output };
    if (state === "output-error") yield { type: "tool-output-error", toolCallId, errorText };
    if (state === "output-denied") yield { type: "tool-output-denied", toolCallId };
  }
}

function progressOf(part: ToolPart): number {
  if (part.state === "output-available") return openStates.length + 1; // `job continue` may finish a failed call
  return isOpen(part) ? openStates.findIndex((state) => state === part.state) : openStates.length;
}
