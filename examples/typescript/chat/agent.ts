// The model and its tools. Replace them with your own.
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { isStepCount, tool, ToolLoopAgent } from "ai";
import { stepOf } from "holdfast-sdk/ai";
import { z } from "zod";
import { scriptedModel } from "./scripted-model.ts";

const { MODEL_URL: baseURL, MODEL_API_KEY: apiKey, MODEL = "default" } = process.env;
const provider = baseURL && createOpenAICompatible({ name: "provider", baseURL, apiKey, includeUsage: true });

const lookup = tool({
  description: "Look up an order",
  inputSchema: z.object({ order: z.string() }),
  execute: ({ order }) => `Order ${order} was delivered on Monday.`,
});

const refund = tool({
  description: "Refund an order",
  inputSchema: z.object({ order: z.string() }),
  execute: ({ order }, options) => {
    // A crash can repeat a tool call. With this key, a payment provider pays only once.
    console.log(`refunding order ${order} with key ${stepOf(options).idempotencyKey}`);
    return `Order ${order} was refunded.`;
  },
});

export const agent = new ToolLoopAgent({
  model: provider ? provider(MODEL) : scriptedModel,
  instructions: "You are the support agent of a shop. Be brief.",
  tools: { lookup, refund },
  toolApproval: { refund: "user-approval" },
  stopWhen: isStepCount(8),
  maxOutputTokens: 1024,
});
