// What is special to the Vercel AI SDK. sdk/scenarios has what all frameworks share.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Output, simulateReadableStream, tool, ToolLoopAgent } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { PermanentError, type Run } from "holdfast-sdk";
import { durable, stepOf } from "holdfast-sdk/ai";
import { z } from "zod";
import { codeOf, eventually, Fixture, replayed, sharedNode, warningsOf } from "./helpers.js";
import { calling, finish, inputSchema, loop, type Response, twice, usage } from "./models.js";

const node = sharedNode();

test("tools run once, and their outputs and errors are the same in a replay", async (t) => {
  const keys: string[] = [];
  const rich = { at: new Date(5), url: new URL("data:,x"), bytes: Buffer.from([255]), odd: { $holdfast: ["date", 1] } };
  const tools = {
    rich: tool({ inputSchema, execute: () => Object.assign(new EventTarget(), rich) }),
    broken: tool({
      inputSchema,
      execute: (_input, options): string => {
        keys.push(stepOf(options).idempotencyKey);
        throw new RangeError("no such order");
      },
    }),
    gradual: tool({
      inputSchema,
      async *execute() {
        yield await Promise.resolve("loading");
        yield "done";
      },
    }),
  };
  const model = calling("rich", "broken", "broken", "gradual");
  const seen = await twice(new Fixture(t, [node()]), async (run) => {
    const result = await durable(run).generateText({ ...loop, model, tools });
    return { output: result.toolResults[0]?.output, told: (JSON.parse(result.text) as unknown[]).slice(1) };
  });
  assert.deepEqual(seen, { output: rich, told: ["RangeError: no such order", "RangeError: no such order", "done"] });
  assert.equal(new Set(keys).size, 2);
  assert.deepEqual([keys.length, model.doGenerateCalls.length], [2, 5]);
});

test("a streamed response keeps its reasoning, files and metadata", async (t) => {
  const providerMetadata = { mock: { signature: "s" } };
  const stream = simulateReadableStream({
    chunks: [
      { type: "response-metadata", id: "r1", timestamp: new Date(5) },
      { type: "reasoning-start", id: "0" },
      { type: "reasoning-delta", id: "0", delta: "Hm" },
      { type: "reasoning-end", id: "0", providerMetadata },
      { type: "text-start", id: "0" },
      { type: "text-delta", id: "0", delta: "Hi \ud83d" },
      { type: "text-delta", id: "0", delta: "\ude00" },
      { type: "text-end", id: "0" },
      { type: "file", mediaType: "image/png", data: { type: "data", data: new Uint8Array([255]) } },
      { type: "finish", ...finish },
    ] as const,
  });
  const model = new MockLanguageModelV4({ doStream: { stream } as never });
  const seen = await twice(new Fixture(t, [node()]), async (run) => {
    const { text, files, finalStep } = await durable(run, { stream: "out" }).generateText({ ...loop, model });
    const { reasoning, response } = finalStep;
    return [text, files[0]?.base64, JSON.stringify(reasoning), response.id, response.timestamp];
  });
  const reasoning = JSON.stringify([{ type: "reasoning", text: "Hm", providerOptions: providerMetadata }]);
  assert.deepEqual(seen, ["Hi 😀", "/w==", reasoning, "r1", new Date(5)]);
  assert.equal(model.doStreamCalls.length, 1);
});

test("a stream that the provider ends with an error, or without a reason, is retried", async (t) => {
  const streams = ["error", undefined, "stop"].map((raw) => ({
    stream: simulateReadableStream({
      chunks: [
        { type: "text-delta", id: "0", delta: raw ?? "cut" },
        { type: "finish", usage, finishReason: { unified: "other", raw } },
      ],
    }),
  }));
  const model = new MockLanguageModelV4({ doStream: () => Promise.resolve(streams.shift() as never) });
  const text = await twice(new Fixture(t, [node()]), async (run) => {
    const result = await durable(run, { stream: "out" }).generateText({ ...loop, model });
    return result.text;
  });
  assert.equal(text, "stop");
});

