// Scripted models for the tests of the Vercel AI SDK.
import assert from "node:assert/strict";
import { isStepCount } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import type { Run } from "holdfast-sdk";
import { z } from "zod";
import { type Fixture, replayed } from "./helpers.js";

export type Response = Awaited<ReturnType<MockLanguageModelV4["doGenerate"]>>;

export const inputSchema = z.object({});
export const loop = { prompt: "Hello", stopWhen: isStepCount(10) };
export const usage = {
  inputTokens: { total: 7, noCache: 7, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 3, text: 3, reasoning: 0 },
};
export const finish = { usage, finishReason: { unified: "stop", raw: "stop" } } as const;

/** Calls tools one after another, always with the same ID, and then says what it got. */
export function calling(...tools: string[]): MockLanguageModelV4 {
  return new MockLanguageModelV4({
    doGenerate: ({ prompt }) => {
      const parts = prompt.flatMap((message) => (message.role === "tool" ? message.content : []));
      const results = parts.map((part) => ("output" in part && "value" in part.output ? part.output.value : null));
      const toolName = tools[results.length];
      const part: Response["content"][number] = toolName
        ? { type: "tool-call", toolCallId: "same", toolName, input: "{}" }
        : { type: "text", text: JSON.stringify(results) };
      return Promise.resolve({ ...finish, content: [part], warnings: [] });
    },
  });
}

/** Makes all calls in its first response. The ID of each is the name of its tool. */
export function callingAtOnce(...calls: [toolName: string, input?: object][]): MockLanguageModelV4 {
  const content = calls.map(([toolName, input = {}]) => {
    return { type: "tool-call", toolCallId: toolName, toolName, input: JSON.stringify(input) } as const;
  });
  return new MockLanguageModelV4({ doGenerate: { ...finish, content, warnings: [] } });
}

/** Returns what a handler returns, after checking that a replay returns the same. */
export async function twice<T>(f: Fixture, handler: (run: Run) => Promise<T>): Promise<T | undefined> {
  const [first, ...replays] = await replayed(f, 1, handler);
  assert.deepEqual(replays.at(-1), first);
  return first;
}
