// What is special to the Vercel AI SDK. sdk/scenarios has what all frameworks share.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isStepCount, Output, simulateReadableStream, tool, ToolLoopAgent } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { PermanentError, type Question, type Run } from "holdfast-sdk";
import { durable, stepOf } from "holdfast-sdk/ai";
import { z } from "zod";
import { codeOf, eventually, Fixture, replayed, sharedNode, suspended, warningsOf } from "./helpers.js";

type Response = Awaited<ReturnType<MockLanguageModelV4["doGenerate"]>>;

const node = sharedNode();
const inputSchema = z.object({});
const loop = { prompt: "Hello", stopWhen: isStepCount(10) };
const usage = {
  inputTokens: { total: 7, noCache: 7, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 3, text: 3, reasoning: 0 },
};
const finish = { usage, finishReason: { unified: "stop", raw: "stop" } } as const;

/** Calls tools one after another, always with the same ID, and then says what it got. */
function calling(...tools: string[]): MockLanguageModelV4 {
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
function callingAtOnce(...calls: [toolName: string, input?: object][]): MockLanguageModelV4 {
  const content = calls.map(([toolName, input = {}]) => {
    return { type: "tool-call", toolCallId: toolName, toolName, input: JSON.stringify(input) } as const;
  });
  return new MockLanguageModelV4({ doGenerate: { ...finish, content, warnings: [] } });
}

async function questionsOf(f: Fixture, jobId: string): Promise<Question[]> {
  const questions = [];
  for await (const question of f.app.questions({ jobId })) questions.push(question);
  return questions;
}

/** Returns what a handler returns, after checking that a replay returns the same. */
async function twice<T>(f: Fixture, handler: (run: Run) => Promise<T>): Promise<T | undefined> {
  const [first, ...replays] = await replayed(f, 1, handler);
  assert.deepEqual(replays.at(-1), first);
  return first;
}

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

test("a stream that the provider ends with an error is retried", async (t) => {
  const streams = ["error", "stop"].map((raw) => ({
    stream: simulateReadableStream({
      chunks: [
        { type: "text-delta", id: "0", delta: raw },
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

test("each kind of approval policy leads to a question", async (t) => {
  const pay = tool({ inputSchema, execute: () => "paid" });
  const policies = [
    { tools: { pay }, toolApproval: () => ({ type: "user-approval", reason: "large" }) as const },
    { tools: { pay }, toolApproval: { pay: () => "user-approval" as const } },
    { tools: { pay: { ...pay, needsApproval: () => true } } },
    { tools: { pay }, toolApproval: { pay: "denied" as const } },
  ];
  const texts = await twice(new Fixture(t, [node()]), async (run) => {
    const results = [];
    for (const policy of policies) {
      const ai = durable(run, { approvalTimeoutMs: 1 });
      results.push(await ai.generateText({ ...loop, ...policy, model: calling("pay") }));
    }
    return results.map(({ text }) => text);
  });
  const expired = '["The tool call was not approved in time."]';
  assert.deepEqual(texts, [expired, expired, expired, '["The tool call was denied."]']);
});

for (const version of [undefined, 1]) {
  test(`a suspension inside a tool is not reported to the model, with version ${String(version)}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const [outer, inner] = [calling("delegate"), calling("pay")];
    const job = f.app.job(f.kind, { version }, async (run) => {
      const ai = durable(run, { approvalTimeoutMs: 60_000 });
      const tools = { pay: tool({ inputSchema, execute: () => "paid" }) };
      const execute = () => ai.generateText({ ...loop, model: inner, tools, toolApproval: { pay: "user-approval" } });
      const delegate = tool({ inputSchema, execute: async () => (await execute()).text });
      return (await ai.generateText({ ...loop, model: outer, tools: { delegate } })).text;
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(f.node, id);
    for await (const question of f.app.questions({ jobId: id })) await f.app.answer(question, true);
    assert.equal(await job.result(id), JSON.stringify(['["paid"]']));
    assert.deepEqual([outer.doGenerateCalls.length, inner.doGenerateCalls.length], [2, 2]);
  });
}

test("the failure of a tool is thrown even if the loop ends with that call", async (t) => {
  const pay = tool({ inputSchema, execute: () => Promise.reject<string>(new PermanentError("declined")) });
  const code = await twice(new Fixture(t, [node()]), (run) => {
    const result = durable(run).generateText({ prompt: "Hello", model: calling("pay"), tools: { pay } });
    return result.then(() => "swallowed", codeOf);
  });
  assert.equal(code, "declined");
});

test("the record wins over a policy that decides otherwise in a replay", async (t) => {
  let paid = 0;
  const tools = { pay: tool({ inputSchema, execute: () => ++paid }) };
  const text = await twice(new Fixture(t, [node()]), async (run) => {
    const verdicts = run.attempt === 1 ? (["approved", "denied"] as const) : (["denied", "approved"] as const);
    let calls = 0;
    const toolApproval = () => verdicts[calls++];
    return (await durable(run).generateText({ ...loop, model: calling("pay", "pay"), tools, toolApproval })).text;
  });
  assert.deepEqual([text, paid], ['[1,"The tool call was denied."]', 1]);
});

for (const version of [undefined, 1]) {
  test(`the failure of a tool closes the question of another, with version ${String(version)}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const model = callingAtOnce(["pay"], ["broken"], ["mail"]);
    const codes = new Set<unknown>();
    let [failed, mails] = [false, 0];
    const job = f.app.job(f.kind, { version }, async (run: Run<boolean>, continued: boolean) => {
      if (continued) return "continued";
      const broken = async (): Promise<string> => {
        await eventually(async () => (await questionsOf(f, run.id)).length === 1);
        failed = true;
        throw new PermanentError("declined");
      };
      const mail = async () => {
        await eventually(async () => failed && (await questionsOf(f, run.id)).length === 0);
        return ++mails;
      };
      const tools = {
        pay: tool({ inputSchema, execute: () => "paid" }),
        broken: tool({ inputSchema, execute: broken }),
        mail: tool({ inputSchema, execute: mail }),
      };
      const ai = durable(run, { approvalTimeoutMs: 3_600_000 });
      const result = ai.generateText({ ...loop, model, tools, toolApproval: { pay: "user-approval" } });
      codes.add(await result.catch(codeOf));
      await run.waitFor("next");
      return run.continueAsNew(true);
    });
    f.work();
    const { id } = await job.submit(false);
    await suspended(f.node, id);
    assert.deepEqual(await questionsOf(f, id), []);
    await f.app.signal(id, "next");
    assert.equal(await job.result(id), "continued");
    assert.deepEqual([[...codes], mails], [["declined"], 1]);
  });
}

test("a continue reopens the question that the failure of a tool has closed", async (t) => {
  const f = new Fixture(t, [node()]);
  const model = callingAtOnce(["pay"], ["broken"], ["mail"]);
  let [down, mails] = [true, 0];
  const tools = {
    pay: tool({ inputSchema, execute: () => "paid" }),
    broken: tool({
      inputSchema,
      execute: () => (down ? Promise.reject<string>(new PermanentError("declined")) : "up"),
    }),
    mail: tool({ inputSchema, execute: () => ++mails }),
  };
  const job = f.app.job(f.kind, { version: 1 }, async (run) => {
    const ai = durable(run, { approvalTimeoutMs: 3_600_000 });
    const result = await ai.generateText({ prompt: "Hello", model, tools, toolApproval: { pay: "user-approval" } });
    return result.toolResults.map(({ output }) => output);
  });
  f.work();
  const { id } = await job.submit(null);
  await assert.rejects(job.result(id), { code: "declined" });
  down = false;
  await f.app.continueJob(id);
  await suspended(f.node, id);
  for (const question of await questionsOf(f, id)) await f.app.answer(question, true);
  assert.deepEqual(await job.result(id), ["paid", "up", 1]);
});

test("a question shows the model's input if JSON cannot show the validated one", async (t) => {
  const f = new Fixture(t, [node()]);
  const taking = (convert: (text: string) => unknown) =>
    tool({ inputSchema: z.object({ v: z.string().transform(convert) }), execute: ({ v }) => typeof v });
  const tools = {
    number: taking(Number),
    pattern: taking((v) => new RegExp(v)),
    set: taking((v) => new Set(v)),
    twin: taking((v) => new RegExp(v)),
  };
  const input = { v: "1" };
  const model = callingAtOnce(["number", input], ["pattern", input], ["set", input], ["twin", input], ["twin", input]);
  const job = f.app.job(f.kind, { version: 1 }, async (run) => {
    const ai = durable(run, { approvalTimeoutMs: 3_600_000 });
    const result = await ai.generateText({ prompt: "Hello", model, tools, toolApproval: () => "user-approval" });
    return result.toolResults.map(({ output }) => output);
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(f.node, id);
  const questions = await questionsOf(f, id);
  const shown = Object.fromEntries(questions.map(({ title, payload }) => [title, payload]));
  assert.deepEqual(shown, { number: { v: 1 }, pattern: input, set: input });
  for (const question of questions) await f.app.answer(question, true);
  assert.deepEqual(await job.result(id), ["number", "object", "object"]);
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
