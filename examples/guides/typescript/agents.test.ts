// The TypeScript code of docs/guides/agents.md. Its model is a fake, which needs no network.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isStepCount, simulateStreamingMiddleware, tool, wrapLanguageModel } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { Holdfast } from "holdfast-sdk";
import { durable, stepOf } from "holdfast-sdk/ai";
import { z } from "zod";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

const app = new Holdfast();
const refunds: string[] = [];

function payBack(order: string, idempotencyKey: string): string {
  refunds.push(idempotencyKey);
  return `refunded ${order}`;
}

const fake = new MockLanguageModelV4({
  doGenerate: ({ prompt, tools }) =>
    Promise.resolve({
      content: [
        tools?.length && prompt.length === 1
          ? { type: "tool-call", toolCallId: "1", toolName: "refund", input: '{"order": "17"}' }
          : { type: "text", text: "Done." },
      ],
      finishReason: { unified: "stop", raw: "stop" },
      usage: {
        inputTokens: { total: 7, noCache: 7, cacheRead: 0, cacheWrite: 0 },
        outputTokens: { total: 3, text: 3, reasoning: 0 },
      },
      warnings: [],
    }),
});
const model = wrapLanguageModel({ model: fake, middleware: simulateStreamingMiddleware() });

// region vercel-ai
const refund = tool({
  inputSchema: z.object({ order: z.string() }),
  execute: ({ order }, options) => payBack(order, stepOf(options).idempotencyKey),
});

const support = app.job("support", { version: 1 }, async (run, request: string) => {
  const ai = durable(run, { stream: "answer", approvalTimeoutMs: 3 * 24 * 3_600_000 });
  const result = await ai.generateText({
    model,
    prompt: request,
    tools: { refund },
    toolApproval: { refund: "user-approval" },
    stopWhen: isStepCount(10),
  });
  return result.text;
});
// endregion

// region limits
const research = app.job("research", { version: 1, budget: { tokens: 100_000 } }, async (run, topic: string) => {
  const ai = durable(run, { modelSteps: { limitKeys: ["openai"], timeoutMs: 120_000 } });
  return (await ai.generateText({ model, prompt: topic })).text;
});
// endregion

work(app);

test("an agent refunds once after its approval", async () => {
  const { id } = await support.submit("Please refund order 17.");
  await suspended(app, id);
  assert.equal(refunds.length, 0);
  for await (const question of app.questions({ jobId: id })) await app.answer(question, true);
  assert.equal(await support.result(id), "Done.");
  assert.equal(refunds.length, 1);
  let streamed = "";
  for await (const { text } of app.follow(id, "answer")) streamed += text;
  assert.equal(streamed, "Done.");
});

test("a budget limits an agent", async () => {
  const { id } = await research.submit("buses");
  assert.equal(await research.result(id), "Done.");
  assert.equal((await app.get(id)).usage?.tokens, 10);
  const poor = await research.submit("buses", { budget: { tokens: 10 } });
  await assert.rejects(research.result(poor.id), { code: "budget_exhausted" });
});
