// Drives the page in Chromium, which is found in CHROMIUM or PATH.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { after, afterEach, before, beforeEach, test } from "node:test";
import axe from "axe-core";
import { type Browser, chromium, type Page } from "playwright-core";
import { cluster, deploy, jobsOf, model, origin, refunds, startWeb, stopAll } from "./deployment.ts";

let browser: Browser | undefined;
let page: Page;
let earlierRefunds: number;

before(async () => {
  const executablePath = execFileSync("which", [process.env.CHROMIUM ?? "chromium"], { encoding: "utf8" }).trim();
  [browser] = await Promise.all([chromium.launch({ executablePath }), startWeb(), deploy()]);
});
after(() => Promise.all([browser?.close(), stopAll()]));

beforeEach(async () => {
  assert.ok(browser);
  earlierRefunds = refunds();
  page = await browser.newPage();
  await page.goto(origin);
  await page.locator("[aria-busy=false]").waitFor();
});
afterEach(async () => {
  const errors = await page.pageErrors();
  await page.close();
  assert.deepEqual(errors, []);
});

const button = (name: string) => page.getByRole("button", { name });
const see = (text: string) => page.getByText(text).first().waitFor();
const paid = () => refunds() - earlierRefunds;
const refunded = "Order 42 was refunded.";
const unfinished = "The tool call did not finish.";

async function send(text: string) {
  await page.getByRole("textbox").fill(text);
  await button("Send").click();
  await see(text);
}

async function states() {
  const jobs = await jobsOf(page.url().split("/").at(-1) ?? "");
  return jobs.map(({ state }) => state).toReversed();
}

/** Waits for the end of the reply, and checks all paragraphs of the chat, before and after a reload. */
async function expectChat(...paragraphs: string[]) {
  for (const reload of [false, true]) {
    if (reload) await page.reload();
    await see(paragraphs.at(-1) ?? "");
    await button("Regenerate").waitFor();
    assert.deepEqual(await page.locator("article p").allTextContents(), paragraphs);
    assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
  }
}

async function beginReply() {
  await send("Hello");
  const request = await model.next();
  request.say("First half");
  await see("First half");
  return request;
}

async function askForRefund() {
  await send("Refund it");
  (await model.next()).call("refund");
  await button("Approve").waitFor();
  await page.locator("[aria-busy=false]").waitFor();
}

test("a retried model request replaces its text", async () => {
  const request = await beginReply();
  request.response.destroy();
  (await model.next()).finish("Second try");
  await expectChat("Hello", "Second try");
});

test("another worker finishes the reply of a killed one, and does not repeat its refund", async () => {
  await askForRefund();
  await button("Approve").click();
  (await model.next()).say("First half");
  await see("First half");
  await deploy();
  (await model.next()).finish("Done");
  await expectChat("Refund it", refunded, "Done");
  assert.equal(paid(), 1);
});

test("a reload during a stream resumes it", async () => {
  const request = await beginReply();
  await page.reload();
  await see("First half");
  request.finish(", second half");
  await expectChat("Hello", "First half, second half");
});

test("a reload during an approval shows it again", async () => {
  await askForRefund();
  await page.reload();
  assert.equal(paid(), 0);
  await button("Approve").click();
  (await model.next()).finish("Done");
  await expectChat("Refund it", refunded, "Done");
  assert.equal(paid(), 1);
});

test("a denied tool does not run", async () => {
  await askForRefund();
  await button("Deny").click();
  (await model.next()).finish("As you wish");
  await expectChat("Refund it", "Denied", "As you wish");
  assert.equal(paid(), 0);
});

test("Stop aborts the model request and the queued turns, and the refund is remembered", async () => {
  await askForRefund();
  await button("Approve").click();
  const aborted = once((await model.next()).response, "close");
  await send("Hurry");
  await button("Stop").click();
  await aborted;
  await expectChat("Refund it", refunded, "Hurry", "No reply");
  assert.deepEqual(await states(), ["cancelled", "cancelled"]);
});

test("Stop withdraws an approval, and Regenerate asks again", async () => {
  await askForRefund();
  await button("Stop").click();
  await expectChat("Refund it", "No reply");
  assert.deepEqual(await states(), ["cancelled"]);
  await button("Regenerate").click();
  (await model.next()).call("refund");
  await button("Approve").waitFor();
});

