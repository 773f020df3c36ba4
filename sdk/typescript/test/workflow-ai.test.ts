// The Vercel AI SDK in workflows.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { BatchSpanProcessor, InMemorySpanExporter, TracerProvider } from "@opentelemetry/sdk-trace";
import {
  type generateText,
  simulateStreamingMiddleware,
  smoothStream,
  tool,
  ToolLoopAgent,
  type ToolSet,
  wrapLanguageModel,
} from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { Holdfast, PermanentError, type WorkflowRun } from "holdfast-sdk";
import { durable, type DurableOptions, stepOf } from "holdfast-sdk/ai";
import { tracing } from "holdfast-sdk/otel";
import { call, codeOf, deferred, detailsOf, eventually, sharedNode, suspended, warningsOf } from "./helpers.js";
import { calling, callingAtOnce, finish, inputSchema, loop } from "./models.js";

type Handler = (run: WorkflowRun) => Promise<unknown>;
type Settings = Parameters<typeof generateText<ToolSet>>[0];

const hooks = [tracing({ tracerProvider: new TracerProvider() })];
// The tests share a worker, because each one takes long to start.
const app = new Holdfast({ env: {}, hooks, logger: { warn: () => undefined } });
const handlers: Handler[] = [];
const workflow = app.workflow("agent", { attempts: 1 }, (run, index: number) => handlers[index]?.(run));
const plain = app.job("plain", (run) => durable(run as WorkflowRun).streamText({ ...loop, model: calling() }).text);
const shutdown = new AbortController();
let worker: Promise<void> | undefined;
after(() => {
  shutdown.abort();
  return worker;
});
const node = sharedNode();
const approvalTimeoutMs = 3_600_000;
const pay = tool({ inputSchema, execute: () => "paid" });

async function start(handler: Handler, budget?: { tokens: number }): Promise<string> {
  if (!worker) app.connect({ nodes: [node()], env: {} });
  worker ??= app.work({ drainTimeoutMs: 0, signal: shutdown.signal });
  return (await workflow.submit(handlers.push(handler) - 1, { budget })).id;
}

