// Workflows with keepInMemory, on a real node. Spec 17.12.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { after, test, type TestContext } from "node:test";
import { Holdfast, type Hooks, type Step, type WorkerOptions, type WorkflowRun } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { collected, deferred, eventually, Fixture, proxy } from "./helpers.js";
import { aborted, decline, Harness, silent } from "./workflow-helpers.js";

const shutdown = new AbortController();
const stopped: Promise<void>[] = [];
after(() => {
  shutdown.abort();
  return Promise.all(stopped);
});
const h = new Harness({ timeSkipping: false });

const session = new AsyncLocalStorage<string>();
const tenant = new AsyncLocalStorage<string>();
const jobs = new Map<string, Loop>();
const hooks: Hooks[] = [
  {
    attempt: ({ id, attempt }) => ({
      around: (start) => session.run(`session ${attempt}`, start),
      end: ({ outcome }) => jobs.get(id)?.endings.push(outcome),
    }),
    submit: ({ labels }) => void Object.assign(labels, { session: session.getStore() }),
  },
];

/** Begins a run of the workflow, and returns what that does with each word. */
type Program = (run: WorkflowRun) => (word: string) => unknown;

/** A job that acts on the words that it is sent. */
class Loop {
  readonly id = `loop-${jobs.size}`;
  readonly endings: string[] = [];
  /** The workers in which its function has started, and its runs there. */
  readonly starts: string[] = [];
  readonly runs: WeakRef<object>[] = [];
  readonly #program: Program;

  constructor(program: Program = (run) => (word) => run.step("echo", () => word)) {
    this.#program = program;
    jobs.set(this.id, this);
  }

  static define(app: Holdfast, kind: string, worker: string, keepInMemory = true): void {
    app.workflow(kind, { keepInMemory }, (run) => jobs.get(run.id)?.run(run, worker));
  }

  async run(run: WorkflowRun, worker: string): Promise<unknown[]> {
    this.starts.push(worker);
    this.runs.push(new WeakRef(run));
    const act = this.#program(run);
    await run.step("pad", () => "x".repeat(5000)); // a short journal is not cached
    await run.waitFor("begin");
    const results: unknown[] = [];
    for (let turn = 0; ; turn++) {
      const word = await run.scope(`turn ${turn}`, () => run.waitFor<string>("word"));
      if (word === "end") return results;
      if (word === "anew") return run.continueAsNew(null);
      results.push(await run.scope(`turn ${turn}`, () => act(word)));
    }
  }

  /** Does something, and waits for an attempt with that outcome. */
  async after(action: () => Promise<unknown>, outcome = "waiting"): Promise<void> {
    const count = this.endings.length;
    await action();
    await eventually(() => this.endings.includes(outcome, count));
  }

  /** Leaves the workflow in memory after two attempts, whose starts it forgets. */
  async begin(kind = "loop"): Promise<this> {
    await this.after(() => h.app.submit(kind, null, { id: this.id, backoff: { firstMs: 1 } }));
    await this.after(() => h.app.signal(this.id, "begin"));
    this.starts.length = 0;
    return this;
  }

  async send(...words: string[]): Promise<void> {
    for (const word of words) await this.after(() => h.app.signal(this.id, "word", word));
  }

  async end(failures = 0): Promise<unknown> {
    await h.app.signal(this.id, "word", "end");
    const result = await h.app.result(this.id);
    assert.equal(this.endings.filter((outcome) => ["failed", "retried"].includes(outcome)).length, failures);
    return result;
  }
}

/** The shared workers have one slot each. All but one are busy, until their function here is called. */
const unblock = new Map<string, () => void>();
let active: string | undefined;

async function switchTo(worker: string | undefined): Promise<void> {
  const previous = active;
  if (previous === worker) return;
  if (previous) {
    await h.app.submit(`block-${previous}`);
    await eventually(() => unblock.has(previous));
  }
  active = worker;
  if (!worker) return;
  if (!unblock.has(worker)) startShared(worker);
  unblock.get(worker)?.();
  unblock.delete(worker);
}

function startShared(worker: string): void {
  const app = new Holdfast({ nodes: [h.node], env: {}, hooks, logger: silent });
  Loop.define(app, "loop", worker);
  Loop.define(app, "replayed-loop", worker, false);
  app.job("child", { version: 1 }, (run) => run.labels.session);
  app.job(`block-${worker}`, { version: 1 }, (run) => {
    const { promise, resolve } = deferred();
    unblock.set(worker, resolve);
    run.signal.addEventListener("abort", () => resolve());
    return promise;
  });
  stopped.push(app.work({ concurrency: 1, drainTimeoutMs: 0, signal: shutdown.signal }));
}

