// Records and finishes the workflows of a release's fixture, so it must keep its calls.
// See sdk/scenarios/README.md.
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { isStepCount, type ModelMessage, tool } from "ai";
import { Holdfast, PermanentError } from "holdfast-sdk";
import { durable } from "holdfast-sdk/ai";
import { z } from "zod";

const { SCENARIO_URL: url = "", SCENARIO_MODEL_URL: baseURL = "" } = process.env;
const decadesMs = 50 * 365 * 24 * 3600 * 1000;
const model = createOpenAICompatible({ name: "mock", baseURL, apiKey: "mock", includeUsage: true })("mock");
const app = new Holdfast();

async function effect<T = string>(job: string, name: string, fields?: object): Promise<T> {
  const response = await fetch(url, { method: "POST", body: JSON.stringify({ job, name, ...fields }) });
  const { value, code } = (await response.json()) as { value: T; code?: string };
  if (code) throw new PermanentError(code);
  return value;
}

app.workflow("typescript", async (run) => {
  const finished: string[] = [];
  const step = async (name: string) => {
    finished.push(await run.step(name, ({ idempotencyKey: key }) => effect(run.id, name, { key })));
  };
  await Promise.all([step("slow"), step("fast")]);
  await run.timeout("never deadline", 10, () => run.waitFor("never")).catch(() => step("remind"));
  await run.timeout("go deadline", decadesMs, () => run.waitFor("go"));
  await step("charge");
  return finished;
});

app.workflow("vercel-ai", async (run) => {
  const schema = z.custom<ModelMessage[]>();
  const messages = await run.step("load", () => effect<ModelMessage[]>(run.id, "load"), { schema });
  const ai = durable(run, {
    chat: { save: (reply) => effect(run.id, "save", { number: reply.revision, reply: JSON.stringify(reply) }) },
    approvalTimeoutMs: decadesMs,
  });
  const act = tool({ inputSchema: z.object({ item: z.string() }), execute: ({ item }) => effect(run.id, item) });
  const result = await ai.generateText({
    model,
    messages,
    tools: { lookup: act, refund: act },
    toolApproval: { refund: "user-approval" },
    stopWhen: isStepCount(10),
  });
  return result.text;
});

if (process.env.SCENARIO_DEPLOYED) {
  app.failureHandler("typescript-failed", { version: 1 }, async (run, failed) => {
    await run.step("handle", () => effect(failed.id, `handle ${failed.error.code}`));
  });
}
await app.work();
