// The turns of a chat, with the class behind `useChat` as their page.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, beforeEach, test } from "node:test";
import {
  AbstractChat,
  type ChatState,
  isToolUIPart,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  simulateStreamingMiddleware,
  tool,
  ToolLoopAgent,
  type ToolSet,
  type UIMessage,
  validateUIMessages,
  wrapLanguageModel,
} from "ai";
import { convertArrayToReadableStream, MockLanguageModelV4 } from "ai/test";
import { Holdfast, HoldfastError, PermanentError, type WorkflowRun } from "holdfast-sdk";
import { durable, type DurableOptions, followTurn, type FollowTurnOptions, type Reply } from "holdfast-sdk/ai";
import { z } from "zod";
import { deferred, eventually, sharedNode, suspended, warningsOf } from "./helpers.js";
import { calling, callingAtOnce, finish, inputSchema, loop } from "./models.js";

type Handler = (run: WorkflowRun) => Promise<unknown>;
type Model = ReturnType<typeof wrapLanguageModel>;

const app = new Holdfast({ env: {}, logger: { warn: () => undefined } });
const handlers: Handler[] = [];
const workflow = app.workflow("turn", { attempts: 2 }, (run, index: number) => handlers[index]?.(run));
const shutdown = new AbortController();
let worker: Promise<void> | undefined;
after(() => {
  shutdown.abort();
  return worker;
});
const node = sharedNode();
beforeEach(() => {
  if (!worker) app.connect({ nodes: [node()], env: {} });
  worker ??= app.work({ drainTimeoutMs: 0, signal: shutdown.signal });
});

const pay = tool({ inputSchema, execute: () => "paid" });
const look = tool({ inputSchema, execute: () => "found" });

async function submit(handler: Handler): Promise<string> {
  return (await workflow.submit(handlers.push(handler) - 1)).id;
}

/** Starts a turn, in which the tool `pay` needs approval. */
async function start(model: Model, tools: ToolSet = {}, options: DurableOptions = {}, previous?: Reply) {
  const saves: Reply[] = [];
  const id = await submit(async (run) => {
    const chat = { previous, save: (reply: Reply) => saves.push(reply) };
    const ai = durable(run, { approvalTimeoutMs: 3_600_000, chat, ...options });
    await ai.generateText({ ...loop, model, tools, toolApproval: { pay: "user-approval", wipe: "denied" } });
  });
  return { id, saves, saved: () => saves.at(-1) as Reply };
}

function streaming(model: MockLanguageModelV4): Model {
  return wrapLanguageModel({ model, middleware: simulateStreamingMiddleware() });
}

/** Calls these tools in its first response, and then says what it got. */
function inParallel(...tools: string[]): Model {
  const first = callingAtOnce(...tools.map((name): [string] => [name]));
  return streaming(
    new MockLanguageModelV4({ doGenerate: (call) => (call.prompt.length === 1 ? first : calling()).doGenerate(call) }),
  );
}

function summary(parts: UIMessage["parts"] = []): string[] {
  return parts.map((part) => {
    if (isToolUIPart(part)) return `${part.type} ${part.state}`;
    return "text" in part ? `${part.type} ${part.text}` : "|";
  });
}

function resultsIn({ messages }: Reply): unknown[] {
  const results = messages.flatMap((message) => (message.role === "tool" ? message.content : []));
  return results.map((part) => "output" in part && "value" in part.output && part.output.value);
}

class Page extends AbstractChat<UIMessage> {
  constructor(id: string, options: FollowTurnOptions = {}) {
    const state: ChatState<UIMessage> = {
      status: "ready",
      error: undefined,
      messages: [],
      pushMessage: (message) => state.messages.push(message),
      popMessage: () => state.messages.pop(),
      replaceMessage: (index, message) => (state.messages[index] = message),
      snapshot: (value) => structuredClone(value),
    };
    const follow = (message?: UIMessage) => Promise.resolve(followTurn(app, id, { ...options, message }));
    super({
      state,
      transport: { sendMessages: ({ messages }) => follow(messages.at(-1)), reconnectToStream: () => follow() },
    });
  }

  static async open(id: string, options?: FollowTurnOptions): Promise<Page> {
    const page = new Page(id, options);
    await page.resumeStream();
    return page;
  }

  get shown(): string[] {
    return summary(this.lastMessage?.parts);
  }