test("a new message withdraws an approval", async () => {
  await askForRefund();
  await send("Never mind");
  (await model.next()).finish("Fine");
  await see(unfinished);
  await page.reload(); // a turn that has run no tool has saved nothing
  await expectChat("Refund it", "No reply", "Never mind", "Fine");
  assert.equal(paid(), 0);
});

test("a queued message withdraws an approval that comes after it", async () => {
  const request = await beginReply();
  await send("Never mind");
  request.call("refund");
  (await model.next()).finish("Fine");
  await expectChat("Hello", "No reply", "Never mind", "Fine");
});

test("the messages behind a failed turn get their replies in order, and know of its refund", async () => {
  await askForRefund();
  await button("Approve").click();
  const failing = await model.next();
  await send("Second");
  await send("Third");
  await page.reload();
  await see("Queued");
  failing.reject();

  const second = await model.next();
  assert.deepEqual(second.messages, ["user: Refund it", "assistant: ", `tool: ${refunded}`, "user: Second"]);
  second.finish("Reply 2");
  const third = await model.next();
  assert.deepEqual(third.messages, [...second.messages, "assistant: Reply 2", "user: Third"]);
  third.finish("Reply 3");
  await expectChat("Refund it", refunded, "Second", "Reply 2", "Third", "Reply 3");
  assert.deepEqual(await states(), ["failed", "completed", "completed"]);
});

test("Regenerate repeats only the last model request, after a failure and after a reply", async () => {
  await askForRefund();
  await button("Approve").click();
  const failing = await model.next();
  failing.reject();
  await see("The reply failed.");
  assert.doesNotMatch(await page.content(), /secret/);
  for (const text of ["Done", "Finished"]) {
    await button("Regenerate").click();
    const request = await model.next();
    assert.deepEqual(request.messages, failing.messages);
    request.finish(text);
    await expectChat("Refund it", refunded, text);
  }
  assert.equal(paid(), 1);
});

test("the page is told of the spending limit", async () => {
  const request = await beginReply();
  request.finish(".", 200_000);
  await expectChat("Hello", "First half.");
  await send("More");
  await see("You have reached your usage limit.");
});

test("a chat outlives its jobs, and its text stays text", async () => {
  await send("<b>Hello</b>");
  (await model.next()).finish("<i>Hi</i>");
  await expectChat("<b>Hello</b>", "<i>Hi</i>");
  // A test cluster's own port precedes its HTTP port.
  const address = `127.0.0.1:${Number(new URL(cluster.nodes.join()).port) - 1}`;
  execFileSync(process.env.HOLDFAST_BIN ?? "holdfast", [
    "process",
    "prune",
    "--older-than=1ms",
    "--yes",
    `--addrs=${address}`,
  ]);
  await expectChat("<b>Hello</b>", "<i>Hi</i>");
  assert.deepEqual(await states(), []);
  await button("Regenerate").click();
  (await model.next()).finish("Welcome");
  await expectChat("<b>Hello</b>", "Welcome");
});

test("a deploy that changes a tool stalls its open approval visibly, and a new message frees the chat", async () => {
  await askForRefund();
  await deploy((code) => code.replaceAll("order: z.string()", "order: z.string(), region: z.string()"));
  await button("Approve").click();
  await see("The reply cannot proceed");
  await send("Once more");
  (await model.next()).call("refund", { order: "42", region: "EU" });
  await button("Approve").click();
  (await model.next()).finish("Done");
  await see(unfinished);
  await page.reload(); // a turn that has run no tool has saved nothing
  await expectChat("Refund it", "No reply", "Once more", refunded, "Done");
  assert.equal(paid(), 1);
});

test("the scripted model reasons and calls tools, and the page is accessible", async () => {
  await deploy(undefined, { MODEL_URL: "" });
  await send("Where is order 42?");
  await see("Anything else?");
  await page.getByText("Reasoning").click();
  await see("I need the lookup tool");
  await send("Refund order 42");
  await button("Approve").waitFor();
  await page.evaluate(axe.source);
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate<axe.AxeResults>("axe.run()");
    assert.deepEqual(violations, []);
  }
});
