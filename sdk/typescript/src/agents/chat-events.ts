// What the turn of a chat writes to its stream, one JSON object on each line. Spec 18.2.

export const chatStream = "chat";
/** Names the tool call in the schema of its question, because a stream can lose events. */
export const callKeyword = "x-chat-call";

/** What the page gets instead of a tool's error, which may reveal internals. */
export const toolFailed = "The tool call failed.";
export const toolUnfinished = "The tool call did not finish.";

/** A tool call, as `useChat` has it. */
export interface ToolPart {
  type: `tool-${string}`;
  toolCallId: string;
  state: (typeof openStates)[number] | "output-available" | "output-error" | "output-denied";
  input: unknown;
  approval?: { id: string; approved?: boolean; reason?: string };
  output?: unknown;
  errorText?: string;
}

export type Part = { type: "step-start"; index?: number } | { type: "text" | "reasoning"; text: string } | ToolPart;

export type ChatEvent = (Part & { question?: number }) | { type: "previous"; parts: Part[] };

/** The states of an unfinished tool call, in their order. */
export const openStates = ["input-available", "approval-requested", "approval-responded"] as const;

export function isTool(part: { type: string }): part is ToolPart {
  return part.type.startsWith("tool-");
}

export function isOpen({ state }: ToolPart): boolean {
  return openStates.some((open) => open === state);
}

/** Returns what remains of an unfinished call if its turn ends now. */
export function unfinished(part: ToolPart): ToolPart {
  const approval = part.approval?.approved ? part.approval : undefined;
  return { ...part, approval, state: "output-error", errorText: toolUnfinished };
}