  async answer(...decisions: boolean[]): Promise<void> {
    for (const part of this.lastMessage?.parts.filter(isToolUIPart) ?? []) {
      if (part.state === "approval-requested")
        await this.addToolApprovalResponse({ id: part.approval.id, approved: decisions.shift() === true });
    }
    assert.ok(lastAssistantMessageIsCompleteWithApprovalResponses(this));
    await this.sendMessage();
  }
}

test("the page, a reloaded page and the saved reply agree, and none has a tool's error", async () => {
  const broken = tool({ inputSchema, execute: (): string => assert.fail("secret") });
  const model = inParallel("pay", "pay", "look", "broken", "wipe", "invented");
  const { id, saves, saved } = await start(model, { pay, look, broken, wipe: look });
  const others = ["tool-look output-available", "tool-broken output-error", "tool-wipe output-denied"];
  await suspended(node(), id);
  const page = await Page.open(id);
  assert.deepEqual(page.shown, ["|", "tool-pay approval-requested", "tool-pay approval-requested", ...others]);
  assert.doesNotMatch(JSON.stringify([page.messages, saved().parts]), /secret/);

  await page.answer(false, true);
  assert.equal(page.error, undefined);
  assert.deepEqual(page.shown.slice(0, -2), ["|", "tool-pay output-denied", "tool-pay output-available", ...others]);
  assert.deepEqual((await Page.open(id)).shown, page.shown);
  assert.deepEqual(summary(saved().parts), page.shown);
  await validateUIMessages({ messages: saves.map(({ parts }) => ({ id, role: "assistant", parts })) });
  assert.ok(saves.every(({ revision }, i) => revision > (saves[i - 1]?.revision ?? 0)));
  assert.deepEqual(await warningsOf(node(), id), []);
});

test("each of two approvals in a row ends a response", async () => {
  const { id } = await start(streaming(calling("pay", "pay")), { pay });
  const page = await Page.open(id);
  await page.answer(true);
  assert.deepEqual(page.shown, ["|", "tool-pay output-available", "|", "tool-pay approval-requested"]);
  await page.answer(true);
  assert.deepEqual(page.shown.slice(3), ["tool-pay output-available", "|", 'text ["paid","paid"]']);
  await page.sendMessage(); // as after a lost connection
  assert.deepEqual(page.shown, (await Page.open(id)).shown);
});

test("the saved messages have bytes in base64, and no response with only reasoning", async () => {
  const file = { type: "file", mediaType: "image/png", data: { type: "data", data: Buffer.from("png") } } as const;
  const draw = tool({ inputSchema, execute: () => "drawn", toModelOutput: () => ({ type: "content", value: [file] }) });
  const thought = { ...finish, content: [{ type: "reasoning", text: "Well" } as const], warnings: [] };
  const doGenerate = [await calling("draw").doGenerate({ prompt: [] }), thought];
  const { id, saved } = await start(streaming(new MockLanguageModelV4({ doGenerate })), { draw });
  await app.result(id);
  assert.match(JSON.stringify(saved().messages.at(-1)), /"data":"cG5n"/);
});

test("a retried request replaces its text and reasoning", async () => {
  const response = (delta: string, last: object) => {
    const deltas = ["reasoning-delta", "text-delta"].map((type) => ({ type, id: "0", delta }));
    return { stream: convertArrayToReadableStream([...deltas, last] as never[]) };
  };
  const doStream = [response("wrong", { type: "error" }), response("right\n", { type: "finish", ...finish })];
  const { id, saved } = await start(new MockLanguageModelV4({ doStream }));
  const page = await Page.open(id);
  assert.deepEqual(page.shown, ["|", "reasoning right\n", "text right\n"]);
  assert.deepEqual(summary(saved().parts), page.shown);
});

test("a canceled turn has saved what has finished, what may have, and what has not run", async () => {
  const began = deferred();
  const slow = tool({
    inputSchema,
    execute: async (_input, { abortSignal }): Promise<string> => {
      began.resolve();
      await once(abortSignal as AbortSignal, "abort");
      throw new Error("aborted");
    },
  });
  const { id, saved } = await start(inParallel("look", "slow", "pay"), { look, slow, pay });
  const page = new Page(id);
  const response = page.resumeStream();
  await began.promise;
  await eventually(() => page.shown.includes("tool-look output-available"));
  await app.cancel(id);
  await response;
  assert.deepEqual(page.shown, ["|", "tool-look output-available", "tool-slow output-error", "tool-pay output-error"]);
  assert.deepEqual(summary(saved().parts), page.shown);
  assert.match(resultsIn(saved()).join("\n"), /^found\n.*may have taken effect.*\n.*before it ran/);
});