async function begin(program?: Program, kind?: string): Promise<Loop> {
  await switchTo("a");
  return new Loop(program).begin(kind);
}

async function elsewhere(action: () => Promise<unknown>): Promise<void> {
  await switchTo("b");
  await action();
  await switchTo("a");
}

function ownWorker(t: TestContext, options?: WorkerOptions, url = h.node) {
  const f = new Fixture(t, [url], hooks);
  Loop.define(f.app, f.kind, "own");
  return { kind: f.kind, warnings: f.warnings, stop: f.work(options) };
}

test("each of three workers makes each call once", async () => {
  const calls = { new: 0, replayed: 0, run: 0 };
  const job = await begin((run) => {
    const out = run.stream("out");
    return (word) => {
      calls[run.replaying ? "replayed" : "new"]++;
      void out.write(`${word};`);
      return run.step("count", () => String(calls.run++));
    };
  });
  const words = Array.from({ length: 12 }, (_, i) => String(i));
  for (const [i, word] of words.entries()) {
    await switchTo("abc".charAt(i % 3));
    await job.send(word);
  }
  assert.deepEqual(await job.end(), words);
  assert.deepEqual(job.starts, ["b", "c"]);
  // The workers have reached words 10, 11 and 12. Replays from the start would repeat 78 calls.
  assert.deepEqual(calls, { new: 12, replayed: 10 + 11, run: 12 });
  assert.equal((await h.cli("logs", job.id, "--stream=out")).replaceAll("\n", ""), `${words.join(";")};`);
});

test("a wide workflow gets its signals in order while two workers take turns", async () => {
  const job = await begin((run) => async () => {
    const order: number[] = [];
    for (let i = 0; i < 50; i++) void run.waitFor(`wide ${i}`).then(() => order.push(i));
    await run.waitFor("enough");
    return order;
  });
  await job.send("wide");
  const order = [40, 3, 17, 49, 0, 8];
  for (const [turn, i] of order.entries()) {
    await switchTo("ab".charAt(turn % 2));
    await job.after(() => h.app.signal(job.id, `wide ${i}`));
  }
  await h.app.signal(job.id, "enough");
  assert.deepEqual(await job.end(), [order]);
  assert.deepEqual(job.starts, ["b"]);
});

test("a map of children starts each item once, and its parent holds no slot", async () => {
  let items = 0;
  const job = await begin((run) => () => {
    const item = () => run.spawn("child", "child", items++);
    return run.map("map", Array.from({ length: 8 }), item, { limit: 2 });
  });
  await job.send("map");
  await job.end();
  assert.equal(items, 8);
});

test("steps, children and the run belong to the current attempt", async () => {
  const tokens = new Set<number>();
  const job = await begin((run) => async (word) => {
    const read = () => [run.attempt, session.getStore(), tenant.getStore()].join(", ");
    tokens.add(run.fencingToken);
    if (word === "child") return run.spawn("child", "child");
    if (word === "own") return session.run("own", () => run.step("read", read));
    await run.progress(word);
    return tenant.run(word, () => run.step("read", read));
  });
  await job.send("ann", "own", "bob");
  assert.equal((await h.app.get(job.id)).progress, "bob");
  await job.send("child");
  assert.deepEqual(await job.end(), ["3, session 3, ann", "4, own, ", "5, session 5, bob", "session 6"]);
  assert.equal(tokens.size, 4);
  assert.deepEqual(job.starts, []);
});

const replacements: Record<string, (job: Loop) => Promise<unknown>> = {
  "a continue": async (job) => {
    await h.cli("cancel", job.id, "--force");
    await job.after(() => h.cli("continue", job.id, "--from=turn 0"));
  },
  "a restart": async (job) => {
    await h.cli("cancel", job.id, "--force");
    await job.after(() => h.app.restart(job.id));
    await job.after(() => h.app.signal(job.id, "begin"));
  },
  "continue-as-new": async (job) => {
    await job.send("anew");
    await job.after(() => h.app.signal(job.id, "begin"));
  },
};
for (const [name, replace] of Object.entries(replacements)) {
  test(`a workflow is replayed after ${name} in another worker`, async () => {
    const job = await begin();
    await job.send("1");
    await elsewhere(async () => {
      await replace(job);
      await job.send("7", "8", "9"); // the new journal is longer than the cached one
    });
    assert.deepEqual(await job.end(), ["7", "8", "9"]);
    assert.equal(job.starts.at(-1), "a");
    assert.ok(!job.endings.includes("released"));
  });
}

