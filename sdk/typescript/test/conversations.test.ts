import assert from "node:assert/strict";
import { test } from "node:test";
import { type Future, type Hooks, RetryableError, type Run, Snooze, Transcript } from "holdfast-sdk";
import { z } from "zod";
import { eventually, Fixture, proxy, sharedNode, suspended, warningsOf } from "./helpers.js";

const node = sharedNode();
const text = { schema: z.string() };

function recorder(outcomes: string[]): Hooks[] {
  return [{ attempt: () => ({ end: ({ outcome }) => outcomes.push(outcome) }) }];
}

function rejection(code: string, status: number): Response {
  return Response.json({ code, message: "from the proxy", definite: true }, { status });
}

for (const version of [undefined, 1]) {
  test(`signals, streams and results carry on across generations, with version ${version}`, async (t) => {
    const outcomes: string[] = [];
    const keys = new Set<string>();
    let unwound = 0;
    const f = new Fixture(t, [node()], recorder(outcomes));
    const chat = f.app.job(f.kind, { version, input: z.array(z.string()) }, async (run, heard) => {
      const message = await run.waitFor("message", text);
      if (message === "bye") return heard;
      await run.stream("out").write(message);
      keys.add(await run.step("key", (step) => step.idempotencyKey));
      try {
        return await run.continueAsNew([...heard, message]);
      } catch {
        unwound++;
        return ["swallowed"];
      }
    });
    const { id } = await chat.submit([]);
    for (const message of "abc") await f.app.signal(id, "message", message, { requestId: message });
    const stop = f.work();
    const transcript = new Transcript();
    for await (const chunk of f.app.follow(id, "out")) {
      transcript.add(chunk);
      if (chunk.text !== "c") continue;
      await f.app.signal(id, "message", "a", { requestId: "a" }); // two generations late
      await f.app.signal(id, "message", "bye");
    }
    assert.deepEqual(await chat.result(id), ["a", "b", "c"]);
    await stop();
    assert.deepEqual([transcript.toString(), keys.size, unwound], ["abc", 3, version ? 3 : 0]);
    const ended = outcomes.filter((outcome) => outcome !== "waiting").sort();
    assert.deepEqual(ended, ["completed", "continued", "continued", "continued"]);
    assert.deepEqual(f.warnings, []);
  });
}

test("a job continues with a large input, even if the call is not awaited", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run: Run<string>, input: string) => {
    // @ts-expect-error: the next input has the type of the input
    if (input === "never") void run.continueAsNew(1);
    if (input === "") void run.continueAsNew("x".repeat(2 << 20));
    return input.length;
  });
  f.work();
  assert.equal(await job.result((await job.submit("")).id), 2 << 20);
});

/** Takes the first message in a group that fails, so that it is never delivered. */
async function failGroup(run: Run, message: Future<string>): Promise<void> {
  const child = run.spawn("child", `${run.kind}-unhandled`, null, { timeoutMs: 1 });
  await assert.rejects(run.all([message, child]));
}

const leftovers: Record<string, [next: string, leave: (run: Run) => Promise<unknown>]> = {
  "that a failed group has taken carries over": ["a", (run) => failGroup(run, run.onSignal("message"))],
  "that a failed group in a step has taken carries over": [
    "a",
    (run) => run.step("step", () => failGroup(run, run.onSignal("message"))),
  ],
  "that a step has read does not carry over": [
    "b",
    async (run) => {
      const message = run.onSignal<string>("message");
      await failGroup(run, message);
      await run.step("read", async () => await message);
    },
  ],
};