test("a failed turn has saved its tool call, and regenerating repeats only the last request", async () => {
  let looks = 0;
  const tools = { look: tool({ inputSchema, execute: () => ++looks }) };
  const rejecting = new MockLanguageModelV4({
    doGenerate: (call) =>
      call.prompt.length > 1 ? Promise.reject(new PermanentError("bad", "secret")) : calling("look").doGenerate(call),
  });
  let turn = await start(streaming(rejecting), tools);
  assert.equal((await Page.open(turn.id)).error?.message, "The reply failed. Try again.");
  for (const previous of ["failed", "completed"]) {
    const model = calling("look");
    turn = await start(streaming(model), tools, {}, turn.saved());
    assert.deepEqual((await Page.open(turn.id)).shown, ["|", "tool-look output-available", "|", "text [1]"], previous);
    assert.equal(turn.saved().messages.length, 3);
    assert.equal(model.doGenerateCalls.length, 1);
  }
});

test("an approval that comes too late is shown as expired", async () => {
  const { id } = await start(streaming(calling("pay")), { pay }, { approvalTimeoutMs: 1 });
  await app.result(id);
  const page = new Page(id);
  const call = { type: "tool-pay", toolCallId: `${id}:1`, input: {}, approval: { id: `${id}:1` } } as const;
  page.messages = [{ id, role: "assistant", parts: [{ ...call, state: "approval-requested" }] }];
  await page.answer(true);
  assert.equal(page.shown[0], "tool-pay output-denied");
  assert.match(JSON.stringify(page.lastMessage?.parts[0]), /"approved":false,"reason":"[^"]*in time/);
});

test("the page's approval is ignored unless the user approves", async () => {
  const { id, saved } = await start(streaming(calling("pay")), { pay });
  const page = new Page(id, { userApproves: false });
  page.messages = (await Page.open(id)).messages;
  const response = page.answer(true);
  await eventually(() => page.status !== "ready");
  await Page.open(id); // reads as far as the other page
  await app.answer(id, false);
  await response;
  assert.deepEqual(resultsIn(saved()), ["The tool call was denied."]);
});

test("the page is told that an approver must answer", async (t) => {
  const { id } = await start(streaming(calling("pay")), { pay });
  const denied = new HoldfastError("PermissionDenied", "answer as token/finance", { definite: true });
  t.mock.method(app, "answer", () => Promise.reject(Object.assign(denied, { field: "approvers" })));
  const page = await Page.open(id);
  await page.answer(true);
  assert.match(page.error?.message ?? "", /An approver must/);
});

test("the approval of another input is not passed on", async () => {
  const { id } = await start(streaming(calling("pay")), { pay });
  const page = await Page.open(id);
  Object.assign(page.lastMessage?.parts[1] ?? {}, { input: { before: "a restart" } });
  await page.answer(true);
  assert.match(page.error?.message ?? "", /Reload/);
  assert.equal((await app.get(id)).questions.length, 1);
});

test("a large output reaches the history, but not the page", async () => {
  const output = "x".repeat(70_000);
  const { id, saved } = await start(streaming(calling("dump")), { dump: tool({ inputSchema, execute: () => output }) });
  const page = await Page.open(id);
  assert.match(JSON.stringify(page.lastMessage?.parts[1]), /too large to show/);
  assert.deepEqual(resultsIn(saved()), [output]);
});

test("after a gap, the page gets the approval, and finally is told to reload", async () => {
  const long = new MockLanguageModelV4({
    doGenerate: async (call) => {
      const response = await calling("pay").doGenerate(call);
      if (call.prompt.length === 1) response.content.unshift({ type: "text", text: "x".repeat(1_200_000) });
      return response;
    },
  });
  const { id } = await start(streaming(long), { pay });
  await suspended(node(), id);
  const page = await Page.open(id);
  await page.answer(true);
  assert.deepEqual(page.shown, ["tool-pay output-available", "|", 'text ["paid"]']);
  assert.match(page.error?.message ?? "", /Reload/);
});