test("a workflow is replayed once after its job has become lenient", async () => {
  const job = await begin();
  await job.after(() => h.cli("release", job.id, "--lenient"));
  await job.send("1");
  assert.deepEqual(await job.end(), ["1"]);
  assert.deepEqual(job.starts, ["a"]);
});

test("a failed attempt leaves nothing in its own worker, and does not disturb another", async () => {
  let bugs = 1;
  const job = await begin(() => (word) => (bugs-- > 0 ? assert.fail("a bug") : word));
  await job.send("here");
  assert.deepEqual(job.starts, ["a"]);
  bugs = 1;
  await elsewhere(() => job.send("there"));
  assert.deepEqual(await job.end(2), ["here", "there"]);
  assert.deepEqual(job.starts, ["a", "b", "b"]);
});

for (const lenient of [false, true]) {
  test(`a ${lenient ? "lenient" : "strict"} workflow that cannot catch up is replayed without a failure`, async (t) => {
    const warn = t.mock.method(silent, "warn");
    let setting = "old";
    const job = await begin((run) => {
      const name = setting;
      return () => run.step(name, () => name);
    });
    if (lenient) await job.after(() => h.cli("release", job.id, "--lenient"));
    setting = "new";
    await elsewhere(() => job.send("1"));
    assert.deepEqual(await job.end(), ["new"]);
    assert.ok(job.endings.includes("released"));
    assert.equal(await h.warnings(job.id), "");
    const log = JSON.stringify(warn.mock.calls.map((call) => call.arguments));
    assert.match(log, /differs from its journal/);
    assert.doesNotMatch(log, /--lenient|restart/);
  });
}

test("a workflow gets the result that another worker has left pending in its shutdown", async (t) => {
  let runs = 0;
  const flaky = async (step: Step) => (++runs === 1 ? assert.fail("down") : aborted(step).then(() => "done"));
  const job = await begin(
    (run) => () => run.step("flaky", flaky, { backoff: { firstMs: 3_600_000, longestMs: 3_600_000 } }),
  );
  await job.send("1");
  await switchTo(undefined);
  const f = new Fixture(t, [h.node]);
  Loop.define(f.app, "loop", "own");
  const stop = f.work();
  await h.cli("release", job.id);
  await eventually(() => runs === 2);
  await stop();
  await switchTo("a");
  assert.deepEqual(await job.end(), ["done"]);
  assert.deepEqual([runs, job.starts], [2, ["own"]]);
});

test("a workflow that is disturbed while it is kept is replayed", async () => {
  const job = await begin();
  void (job.runs.at(-1)?.deref() as WorkflowRun).step("from outside", () => null);
  await job.send("1");
  assert.deepEqual(await job.end(), ["1"]);
  assert.deepEqual(job.starts, ["a"]);
});

test("a resumed workflow cleans up after a cancellation, and can be continued", async () => {
  let undoneIn: object | undefined;
  const job = await begin((run) => () => {
    const undo = () => run.cleanup(() => run.step("undo", () => void (undoneIn = run)));
    return run.waitFor("never").finally(undo);
  });
  await job.send("1");
  const kept = job.runs[1]?.deref();
  await h.cancel(job.id);
  assert.ok(kept && undoneIn === kept);
  await job.after(() => h.cli("continue", job.id, "--from=turn 0", "--force"));
  assert.deepEqual(await job.end(), []);
});

test("a resumed workflow that fails can be continued", async () => {
  // The step fails only in the run that was kept.
  const job: Loop = await begin((run) => () => run.step("pay", () => (job.starts.length === 0 ? decline() : "paid")));
  await job.after(() => h.app.signal(job.id, "word", "1"), "failed");
  await job.after(() => h.app.continueJob(job.id));
  assert.deepEqual(await job.end(1), ["paid"]);
});

test("a claim waits for the response to the suspension before it", async (t) => {
  let overtaken: ReturnType<typeof deferred<undefined>> | undefined = undefined;
  const url = await proxy(t, h.node, async ({ method, forward }) => {
    const response = await forward();
    const text = await response.clone().text();
    if (method === "PollJobs" && /"attempt":4\b/.test(text)) setImmediate(() => overtaken?.resolve());
    if (method === "AdvanceJobs" && text.includes('"suspended"') && overtaken) {
      await h.app.signal(job.id, "word", "end");
      await overtaken.promise;
    }
    return response;
  });
  const job = await new Loop().begin(ownWorker(t, {}, url).kind);
  overtaken = deferred();
  const sentAt = performance.now();
  await job.send("1");
  assert.deepEqual(await h.app.result(job.id), ["1"]);
  // After a stall, the claim rightly stops waiting.
  if (performance.now() - sentAt < 1000) assert.deepEqual(job.starts, []);
});