for (const [name, [next, leave]] of Object.entries(leftovers)) {
  test(`a signal ${name}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run, continued: boolean) => {
      if (continued) return run.waitFor("message");
      await leave(run);
      await run.waitFor("again");
      return run.continueAsNew(true);
    });
    const { id } = await job.submit(false);
    for (const message of "ab") await f.app.signal(id, "message", message);
    f.work();
    await suspended(node(), id);
    await f.app.signal(id, "again", null);
    assert.equal(await job.result(id), next);
  });
}

const mistakes: Record<string, [code: string, message: RegExp, make: (run: Run) => unknown]> = {
  "inside a step": ["invalid_step", /inside step "step"/, (run) => run.step("step", () => run.continueAsNew(1))],
  "inside a map": [
    "invalid_step",
    /inside an item/,
    (run) => run.map("pages", [0, 1], () => run.continueAsNew(1), { limit: 1 }),
  ],
  "beside a step": ["invalid_step", /still in progress/, (run) => void run.step("step", () => null)],
  "with a child": ["invalid_step", /child/, (run) => void run.spawn("child", `${run.kind}-unhandled`)],
  "before a wait": [
    "invalid_step",
    /since the call/,
    (run) => Promise.all([run.continueAsNew(1), run.waitFor("message")]),
  ],
  "with a bad input": ["output_refused", /next input/, (run) => run.continueAsNew("one")],
};

for (const [name, [code, message, make]] of Object.entries(mistakes)) {
  test(`continuing ${name} fails the job`, async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { input: z.number() }, async (run) => {
      await make(run);
      return run.continueAsNew(1);
    });
    f.work();
    await assert.rejects(job.result((await job.submit(0)).id), { code, message });
  });
}

for (const cleanupTimeoutMs of [undefined, 20_000]) {
  test(`a cancellation wins, with a cleanup timeout of ${cleanupTimeoutMs}`, async (t) => {
    const outcomes: string[] = [];
    const inputs = new Set<number>();
    const cleaned: number[] = [];
    const f = new Fixture(t, [node()], recorder(outcomes));
    const job = f.app.job(f.kind, { cleanupTimeoutMs }, async (run, turn: number) => {
      inputs.add(turn);
      try {
        await f.app.cancel(run.id);
        await run.continueAsNew(turn + 1);
      } catch (error) {
        await run.cleanup(() => run.step("undo", () => cleaned.push(turn)));
        throw error;
      }
    });
    const stop = f.work();
    assert.equal((await f.app.wait((await job.submit(0)).id)).state, "cancelled");
    await stop();
    assert.deepEqual([[...inputs], [...new Set(outcomes)]], [[0], ["cancelled"]]);
    if (cleanupTimeoutMs) assert.deepEqual(cleaned, [0]);
  });
}

test("an error right after the call fails the attempt", async (t) => {
  const f = new Fixture(t, [node()]);
  const flush = () => Promise.reject(new Error("disk full"));
  const job = f.app.job(f.kind, { attempts: 1 }, async (run, continued: boolean) => {
    if (continued) return;
    try {
      // eslint-disable-next-line @typescript-eslint/return-await -- the missing await is the case under test
      return run.continueAsNew(true);
    } finally {
      await flush();
    }
  });
  f.work();
  await assert.rejects(job.result((await job.submit(false)).id), { message: /disk full/ });
});

const finallyBlocks: Record<string, [logged: RegExp, flush: (run: Run) => Promise<unknown>]> = {
  "an error": [/ignoring an error/, () => Promise.reject(new Error("disk full"))],
  "a step": [/"flush" did not run/, (run) => run.step("flush", () => null)],
};

for (const [name, [logged, flush]] of Object.entries(finallyBlocks)) {
  test(`${name} in a finally block around the call is logged`, async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run, continued: boolean) => {
      if (continued) return;
      try {
        await run.continueAsNew(true);
      } finally {
        await flush(run);
      }
    });
    f.work();
    await job.result((await job.submit(false)).id);
    await eventually(() => f.warnings.length > 0);
    assert.match(f.warnings.join(), logged);
  });
}

test("an error beside a snooze is logged", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run) => {
    if (run.attempt === 1) throw new AggregateError([new Snooze(1), new Error("disk full")]);
  });
  f.work();
  await job.result((await job.submit(null)).id);
  assert.match(f.warnings.join(), /ignoring an error/);
});

test("a cleanup warns of what it drops", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { cleanupTimeoutMs: 20_000 }, async (run) => {
    await f.app.cancel(run.id);
    await run.waitFor("never").catch(() => {
      void run.spawn("mail", `${f.kind}-unhandled`, null, { detached: true });
      return run.cleanup(() => run.continueAsNew(null));
    });
  });
  f.work();
  const { id } = await job.submit(null);
  assert.equal((await f.app.wait(id)).state, "cancelled");
  assert.match(String(await warningsOf(node(), id)), /"mail" was not started.*cannot continue as new/s);
});

test("a replay cannot drop a signal that was taken", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { attempts: 2 }, async (run) => {
    if (run.attempt > 1) return run.continueAsNew(null);
    await f.app.signal(run.id, "message");
    // These are more than a result reports as unreached.
    for (let i = 0; i < 21; i++) void run.timer(`timer ${i}`, 3_600_000);
    await run.step("outer", () => run.waitFor("message"));
    throw new RetryableError("again", "", { afterMs: 1 });
  });
  f.work();
  await assert.rejects(job.result((await job.submit(null)).id), { code: "step_changed", message: /now be lost/ });
});

for (const [what, calls, size] of [
  ["calls", 334, 0],
  ["bytes", 1, 800_000],
] as const) {
  test(`the check for many ${what} is added to a running job`, async (t) => {
    const f = new Fixture(t, [node()]);
    const answers: Record<number, boolean[]> = {};
    const job = f.app.job(f.kind, async (run, generation: number) => {
      if (generation === 1) return run.shouldContinueAsNew("long");
      for (let turn = 0; turn < 4; turn++) {
        // The second attempt follows the deploy.
        if (run.attempt > 1) (answers[run.attempt] ??= []).push(await run.shouldContinueAsNew(`long ${turn}`));
        const reply = (_: unknown, i: number) => run.step(`reply ${turn} ${i}`, () => "x".repeat(size));
        await Promise.all(Array.from({ length: turn < 3 ? calls : 1 }, reply));
        if (run.attempt === turn - 1) throw new Snooze(1);
      }
      return run.continueAsNew(1);
    });
    f.work();
    assert.equal(await job.result((await job.submit(0)).id), false);
    assert.deepEqual(answers, { 2: [false, false, false, true], 3: [false, false, false, true] });
  });
}

test("a successor gets the signal that came during the last step", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, greeting: string) => {
    const message = await run.waitFor("message", text);
    if (message !== "one") return `${greeting} ${message}`;
    const sent = await run.step("last", () => f.app.signalOrSubmit(f.kind, "key", "later", "message", "two"));
    return `${greeting} ${message} ${sent.id === run.id && sent.duplicate}`;
  });
  const first = await job.signalOrSubmit("key", "first", "message", "one");
  assert.deepEqual([first.duplicate, first.successor], [false, undefined]);
  f.work();
  const { result, successor = "" } = await f.app.wait(first.id);
  assert.deepEqual([result, await job.result(successor)], ["first one true", "later two"]);
});

test("a signal arrives once after Busy and a lost response", async (t) => {
  let requests = 0;
  const url = await proxy(t, node(), async ({ forward, response }) => {
    const round = requests++ % 3;
    if (round === 0) return rejection("Busy", 409);
    const reply = await forward();
    if (round === 2) return reply;
    response.destroy();
    return undefined;
  });
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, heard: string[]) => {
    const message = await run.waitFor("message", text);
    return message === "bye" ? heard : run.continueAsNew([...heard, message]);
  });
  const { app } = new Fixture(t, [url]);
  const send = (message: string) => app.signalOrSubmit(f.kind, "key", [], "message", message);
  const { id } = await send("a");
  await send("b");
  await send("bye");
  f.work();
  assert.deepEqual([await job.result(id), requests], [["a", "b"], 9]);
});

test("signalOrSubmit gives up on a holder that stays busy, and rejects a large input", async (t) => {
  const url = await proxy(t, node(), () => Promise.resolve(rejection("Busy", 409)));
  const { app, kind } = new Fixture(t, []);
  app.connect({ nodes: [url], env: {}, retryForMs: 50 });
  await assert.rejects(app.signalOrSubmit(kind, "key", null, "message"), { code: "Busy" });
  await assert.rejects(app.signalOrSubmit(kind, "key", "x".repeat(1 << 20), "message"), /at most 1 MiB/);
});