test("a stream without a reason is retried, even in a job without a version", async (t) => {
  const f = new Fixture(t, [node()]);
  const streams = [undefined, "whole"].map((text) => ({
    stream: simulateReadableStream({
      chunks: [
        { type: "text-delta", id: "0", delta: text ?? "unmarked" },
        // OpenAI's Responses API has no raw reason, even for a whole stream.
        { type: "finish", usage, finishReason: { unified: text ? "stop" : "other", raw: undefined } },
      ],
    }),
  }));
  const doStream = () => Promise.resolve(streams.shift() as never);
  const job = f.app.job(f.kind, async (run) => {
    const ai = durable(run, { stream: "out", modelSteps: { backoff: { firstMs: 1 } } });
    return (await ai.generateText({ ...loop, model: new MockLanguageModelV4({ doStream }) })).text;
  });
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), "whole");
});

test("a plain response that the provider ends with an error is retried", async (t) => {
  const reasons = [
    { unified: "other", raw: "error" },
    { unified: "error", raw: "failed" },
    finish.finishReason,
  ] as const;
  const responses = reasons.map((finishReason): Response => {
    return { usage, finishReason, content: [{ type: "text", text: finishReason.raw }], warnings: [] };
  });
  const model = new MockLanguageModelV4({ doGenerate: responses });
  const text = await twice(new Fixture(t, [node()]), async (run) => {
    const ai = durable(run, { modelSteps: { backoff: { firstMs: 1 } } });
    return (await ai.generateText({ ...loop, model })).text;
  });
  assert.equal(text, "stop");
});

test("a generation that was broken off is retried, and an unknown finish reason gets a warning", async (t) => {
  const f = new Fixture(t, [node()]);
  const responses = ["abort", "insufficient_system_resource", "repetition", "eos", "tired"].map((raw): Response => {
    return { usage, finishReason: { unified: "other", raw }, content: [{ type: "text", text: raw }], warnings: [] };
  });
  const model = new MockLanguageModelV4({ doGenerate: responses });
  const job = f.app.job(f.kind, async (run: Run, prompt: string) => {
    const ai = durable(run, { modelSteps: { backoff: { firstMs: 1 } } });
    return (await ai.generateText({ model, prompt })).text;
  });
  f.work();

  const retried = await job.submit("Hello");
  assert.equal(await job.result(retried.id), "eos");
  assert.deepEqual(await warningsOf(f.node, retried.id), []);
  const warned = await job.submit("Hello");
  assert.equal(await job.result(warned.id), "tired");
  assert.match(String(await warningsOf(f.node, warned.id)), /^incomplete_response: .* finish reason "tired"/);
});

test("an agent is durable with the models of prepareCall and prepareStep", async (t) => {
  const [unused, first, second] = [calling(), calling("pay"), calling()];
  const agent = new ToolLoopAgent({
    model: unused,
    tools: { pay: tool({ inputSchema, execute: () => "paid" }) },
    prepareCall: (settings) => ({ ...settings, model: first }),
    prepareStep: ({ stepNumber, model }) => ({ model: stepNumber === 0 ? model : second }),
  });
  const text = await twice(new Fixture(t, [node()]), async (run) => {
    const result = await durable(run).agent(agent).generate({ prompt: "Hello" });
    return result.text;
  });
  assert.equal(text, '["paid"]');
  const counts = [unused, first, second].map((model) => model.doGenerateCalls.length);
  assert.deepEqual(counts, [0, 1, 1]);
});

test("the failure of a tool is thrown even if the loop ends with that call", async (t) => {
  const pay = tool({ inputSchema, execute: () => Promise.reject<string>(new PermanentError("declined")) });
  const code = await twice(new Fixture(t, [node()]), (run) => {
    const result = durable(run).generateText({ prompt: "Hello", model: calling("pay"), tools: { pay } });
    return result.then(() => "swallowed", codeOf);
  });
  assert.equal(code, "declined");
});

test("an answer that does not match its schema fails the job without a retry", async (t) => {
  const f = new Fixture(t, [node()]);
  const output = Output.object({ schema: z.object({ cents: z.number() }) });
  const job = f.app.job(f.kind, { version: 1 }, async (run) => {
    await durable(run).generateText({ prompt: "Hello", model: calling(), output });
  });
  f.work();
  await assert.rejects(job.result((await job.submit(null)).id), { code: "AI_NoObjectGeneratedError" });
});