test("a worker reads many journals at once without a warning about listeners", async (t) => {
  const stderr = t.mock.method(process.stderr, "write");
  const loops = Array.from({ length: 12 }, () => new Loop());
  const allReading = deferred();
  let reads = 0;
  const url = await proxy(t, h.node, async ({ method, forward }) => {
    if (method === "ReadJournal") {
      reads++;
      if (reads === loops.length) allReading.resolve();
      await allReading.promise;
    }
    return forward();
  });
  const { kind } = ownWorker(t, { concurrency: loops.length }, url);
  await Promise.all(loops.map((loop) => loop.begin(kind)));
  assert.ok(reads >= loops.length);
  const printed = stderr.mock.calls.map((call) => String(call.arguments[0]));
  assert.doesNotMatch(printed.join(""), /MaxListeners/);
});

test("workflows share the budget of the cache, and a shutdown frees them", async (t) => {
  const { kind, warnings, stop } = ownWorker(t, { journalCacheBytes: 55_000 });
  const first = await new Loop().begin(kind);
  const second = await new Loop().begin(kind);
  await collected(first.runs.at(-1));
  await first.send("1", "2");
  assert.deepEqual(first.starts, ["own"]);

  await first.send("x".repeat(10_000), "3", "4");
  assert.deepEqual(first.starts, ["own", "own", "own"]);
  assert.equal(warnings.filter((text) => text.includes("too large to keep in memory")).length, 1);

  await second.send("1");
  await stop();
  await collected(second.runs.at(-1));
});

for (const count of [2000, 100_000]) {
  test(`${count} objects count for more than their text`, async (t) => {
    const { kind } = ownWorker(t, { journalCacheBytes: 100_000 + 60 * count });
    const load = (word: string) => (word === "text" ? "x".repeat(11 * count) : Array(count).fill({ a: [[]] }));
    for (const word of ["text", "objects"]) {
      const job = await new Loop((run) => (each) => each && run.step("load", () => load(each))).begin(kind);
      await job.send(word, "");
      assert.deepEqual(job.starts, word === "text" ? [] : ["own"]);
    }
  });
}

test("a budget of 0 disables the cache", async (t) => {
  const job = await new Loop().begin(ownWorker(t, { journalCacheBytes: 0 }).kind);
  await job.send("1", "2");
  assert.deepEqual(job.starts, ["own", "own"]);
});

test("the budget must be a number of bytes", async () => {
  const app = new Holdfast({ env: {}, logger: silent });
  Loop.define(app, "unused", "none");
  for (const journalCacheBytes of [-1, 1.5, NaN, Infinity, "64" as never])
    await assert.rejects(app.work({ journalCacheBytes }), /journalCacheBytes must be/);
});

test("a string in place of a number is shown in quotes", async () => {
  const app = new Holdfast({ env: {}, logger: silent });
  Loop.define(app, "unused", "none");
  for (const option of ["journalCacheBytes", "concurrency", "maxHung"])
    await assert.rejects(app.work({ [option]: "64" }), new RegExp(`${option} must be .*, got '64'$`));
});

test("an idle workflow is freed", async (t) => {
  const job = await new Loop().begin(ownWorker(t, { cacheLimits: { idleMs: 1 } }).kind);
  await collected(job.runs.at(-1));
  assert.deepEqual(await job.end(), []);
});

test("test clusters and the deploy check still replay", async (t) => {
  const app = new Holdfast({ env: {}, hooks, logger: silent });
  Loop.define(app, "tested", "test");
  const stop = h.cluster.work(app);
  t.after(stop);
  const job = await new Loop().begin("tested");
  await job.send("1", "2");
  assert.equal(job.starts.length, 2);
  await stop();
  await replay(app, await h.cli("history", job.id, "--output=json"));
  assert.equal(job.starts.length, 3);
});

test("a job that replays over 10,000 calls gets one warning", async () => {
  const program: Program = (run) => (word) => {
    if (word === "many") for (let i = 0; i < 1500; i++) void run.onSignal(`unused ${i}`);
    return null;
  };
  const job = await begin(program, "replayed-loop");
  await job.send("many", "1", "2", "3", "4", "5", "6");
  const warnings = async () => (await h.cli("history", job.id)).match(/a worker has replayed over 10,000/g)?.length;
  assert.equal(await warnings(), undefined);
  await job.send("7", "8");
  assert.equal(await warnings(), 1);
});

test("the option must be a boolean", () => {
  assert.throws(() => h.app.workflow("bad", { keepInMemory: "false" as never }, () => null), /true or false/);
});

test("a plain job cannot have the option", () => {
  assert.throws(() => h.app.job("bad", { keepInMemory: true } as never, () => null), /needs app.workflow/);
});
