// The worker of the Vercel AI SDK for the agent scenarios. See sdk/scenarios/README.md.
import { createAnthropic } from "@ai-sdk/anthropic";
import { createOpenAI } from "@ai-sdk/openai";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { isStepCount, tool } from "ai";
import { Holdfast, PermanentError, RetryableError, type Run } from "holdfast-sdk";
import { durable, stepOf } from "holdfast-sdk/ai";
import { z } from "zod";

interface Task {
  prompt: string;
  stream: boolean;
  approval_ms: number;
  limit_keys?: string[];
  api?: keyof typeof models;
  change?: string;
}

function setting(name: string): string {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set`);
  return value;
}

const deployed = Boolean(process.env.SCENARIO_DEPLOYED);
const baseURL = setting("SCENARIO_MODEL_URL");
const model = createOpenAICompatible({ name: "mock", baseURL, apiKey: "mock", includeUsage: true })("mock");
const provider = { baseURL: `${baseURL}/v1`, apiKey: "mock" };
const models = {
  chat: createOpenAI(provider).chat("mock"),
  responses: createOpenAI(provider).responses("mock"),
  messages: createAnthropic(provider)("mock"),
};

function effectTool(run: Run) {
  return tool({
    inputSchema: z.object({ item: z.string() }),
    execute: async ({ item }, options) => {
      if (item === "crash") throw new TypeError("a bug");
      const { idempotencyKey, signal } = stepOf(options);
      const body = JSON.stringify({ job: run.id, name: item, key: idempotencyKey });
      const response = await fetch(setting("SCENARIO_URL"), { method: "POST", body, signal });
      const reply = (await response.json()) as { value?: string; code?: string; final?: boolean };
      if (reply.code) throw reply.final ? new PermanentError(reply.code) : new RetryableError(reply.code);
      return reply.value;
    },
  });
}

const app = new Holdfast();
app.job(setting("SCENARIO_KIND"), { version: 1 }, async (run, task: Task) => {
  const change = deployed ? task.change : undefined;
  const ai = durable(run, {
    modelSteps: { limitKeys: task.limit_keys },
    stream: task.stream !== (change === "stream") ? "out" : undefined,
    approvalTimeoutMs: task.approval_ms,
  });
  const result = await ai.generateText({
    model: task.api ? models[task.api] : model,
    instructions: deployed ? "Be brief." : "Be kind.",
    prompt: change === "prompt" ? `${task.prompt} ` : task.prompt,
    tools: { [change === "tool" ? "find" : "lookup"]: effectTool(run), refund: effectTool(run) },
    toolApproval: { [change === "approval" ? "lookup" : "refund"]: "user-approval" },
    stopWhen: isStepCount(10),
  });
  return result.text;
});
await app.work({ concurrency: 64, leaseTtlMs: Number(setting("SCENARIO_LEASE_MS")) });
