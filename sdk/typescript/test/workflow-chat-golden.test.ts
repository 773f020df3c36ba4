// Compares a turn with the file that the tests of both Python integrations use too.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { tool } from "ai";
import { convertArrayToReadableStream, MockLanguageModelV4 } from "ai/test";
import { Holdfast } from "holdfast-sdk";
import { durable, followTurn, type Reply } from "holdfast-sdk/ai";
import { z } from "zod";
import { sharedNode } from "./helpers.js";
import { finish, loop } from "./models.js";

type Scripted = Partial<Record<"reasoning" | "text" | "calls", string[]>>;

const file = new URL("../../../scenarios/testdata/chat_turn.json", import.meta.url);
const golden = JSON.parse(readFileSync(file, "utf8")) as { responses: Scripted[]; answers: boolean[] };
const node = sharedNode();

const inputSchema = z.object({ item: z.string() });
const tools = {
  look: tool({ inputSchema, execute: ({ item }) => ({ found: item }) }),
  broken: tool({ inputSchema, execute: (): string => assert.fail("secret") }),
  pay: tool({ inputSchema, execute: () => "paid" }),
};

function streamOf({ reasoning = [], text = [], calls = [] }: Scripted) {
  const parts = [
    ...reasoning.map((delta) => ({ type: "reasoning-delta", id: "0", delta })),
    ...text.map((delta) => ({ type: "text-delta", id: "0", delta })),
    ...calls.map((call) => {
      const [toolName, item] = call.split(":");
      return { type: "tool-call", toolCallId: item, toolName, input: JSON.stringify({ item }) };
    }),
    { type: "finish", ...finish },
  ];
  return { stream: convertArrayToReadableStream(parts as never[]) };
}

test("a turn has the same events, parts and chunks as in Python", async (t) => {
  const { responses, answers } = golden;
  const app = new Holdfast({ nodes: [node()], env: {}, logger: { warn: () => undefined } });
  const model = new MockLanguageModelV4({ doStream: responses.map(streamOf) });
  const saves: Reply[] = [];
  const turn = app.workflow("turn", async (run) => {
    const ai = durable(run, { approvalTimeoutMs: 3_600_000, chat: { save: (reply) => saves.push(reply) } });
    await ai.generateText({ ...loop, model, tools, toolApproval: { pay: "user-approval" } });
  });
  const shutdown = new AbortController();
  const worker = app.work({ drainTimeoutMs: 0, signal: shutdown.signal });
  t.after(() => {
    shutdown.abort();
    return worker;
  });

  const { id } = await turn.submit(undefined, { id: "JOB" });
  const chunks = [];
  const remaining = [...answers];
  for await (const chunk of followTurn(app, id, { userApproves: false })) {
    chunks.push(chunk);
    if (chunk.type === "tool-approval-request") await app.answer(id, remaining.shift());
  }
  let text = "";
  for await (const chunk of app.follow(id, "chat")) text += chunk.text;
  const lines = text.trimEnd().split("\n");
  // The number of a question depends on the steps before it.
  const events = lines.map((line): unknown => JSON.parse(line.replace(/"question":\d+/, '"question":0')));
  const actual = JSON.stringify({ responses, answers, events, parts: saves.at(-1)?.parts, chunks });
  assert.deepEqual(JSON.parse(actual), golden);
});