test("an output that JSON changes reaches the model as it does without a step", async (t) => {
  const lossy = { mean: NaN, error: new Error("lost"), map: new Map(), bytes: new Uint8Array([1]), f: () => 1 };
  const output = { ...lossy, boxed: [new Number(3), new String("text"), new Boolean(false)] };
  const tools = { odd: tool({ inputSchema, execute: () => output }) };
  const f = new Fixture(t, [node()]);
  let id = "";
  const text = await twice(f, async (run) => {
    id = run.id;
    return (await durable(run).generateText({ ...loop, model: calling("odd"), tools })).text;
  });
  assert.equal(text, JSON.stringify([output]));
  assert.match((await warningsOf(f.node, id)).join(), /value_changed: the output of tool "odd" .*NaN/);
});

test("toModelOutput never gets an output that has lost data", async (t) => {
  class Money {
    readonly #cents = 500;
    get cents(): number {
      return this.#cents;
    }
  }
  const kept = { bytes: new Uint8Array([1]), at: new Date(5), url: new URL("data:,x"), "half \ud83d": 1 };
  const outputs: object[] = [kept, { ids: new Set([1]) }, { stock: new Map([[1, 2]]) }, new Money(), { mean: NaN }];
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, index: number) => {
    const look = tool({
      inputSchema,
      execute: () => outputs[index] ?? {},
      toModelOutput: ({ output }) => ({ type: "text", value: Object.keys(output).join() }),
    });
    return (await durable(run).generateText({ ...loop, model: calling("look"), tools: { look } })).text;
  });
  f.work();
  const resultOf = async (index: number) => job.result((await job.submit(index)).id);
  assert.equal(await resultOf(0), '["bytes,at,url,half \ufffd"]');
  for (let index = 1; index < outputs.length; index++)
    await assert.rejects(resultOf(index), { code: "output_refused", message: /the output of tool "look"/ });
});

test("a tool that returns after its abort is not repeated, and the job is warned", async (t) => {
  const f = new Fixture(t, [node()]);
  const slow = tool({
    inputSchema,
    execute: async (_input, options) => {
      const { signal } = stepOf(options);
      if (!signal.aborted) await once(signal, "abort");
      return "aborted";
    },
  });
  const job = f.app.job(f.kind, { version: 1 }, async (run) => {
    const ai = durable(run, { toolSteps: { timeoutMs: 1 } });
    return (await ai.generateText({ ...loop, model: calling("slow"), tools: { slow } })).text;
  });
  f.work();
  const { id } = await job.submit(null);
  assert.equal(await job.result(id), '["aborted"]');
  assert.match((await warningsOf(f.node, id)).join(), /abort_ignored: tool "slow"/);
});

test("a job without a version is warned of a changed prompt", async (t) => {
  const f = new Fixture(t, [node()]);
  let id = "";
  await replayed(f, undefined, (run) => {
    id = run.id;
    return durable(run).generateText({ model: calling(), prompt: `Attempt ${run.attempt}` });
  });
  await eventually(async () => (await warningsOf(f.node, id)).join().includes("another prompt"));
});

test("what cannot be durable is rejected before it runs", async (t) => {
  const model = calling("pay");
  const pay = tool({ inputSchema, execute: (): string => assert.fail("it has run") });
  const cases = [{ timeout: 5 }, { abortSignal: new AbortController().signal }, { repairToolCall: () => null }];
  const rejected = { code: "invalid_step", message: /cannot be made durable: / };
  await twice(new Fixture(t, [node()]), async (run) => {
    const ai = durable(run);
    for (const options of cases)
      await assert.rejects(ai.generateText({ ...loop, model, ...(options as object) }), rejected);
    await assert.rejects(ai.agent(new ToolLoopAgent({ model })).generate({ prompt: "Hello", timeout: 5 }), rejected);
    const asking = ai.generateText({ ...loop, model, tools: { pay }, toolApproval: { pay: "user-approval" } });
    await assert.rejects(asking, /pass approvalTimeoutMs/);
  });
  assert.equal(model.doGenerateCalls.length, 1);
});
