// Tracebacks, the titles and arguments of steps, and logs.
import assert from "node:assert/strict";
import { Console } from "node:console";
import { readFile } from "node:fs/promises";
import { describe, test, type TestContext } from "node:test";
import { Holdfast, jobLog, PermanentError, type Run, Snooze, type WorkerOptions } from "holdfast-sdk";
import { deferred, detailsOf, Fixture, proxy, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();

/** Runs a job to its end, and returns the details in its journal. */
async function finish(f: Fixture, handler: (run: Run) => unknown, options?: WorkerOptions) {
  const job = f.app.job(f.kind, { version: 1, attempts: 1, backoff: { firstMs: 1 } }, handler);
  f.work(options);
  const { id, error } = await f.app.wait((await job.submit(null)).id);
  return { error, details: await detailsOf(node(), id) };
}

async function tracebackOf(t: TestContext, fn: () => unknown): Promise<string | undefined> {
  const { error, details } = await finish(new Fixture(t, [node()]), (run) => run.step("tool", fn));
  assert.equal(error?.code, "handler_failed");
  // The handler only passes the step's error on.
  assert.ok(details.every(({ kind }) => kind === "failure"));
  return details[0]?.traceback;
}

function lookUpOrder(): unknown {
  return JSON.parse("{");
}

function throwing(value: unknown): () => never {
  return () => {
    throw value;
  };
}

void describe("a traceback", { concurrency: true }, () => {
  test("has the application's frames, and none of the SDK or of Node", async (t) => {
    const [heading = "", builtin = "", first = "", ...rest] = (await tracebackOf(t, lookUpOrder))?.split("\n") ?? [];
    assert.match(heading, /^SyntaxError: .*JSON/);
    assert.match(builtin, /at JSON\.parse/);
    assert.match(first, /at lookUpOrder \(.*debugging\.test\.js:\d+:\d+\)$/);
    assert.deepEqual(rest, []);
  });

  test("has causes and aggregated errors, without their properties or a message that was replaced", async (t) => {
    class Declined extends Error {}
    const root = Object.assign(new Declined("root"), { headers: { authorization: "secret" } });
    const redacted = new RangeError("secret", { cause: root });
    assert.match(redacted.stack ?? "", /secret/);
    redacted.message = "redacted";
    const outer = new AggregateError([new TypeError("first"), redacted], "all failed");
    root.cause = outer;
    const traceback = (await tracebackOf(t, throwing(outer))) ?? "";
    assert.deepEqual(traceback.match(/^\S.*/gm), [
      "AggregateError: all failed",
      "Error 1 of 2: TypeError: first",
      "Error 2 of 2: RangeError: redacted",
      "Caused by: Declined: root",
    ]);
    assert.doesNotMatch(traceback, /secret/);
  });

  test("is bounded before it is sent, and may have half a character", async (t) => {
    const frames = Array.from({ length: 100_000 }, (_, i) => `    at f${i} (/😀\ud83d/app.js:1:1)`);
    const error = Object.assign(new Error(`\ud83d${"😀".repeat(1 << 20)}`), { stack: frames.join("\n") });
    const traceback = (await tracebackOf(t, throwing(error))) ?? "";
    assert.match(traceback, /^Error: \ufffd😀.*at f0 .*\n…\n.*at f99999 /su);
    assert.ok(Buffer.byteLength(traceback) <= 8 << 10);
  });

  test("falls back on the call of a step that throws something without frames", async (t) => {
    const unreadable = Object.defineProperty(new Error("unreadable"), "stack", { get: throwing("no") });
    const tools = [() => readFile("missing"), ...[null, "text", { stack: " at x" }, unreadable].map(throwing)];
    const { error, details } = await finish(new Fixture(t, [node()]), async function callTools(run) {
      for (const [i, tool] of tools.entries()) await assert.rejects(run.step(`tool ${i}`, tool), { name: "StepError" });
    });
    assert.deepEqual([error, details.length], [undefined, 4]);
    assert.match(details[0]?.traceback ?? "", /^Error: ENOENT/);
    for (const { traceback = "" } of details) assert.match(traceback, /^In the step that was called\n +at callTools /m);
  });

  async function failTwice(run: Run): Promise<void> {
    if (run.attempt === 1) throw new Snooze(1);
    try {
      await run.step("tool", lookUpOrder, { attempts: 2, title: "Look up", arguments: [17] });
    } catch (cause) {
      throw new PermanentError("no_order", "no order", { cause });
    }
  }

  test("is stored for a retry, and for the handler's own error", async (t) => {
    const { details } = await finish(new Fixture(t, [node()]), failTwice);
    assert.deepEqual(
      details.map(({ kind, title, traceback = "" }) => [
        kind,
        title,
        /^ +at (?:async )?([a-z]\w+)/m.exec(traceback)?.[1],
      ]),
      [
        ["retry", "Look up", "lookUpOrder"],
        ["failure", "Look up", "lookUpOrder"],
        ["traceback", undefined, "failTwice"],
      ],
    );
  });

  test("can be turned off", async (t) => {
    const f = new Fixture(t, [node()]);
    const { error, details } = await finish(f, failTwice, { tracebacks: false });
    const kept = { title: "Look up", arguments: "[17]" };
    assert.equal(error?.code, "no_order");
    assert.deepEqual(details, [
      { kind: "retry", ...kept },
      { kind: "failure", ...kept },
    ]);
    await assert.rejects(f.app.work({ tracebacks: "false" as never }), /true or false/);
  });

  test("that a firewall rejects does not change the handler's failure", async (t) => {
    const url = await proxy(t, node(), async ({ body, forward }) =>
      body.includes("traceback") ? new Response("", { status: 413 }) : forward(),
    );
    const { error, details } = await finish(new Fixture(t, [url]), throwing(new PermanentError("declined")));
    assert.deepEqual([error?.code, details], ["declined", []]);
  });
});

test("a title and arguments are recorded as they were before the run, and never fail a step", async (t) => {
  const { error, details } = await finish(new Fixture(t, [node()]), async (run) => {
    const items = [1];
    const card = { number: "secret", toJSON: () => "hidden" };
    await run.step("plain", () => null);
    await run.step("a", () => items.push(2), { title: `Attempt ${run.attempt}`, arguments: { items, card } });
    await run.step("b", () => null, { title: `\ud83d${"😀".repeat(1 << 20)}`, arguments: "x".repeat(3 << 20) });
    await run.step("c", () => null, { arguments: new Map() });
    if (run.attempt === 1) throw new Snooze(1);
  });
  assert.equal(error, undefined);
  assert.deepEqual(details, [
    { kind: "result", title: "Attempt 1", arguments: '{"items":[1],"card":"hidden"}' },
    { kind: "result", title: `\ufffd${"😀".repeat(62)} …`, arguments: `"${"x".repeat(1019)} …` },
    { kind: "result", arguments: "<not JSON>" },
  ]);
});

void describe("jobLog", { concurrency: true }, () => {
  /** Returns the text of a finished job's log by its source, with one entry for all of the handler's. */
  async function logOf(app: Holdfast, id: string): Promise<Record<string, string>> {
    const texts: Record<string, string> = {};
    for await (const { source, text } of app.follow(id, "log")) {
      const key = source.startsWith("/") ? "handler" : source;
      texts[key] = (texts[key] ?? "") + text;
    }
    return texts;
  }

  test("gives each job and step its own lines, once, and passes all lines on", async (t) => {
    const printed: string[] = [];
    const log = new Console(jobLog({ write: (text) => printed.push(text) }));
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run, n: number) => {
      log.info("job %d", n);
      const tool = async (name: string) => {
        await new Promise(setImmediate);
        log.warn(name, n);
      };
      await Promise.all(["a", "b"].map((name) => run.step(name, () => tool(name))));
      if (run.attempt === 1) throw new Snooze(1);
      log.error("done");
    });
    log.info("outside");
    f.work();
    for (const [n, { id }] of (await job.submitMany([{ input: 0 }, { input: 1 }])).entries()) {
      assert.deepEqual(await logOf(f.app, id), { handler: `job ${n}\ndone\n`, a: `a ${n}\n`, b: `b ${n}\n` });
    }
    assert.deepEqual([printed[0], printed.length, f.warnings], ["outside\n", 11, []]);
  });

  test("drops a line that comes after its step or a suspension, and does not wake the job", async (t) => {
    const log = new Console(jobLog());
    const [stepped, waiting, logged] = [deferred(), deferred(), deferred()];
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      await run.step("a", () => void stepped.promise.then(() => log.info("after the step")));
      stepped.resolve();
      if (run.attempt === 1) void waiting.promise.then(() => log.info("suspended")).then(() => logged.resolve());
      await run.waitFor("go");
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    waiting.resolve();
    await logged.promise;
    await f.app.signal(id, "go");
    assert.deepEqual([await logOf(f.app, id), (await f.app.get(id)).attempts], [{}, 2]);
  });

  const notice = "[lines dropped: they were logged faster than they could be stored]\n";
  for (const [what, lines, bytes] of [
    ["many lines", 1000, 10_000],
    ["one long line", 1, 9 << 20],
  ] as const) {
    test(`marks where it has dropped ${what}, and costs no other stream its text`, async (t) => {
      const log = jobLog();
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version: 1 }, (run) =>
        run.step("a", async () => {
          for (let i = 0; i < lines; i++) log.write(`${"x".repeat(bytes)}\n`);
          // It stays just below the limit for text that is not awaited.
          void run.stream("draft").write("x".repeat((8 << 20) - 1));
          await run.stream("answer").write("the answer");
          log.write("later\n");
        }),
      );
      f.work();
      const { id } = await job.submit(null);
      let answer = "";
      for await (const { text } of f.app.follow(id, "answer")) answer += text;
      assert.equal(answer, "the answer");
      assert.equal((await logOf(f.app, id)).a?.replaceAll(/x+\n/g, ""), `${notice}later\n`);
    });
  }

  test("omits the SDK's own warnings, which have the properties of errors", async (t) => {
    const printed: string[] = [];
    const logger = new Console(jobLog({ write: (text) => printed.push(text) }));
    const app = new Holdfast({ nodes: [node()], env: {}, logger });
    const error = Object.assign(new Error("failed"), { token: "secret" });
    const job = app.job("own warnings", { attempts: 2, backoff: { firstMs: 1 } }, (run) =>
      run.step("a", throwing(error)),
    );
    const shutdown = new AbortController();
    const worker = app.work({ signal: shutdown.signal });
    t.after(() => {
      shutdown.abort();
      return worker;
    });
    assert.deepEqual(await logOf(app, (await job.submit(null)).id), {});
    assert.match(printed.join(), /secret/);
  });
});
