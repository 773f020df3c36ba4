// The TypeScript code of docs/guides/agents.md. Its model is a fake, which needs no network.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { isStepCount, simulateStreamingMiddleware, tool, wrapLanguageModel } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { Holdfast } from "holdfast-sdk";
import { durable, stepOf } from "holdfast-sdk/ai";
import { z } from "zod";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

const app = new Holdfast();
const refunds: string[] = [];
const replies = new Map<string, string>();

function saveReply(id: string, text: string): void {
  replies.set(id, text);
}

function payBack(order: string, idempotencyKey: string): string {
  refunds.push(idempotencyKey);
  return `refunded ${order}`;
}

const fake = new MockLanguageModelV4({
  doGenerate: async ({ prompt, tools, abortSignal }) => {
    if (JSON.stringify(prompt).includes("Take your time")) await setTimeout(60_000, null, { signal: abortSignal });
    return {
      content: [
        tools?.[0] && prompt.length === 1
          ? { type: "tool-call", toolCallId: "1", toolName: tools[0].name, input: '{"order": "17", "topic": "buses"}' }
          : { type: "text", text: "Done." },
      ],
      finishReason: { unified: "stop", raw: "stop" },
      usage: {
        inputTokens: { total: 7, noCache: 7, cacheRead: 0, cacheWrite: 0 },
        outputTokens: { total: 3, text: 3, reasoning: 0 },
      },
      warnings: [],
    };
  },
});
const model = wrapLanguageModel({ model: fake, middleware: simulateStreamingMiddleware() });

// region vercel-ai
const refund = tool({
  inputSchema: z.object({ order: z.string() }),
  execute: ({ order }, options) => payBack(order, stepOf(options).idempotencyKey),
});

const support = app.workflow("support", async (run, request: string) => {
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

const spending = { budget: { tokens: 100_000 }, cancelOverBudget: true };
const research = app.workflow("research", spending, async (run, topic: string) => {
  const ai = durable(run, { modelSteps: { limitKeys: ["openai"], timeoutMs: 120_000 } });
  return (await ai.generateText({ model, prompt: topic })).text;
});

const reply = app.workflow("reply", async (run, prompt: string) => {
  const stop = new AbortController();
  const result = durable(run, { stream: "answer" }).streamText({ model, prompt, abortSignal: stop.signal });
  const stopped = run.waitFor("stop").then(() => "Stopped.");
  const text = await Promise.race([result.text, stopped]);
  stop.abort();
  await run.step("save", () => saveReply(run.id, text));
});

// region workflow-tool
const edit = app.workflow("edit", async (run, prompt: string) => {
  const lookInto = tool({
    inputSchema: z.object({ topic: z.string() }),
    execute: async ({ topic }) => await run.spawn("research", research, topic),
  });
  const ai = durable(run, { workflowTools: ["lookInto"] });
  return (await ai.generateText({ model, prompt, tools: { lookInto }, stopWhen: isStepCount(10) })).text;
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

test("a reply is saved, unless it is stopped", async () => {
  const { id } = await reply.submit("Hello");
  await reply.result(id);
  assert.equal(replies.get(id), "Done.");
  const stopped = await reply.submit("Take your time.");
  await app.signal(stopped.id, "stop");
  await reply.result(stopped.id);
  assert.equal(replies.get(stopped.id), "Stopped.");
});

test("a tool waits for a child", async () => {
  assert.equal(await edit.result((await edit.submit("Write about buses.")).id), "Done.");
});

test("a budget limits an agent", async () => {
  const { id } = await research.submit("buses");
  assert.equal(await research.result(id), "Done.");
  assert.equal((await app.get(id)).usage?.tokens, 10);
  const poor = await research.submit("buses", { budget: { tokens: 10 } });
  await assert.rejects(research.result(poor.id), { code: "budget_exhausted" });
});