test("the page gets an approval that the stream has lost, but no other question", async () => {
  const model = streaming(calling("pay"));
  const id = await submit(async (run) => {
    const flood = async () => {
      await run.waitFor("flood");
      await run.step("overflow", () => run.stream("chat").write(`${"x".repeat(1_200_000)}\n`));
      await run.ask("staff", { schema: Boolean, title: "pay", withinMs: 3_600_000 });
    };
    const ai = durable(run, { approvalTimeoutMs: 3_600_000, chat: { save: () => undefined } });
    const reply = ai.generateText({ ...loop, model, tools: { pay }, toolApproval: { pay: "user-approval" } });
    await Promise.race([reply, flood()]);
  });
  await Page.open(id);
  await app.signal(id, "flood", true);
  await eventually(async () => (await app.get(id)).questions.length === 2);

  const stale = new Page(id);
  const withoutResult = { type: "tool-look", toolCallId: "lost", state: "input-available", input: {} } as const;
  stale.messages = [{ id, role: "assistant", parts: [withoutResult] }];
  const [page] = await Promise.all([Page.open(id), stale.sendMessage()]);
  assert.match(stale.error?.message ?? "", /Reload/);
  assert.deepEqual(page.shown, ["tool-pay approval-requested"]);
  await page.answer(true);
  assert.deepEqual(page.shown, ["tool-pay output-available", "|", 'text ["paid"]']);
});

test("a turn that has to wait for the spending key is canceled, but not for another key", async () => {
  await app.limits.set("spend", { unitRates: { tokens: { count: 10, perMs: 86_400_000 } } });
  const options = { modelSteps: { limitKeys: ["provider", "spend"], estimate: { tokens: 10 } } };
  const { id, saved } = await start(streaming(calling("look")), { look }, options);
  const other = Page.open(id, { spendingKey: "provider" });
  assert.match((await Page.open(id, { spendingKey: "spend" })).error?.message ?? "", /usage limit/);
  assert.equal((await other).error, undefined);
  assert.equal((await app.wait(id)).state, "cancelled");
  assert.deepEqual(resultsIn(saved()), ["found"]);
});

test("a turn that finishes just before its cancellation for the spending key is shown to its end", async (t) => {
  await app.limits.set("lifted", { concurrency: 0 });
  const { id } = await start(streaming(calling("look")), { look }, { modelSteps: { limitKeys: ["lifted"] } });
  const cancel = app.cancel.bind(app);
  t.mock.method(app, "cancel", async () => {
    await app.limits.remove("lifted");
    await app.result(id);
    await cancel(id);
  });
  const page = await Page.open(id, { spendingKey: "lifted" });
  assert.equal(page.error, undefined);
  assert.equal(page.shown.at(-1), 'text ["found"]');
});

test("the page is told of a turn that a changed schema has stalled", async () => {
  const tools: ToolSet = { look, pay };
  const { id, saved } = await start(inParallel("look", "pay"), tools);
  const page = await Page.open(id);
  await suspended(node(), id);
  tools.pay = tool({ inputSchema: z.object({ region: z.string() }), execute: () => "paid" });
  await page.answer(true);
  assert.match(page.error?.message ?? "", /cannot proceed/);
  assert.equal(resultsIn(saved())[0], "found");
});

test("an agent saves its reply too, and what would break the history is rejected", async () => {
  const saves: Reply[] = [];
  const chat = { save: (reply: Reply) => saves.push(reply) };
  const model = streaming(calling("look"));
  const twice = await submit(async (run) => {
    const agent = durable(run, { chat }).agent(new ToolLoopAgent({ model, tools: { look } }));
    await agent.generate({ prompt: "Hello" });
    await agent.generate({ prompt: "Suggest a title" });
  });
  await assert.rejects(app.result(twice), /a second reply in one job/);
  assert.equal(summary(saves.at(-1)?.parts).at(-1), 'text ["found"]');
  const streamed = await submit(async (run) => durable(run, { chat }).streamText({ ...loop, model }).text);
  await assert.rejects(app.result(streamed), /await generateText/);
  const { id } = await start(model, { look: tool({ inputSchema }) });
  await assert.rejects(app.result(id), /give it a function execute/);
});

test("an error of the cluster reaches the page without its text", async () => {
  assert.match((await Page.open("missing")).error?.message ?? "", /^A part of the reply/);
});