/** Returns the result of a workflow, after checking that a replay has the same. `act` runs meanwhile. */
async function twice<T>(handler: (run: WorkflowRun) => Promise<T>, act?: (id: string) => Promise<unknown>) {
  const seen: T[] = [];
  const id = await start(async (run) => {
    seen.push(await handler(run));
    await run.waitFor("replay");
  });
  const replay = async () => {
    await act?.(id);
    await eventually(() => seen.length > 0 || shutdown.signal.aborted);
    await suspended(node(), id);
    await app.signal(id, "replay");
  };
  await Promise.all([replay(), app.result(id)]);
  assert.deepEqual(seen[1], seen[0]);
  assert.deepEqual(await warningsOf(node(), id), []);
  return { id, value: seen[0] as T };
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

function streaming(model: MockLanguageModelV4) {
  return wrapLanguageModel({ model, middleware: simulateStreamingMiddleware() });
}

/** Returns a model request or tool that runs until it is aborted. */
function hanging() {
  const began = deferred();
  const ended = deferred();
  const hang = async ({ abortSignal }: { abortSignal?: AbortSignal }): Promise<never> => {
    began.resolve();
    await once(abortSignal as AbortSignal, "abort");
    ended.resolve();
    throw new Error("aborted");
  };
  const slow = tool({ inputSchema, execute: (_input, options): Promise<string> => hang(options) });
  return { hang, slow, began: began.promise, ended: ended.promise };
}

for (const mode of ["generateText", "agent", "streamText"]) {
  const converse = async (
    run: WorkflowRun,
    model: MockLanguageModelV4,
    more: Partial<Settings> = {},
    options: DurableOptions = {},
  ) => {
    const ai = durable(run, { approvalTimeoutMs, ...options });
    const settings = { ...loop, ...more, model: streaming(model) } as Settings;
    if (mode === "generateText") return ai.generateText(settings);
    const { prompt = "", abortSignal, ...rest } = settings;
    if (mode === "agent") return ai.agent(new ToolLoopAgent(rest as never)).generate({ prompt, abortSignal });
    const result = ai.streamText(settings as never);
    // The reader's scope must not become that of the steps.
    const text = await run.scope("reader", () => collect(result.textStream));
    return { text: text.join(""), steps: await result.steps };
  };

  test(`${mode}: a replay with another prompt has the same messages, and repeats nothing`, async () => {
    const keys: string[] = [];
    const broken = tool({
      inputSchema,
      execute: (_input, options): string => {
        keys.push(stepOf(options).idempotencyKey);
        throw new RangeError("no such order");
      },
    });
    const model = calling("pay", "broken");
    const { id, value } = await twice(async (run) => {
      const settings = {
        prompt: `Hello ${run.attempt}`,
        tools: { pay, broken },
        toolApproval: { pay: "approved" },
      } as const;
      const { text, steps } = await converse(run, model, settings, { stream: "out" });
      return { text, responses: steps.map(({ response }) => response) };
    });
    assert.equal(value.text, '["paid","RangeError: no such order"]');
    assert.deepEqual([keys.length, model.doGenerateCalls.length], [1, 3]);
    assert.equal((await collect(app.follow(id, "out"))).map(({ text }) => text).join(""), value.text);
    assert.match(await call(node(), "EventsAfter", { process_id: id }), /"agent #1\/agent__model.request #3"/);
    assert.ok((await detailsOf(node(), id)).some(({ traceback }) => traceback?.includes("no such order")));
  });

  test(`${mode}: parallel tools wait for their approvals, and workflow tools have their own scopes`, async () => {
    const { value } = await twice(
      async (run) => {
        const execute = async () => {
          await run.sleep("pause", 1);
          return (await converse(run, calling("pay"), { tools: { pay } })).text;
        };
        const tools = { a: tool({ inputSchema, execute }), b: tool({ inputSchema, execute }), pay };
        const toolApproval = { a: "user-approval", pay: "user-approval" } as const;
        const model = callingAtOnce(["a"], ["b"], ["pay"]);
        const { steps } = await converse(
          run,
          model,
          { tools, toolApproval, stopWhen: () => true },
          { workflowTools: ["a", "b"] },
        );
        return steps[0]?.toolResults.map(({ toolName, output }) => `${toolName} ${String(output)}`);
      },
      async (id) => {
        await suspended(node(), id);
        for (const question of await collect(app.questions({ jobId: id })))
          await app.answer(question, question.title === "a");
      },
    );
    assert.deepEqual(value?.sort(), ['a ["paid"]', 'b ["paid"]']);
  });

  test(`${mode}: a Stop signal aborts the model request, and the workflow then saves`, async () => {
    const { hang, began, ended } = hanging();
    const model = new MockLanguageModelV4({ doGenerate: hang });
    const { value } = await twice(
      async (run) => {
        const stop = new AbortController();
        void run.waitFor("stop").then(() => stop.abort("stopped"));
        const attempt = () => converse(run, model, { abortSignal: stop.signal }).catch(String);
        const errors = [await attempt(), await attempt()];
        return run.step("save", () => ended.then(() => JSON.stringify(errors)));
      },
      (id) => began.then(() => app.signal(id, "stop")),
    );
    assert.deepEqual([value, model.doGenerateCalls.length], ['["stopped","stopped"]', 1]);
  });

  test(`${mode}: a cancellation gives up tools and approvals, and the model is not told`, async () => {
    const { slow, began, ended } = hanging();
    const model = callingAtOnce(["slow"], ["wait"], ["pay"]);
    let saved: unknown;
    const id = await start(async (run) => {
      const tools = { slow, pay, wait: tool({ inputSchema, execute: () => run.waitFor("never") }) };
      const told: unknown[] = [];
      const settings: Partial<Settings> = {
        tools,
        toolApproval: { pay: "user-approval" },
        onStepEnd: ({ content }) => void told.push(...content.filter(({ type }) => type === "tool-error")),
      };
      const error = await converse(run, model, settings, { workflowTools: ["wait"] }).catch(String);
      await run.cleanup(() => run.step("save", () => void (saved = [error, ...told])));
    });
    await began;
    await app.cancel(id);
    await ended;
    await assert.rejects(app.result(id), { code: "cancelled" });
    assert.deepEqual([saved, model.doGenerateCalls.length], [["AbortError: the job was canceled"], 1]);
    assert.deepEqual(await warningsOf(node(), id), []);
  });

  if (mode === "agent") continue; // the rest is the same as in generateText

  test(`${mode}: a timeout, a failed tool and a failed request each end their own call`, async () => {
    const fail = (): Promise<never> => Promise.reject(new PermanentError("down"));
    const tools = { pay, fail: tool({ inputSchema, execute: (): Promise<string> => fail() }) };
    const settings = { tools, toolApproval: { pay: "user-approval" } } as const;
    const prepareStep: Settings["prepareStep"] = ({ stepNumber }) =>
      stepNumber > 0 ? { model: streaming(new MockLanguageModelV4({ doGenerate: fail })) } : {};
    const { value } = await twice(async (run) => [
      ...(await Promise.all([
        run
          .timeout("limit", 100, () => converse(run, calling("pay"), settings))
          .catch((error: unknown) => (error as Error).name),
        converse(run, callingAtOnce(["pay"], ["fail"]), settings).catch(codeOf),
        converse(run, calling("pay"), { tools, prepareStep }).catch(codeOf),
      ])),
      await run.step("inbox", async () => (await collect(app.questions({ jobId: run.id }))).length),
    ]);
    assert.deepEqual(value, ["TimeoutError", "down", "down", 0]);
  });

  test(`${mode}: a budget fails the job`, async () => {
    const id = await start((run) => converse(run, calling()), { tokens: 10 });
    await assert.rejects(app.result(id), { code: "budget_exhausted" });
  });

  test(`${mode}: downloads, warnings and telemetry trip no guard`, async () => {
    const prompt: Settings["prompt"] = [
      { role: "user", content: [{ type: "file", mediaType: "text/plain", data: new URL(`${node()}/readyz`) }] },
    ];
    const exporter = new InMemorySpanExporter();
    const processor = new BatchSpanProcessor({ exporter });
    const tracer = new TracerProvider({ spanProcessors: [processor] }).getTracer("ai");
    const telemetry = { integrations: { onEnd: () => tracer.startSpan("agent").end() } };
    let downloads = 0;
    const experimental_download: Settings["experimental_download"] = async ([request]) => {
      downloads++;
      const response = await fetch(request?.url ?? "");
      return [{ data: new Uint8Array(await response.arrayBuffer()), mediaType: undefined }];
    };
    const warns = new MockLanguageModelV4({
      doGenerate: { ...finish, content: [], warnings: [{ type: "other", message: "a test" }] },
    });
    const { value } = await twice(async (run) => {
      await converse(run, warns, { telemetry });
      await converse(run, calling("pay"), { prompt, tools: { pay }, experimental_download });
      // The AI SDK's own function rejects a private address.
      return converse(run, calling(), { prompt }, { modelSteps: { attempts: 1 } }).then(() => "", String);
    });
    assert.match(value, /StepError.*agent__download #1/);
    await processor.forceFlush();
    assert.deepEqual([downloads, exporter.getFinishedSpans().length], [1, 1]);
  });
}

test("what cannot be durable says what to do", async () => {
  const settings = { ...loop, model: calling("book") };
  const fails = async (message: RegExp, handler: Handler) =>
    assert.rejects(app.result(await start(handler)), { code: "invalid_step", message });
  await fails(/run.timeout/, (run) => durable(run).generateText({ ...settings, timeout: 5 }));
  await fails(
    /middleware/,
    async (run) => durable(run).streamText({ ...settings, experimental_transform: smoothStream() }).text,
  );
  await fails(/inside a step/, (run) => {
    const book = tool({ inputSchema, execute: () => run.step("pay", () => 1) });
    return durable(run).generateText({ ...settings, tools: { book } });
  });
  await assert.rejects(app.result((await plain.submit(null)).id), { code: "invalid_step", message: /app.workflow/ });
});

test("the onAbort of streamText can save", async () => {
  const { hang, began } = hanging();
  let saves = 0;
  const id = await start(async (run) => {
    const onAbort = async () => {
      await run.step("save", () => ++saves);
    };
    await durable(run).streamText({ model: new MockLanguageModelV4({ doStream: hang }), prompt: "Hi", onAbort }).text;
  });
  await began;
  await app.cancel(id);
  await assert.rejects(app.result(id), { code: "cancelled" });
  assert.equal(saves, 1);
});
