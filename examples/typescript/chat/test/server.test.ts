// Tests the routes, the history and deploys, without a browser.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { DatabaseSync } from "node:sqlite";
import { after, before, test } from "node:test";
import {
  app,
  cluster,
  deploy,
  jobsOf,
  kill,
  model,
  newChat,
  origin,
  startWeb,
  stopAll,
  userMessage,
} from "./deployment.ts";

const history = await import("../history.ts"); // after the deployment has set CHAT_DB
const regenerate = "/messages?trigger=regenerate-message";

before(() => Promise.all([startWeb(), deploy()]));
after(stopAll);

async function lastJob(chat: string): Promise<string> {
  const [job] = await jobsOf(chat);
  assert.ok(job);
  return job.id;
}

test("the worker passes the deploy check", () => {
  // The port of a single node precedes its HTTP port.
  const addr = `127.0.0.1:${Number(new URL(cluster.nodes.join()).port) - 1}`;
  const args = ["job", "check", `--addrs=${addr}`, "--kind=chat-turn", "--", process.execPath, "worker.ts"];
  const { status, stdout, stderr } = spawnSync(process.env.HOLDFAST_BIN ?? "holdfast", args, { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});

test("no route accepts another user's chat or job", async () => {
  const [owner, other] = await Promise.all([newChat(), newChat()]);
  const message = userMessage("Refund it");
  const response = await owner.request("/messages", message);
  (await model.next()).call("refund");
  await response.text();
  const job = await lastJob(owner.id);
  const input = { order: "42" };
  const call = { type: "tool-refund", toolCallId: `${job}:1`, input, approval: { id: `${job}:1`, approved: true } };
  const approval = { id: job, role: "assistant", parts: [{ ...call, state: "approval-responded" }] };

  const responses = await Promise.all([
    other.request("", undefined, owner.id),
    other.request("/messages", undefined, owner.id),
    other.request("/messages", userMessage("Hello"), owner.id),
    other.request("/messages", approval, owner.id),
    other.request(regenerate, message, owner.id),
    other.request("/stop", {}, owner.id),
    other.request(`/replies/${job}`, undefined, owner.id),
    other.request(`/replies/${job}`),
    other.request("/messages", approval),
  ]);
  for (const { status, url } of responses) assert.equal(status, 404, url);

  const sameId = await other.request("/messages", message);
  (await model.next()).finish("Your own reply");
  assert.match(await sameId.text(), /Your own reply/);
  assert.equal((await app.get(job)).questions.length, 1);

  const approved = await owner.request("/messages", approval);
  (await model.next()).finish("Done");
  assert.match(await approved.text(), /was refunded/);
});

test("invalid and oversized messages are rejected", async () => {
  const chat = await newChat();
  const invalid = [
    {},
    userMessage(" "),
    userMessage("x".repeat(4001)),
    userMessage("Hello", "x".repeat(101)),
    { ...userMessage("Hello"), role: "system" },
  ];
  for (const message of invalid) assert.equal((await chat.request("/messages", message)).status, 400);
  // The server closes this connection, so it must not be one that fetch would reuse.
  const headers = { "content-type": "application/json", "content-length": 1024 * 1024 + 1 };
  const upload = http.request(`${origin}/chats/${chat.id}/messages`, { method: "POST", headers, agent: false });
  upload.flushHeaders();
  const [response] = (await once(upload, "response")) as [http.IncomingMessage];
  response.resume();
  assert.equal(response.statusCode, 413);
  assert.deepEqual(await jobsOf(chat.id), []);
});

test("a repeated message has one turn, and only the last turn can be regenerated", async () => {
  const chat = await newChat();
  const message = userMessage("Hello");
  const responses = await Promise.all([chat.request("/messages", message), chat.request("/messages", message)]);
  (await model.next()).finish("Welcome");
  for (const response of responses) assert.match(await response.text(), /Welcome/);
  assert.deepEqual(await chat.exchange("Bye"), ["user: Hello", "assistant: Welcome", "user: Bye"]);
  assert.equal((await chat.request(regenerate, message)).status, 409);
  assert.equal((await jobsOf(chat.id)).length, 2);
});

test("a crash just before or after a submission loses and doubles nothing", async () => {
  const chat = await newChat();
  await chat.exchange("Submitted");
  await kill("web");
  using db = new DatabaseSync(process.env.CHAT_DB ?? "");
  db.prepare("UPDATE turns SET submitted = FALSE WHERE chat = ?").run(chat.id);
  history.addTurn({ id: chat.id, user: "" }, "id", "Only saved");
  await startWeb();
  const request = await model.next();
  assert.deepEqual(request.messages, ["user: Submitted", "assistant: OK", "user: Only saved"]);
  request.finish("OK");
  await app.result(await lastJob(chat.id));
  assert.equal((await jobsOf(chat.id)).length, 2);
});

test("a late save is ignored, as is that of a replaced job", async () => {
  const chat = await newChat();
  await chat.exchange("Hello");
  const job = await lastJob(chat.id);
  const [turn] = history.turns({ id: chat.id, user: "" });
  assert.equal(history.save(job, { messages: [], parts: [], revision: 1 }).changes, 0);
  const response = await chat.request(regenerate, userMessage("Hello", turn?.message));
  assert.equal(history.save(job, { messages: [], parts: [], revision: Number.MAX_SAFE_INTEGER }).changes, 0);
  (await model.next()).finish("OK");
  await response.text();
});

test("the model gets the whole turns that fit into 20 messages", async () => {
  const chat = await newChat();
  for (let turn = 1; turn <= 5; turn++) await chat.exchange(`Turn ${turn}`, { tool: "lookup" });
  const messages = await chat.exchange("Last");
  assert.equal(messages[0], "user: Turn 2");
  assert.equal(messages.length, 17);
});

test("neither a new message nor a new chat renews a user's spending", async () => {
  const chat = await newChat();
  await chat.exchange("Expensive", { tokens: 200_000 });
  for (const { request } of [chat, chat, await newChat(chat.session)]) {
    const response = await request("/messages", userMessage("More"));
    assert.match(await response.text(), /usage limit/);
  }
  const other = await newChat();
  assert.deepEqual(await other.exchange("Hello"), ["user: Hello"]);
});

test("a new message cancels a turn that waits for the limit while no page follows it", async () => {
  const chat = await newChat();
  await chat.exchange("Expensive", { tokens: 200_000 });
  history.addTurn({ id: chat.id, user: "" }, "id", "Unwatched");
  await chat.request("/messages");
  let job = await app.get(await lastJob(chat.id));
  while (job.view?.phase !== "waiting") job = await app.get(job.id);
  const response = await chat.request("/messages", userMessage("More"));
  assert.equal((await app.get(job.id)).state, "cancelled");
  await response.text();
});

test("a queued message cancels a turn that asks for an approval later", async () => {
  const chat = await newChat();
  const first = await chat.request("/messages", userMessage("Refund it"));
  const request = await model.next();
  const second = await chat.request("/messages", userMessage("Never mind"));
  request.call("refund");
  (await model.next()).finish("All right");
  assert.match(await second.text(), /All right/);
  await first.text();
});

test("a job that the history does not know cannot block its chat", async () => {
  const chat = await newChat();
  const options = { serialKey: `chat/${chat.id}`, labels: { chat: chat.id }, notBefore: { afterMs: 3_600_000 } };
  await app.submit("chat-turn", {}, options);
  assert.deepEqual(await chat.exchange("Hello"), ["user: Hello"]);
});

test("a new version of the workflow handles the next message of an old chat", async () => {
  const chat = await newChat();
  await chat.exchange("Before");
  const step =
    'if (run.handlerVersion >= 2) messages.push({ role: "user", content: await run.step("new", () => "v2") });';
  await deploy((code) => code.replace("cleanupTimeoutMs:", "version: 2, $&").replace("const ai =", `${step} $&`));
  assert.deepEqual(await chat.exchange("After"), ["user: Before", "assistant: OK", "user: After", "user: v2"]);
});

test("a chat proceeds after the schema of a tool that it has used changes", async () => {
  await deploy();
  const chat = await newChat();
  const earlier = await chat.exchange("Where is it?", { tool: "lookup" });
  await deploy((code) => code.replaceAll("order: z.string()", "order: z.string(), region: z.string()"));
  assert.deepEqual(await chat.exchange("Thanks"), [...earlier, "assistant: OK", "user: Thanks"]);
});

test("a tool's error reaches the model, but not the page", async () => {
  await deploy((code) => code.replace(/`Order .* delivered.*`/, '{ throw new Error("secret"); }'));
  const chat = await newChat();
  assert.match(String(await chat.exchange("Where is it?", { tool: "lookup" })), /secret/);
  for (const path of ["/messages", `/replies/${await lastJob(chat.id)}`]) {
    const text = await (await chat.request(path)).text();
    assert.match(text, /The tool call failed/);
    assert.doesNotMatch(text, /secret/);
  }
});
