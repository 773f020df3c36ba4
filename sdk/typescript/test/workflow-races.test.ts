// Races, blocks and signals in workflows. Spec 17.10, and the programs of 9.16 that no trace can decide.
import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import type { Step, WorkflowRun } from "holdfast-sdk";
import pLimit from "p-limit";
import { codeOf } from "./helpers.js";
import { aborted, dayMs, decline, Harness, nameOf, type Program, stall } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;
const tickMs = 4;
const letters = ["a", "b", "c", "d"];

function work(run: WorkflowRun, name: string, ticks = 1): Promise<string> {
  return run.step(name, () => delay(ticks * tickMs, name));
}

const races: Record<string, (run: WorkflowRun) => Promise<unknown>> = {
  async "a race whose loser is awaited"(run) {
    const steps = [work(run, "a", 2), work(run, "b")];
    const winner = await Promise.race(steps);
    await Promise.all(steps);
    return run.step("save", () => winner, { input: winner });
  },
  "a step that finishes as its timeout fires": (run) =>
    run.timeout("limit", tickMs, () => work(run, "a")).catch(nameOf),
  async "a timer that fires during a later call"(run) {
    const timer = run.timer("limit", 4 * tickMs);
    const winners = [];
    for (const name of letters) winners.push(await Promise.race([work(run, name), timer]));
    return winners;
  },
  "a timeout that began with a shorter one"(run) {
    const both = async () => [await run.timeout("short", 3 * tickMs, () => work(run, "a")), await work(run, "b", 3)];
    return run.timeout("long", 5 * tickMs, both).catch(String);
  },
  async "a stream that a timeout aborts"(run) {
    async function* pages() {
      for (const name of letters) yield await work(run, name);
    }
    const read: unknown[] = [];
    const consume = async () => {
      for await (const page of Readable.from(pages(), { signal: run.signal })) read.push(page);
    };
    await run.timeout("limit", 4 * tickMs, consume).catch(nameOf);
    return read;
  },
  "names from shared state"(run) {
    let count = 0;
    const branch = async (name: string, index: number) => {
      await work(run, name, 4 - index);
      return run.step(`save ${count++}`, () => name);
    };
    return Promise.all(letters.map(branch));
  },
  async "a branch that needs ticks"(run) {
    const items: string[] = [];
    await Promise.all([
      work(run, "apple", 0).then(async (body) => items.push(await text(Readable.from([body])))),
      work(run, "pear", 3).then((body) => items.push(body)),
    ]);
    for (const [index, item] of items.entries()) assert.equal(await run.step(`ship ${index}`, () => item), item);
    return items;
  },
  async "a deadline between steps"(run) {
    let round = 0;
    const poll = async () => {
      for (; ; round++) {
        await work(run, `poll ${round}`);
        await run.sleep(`gap ${round}`, tickMs);
      }
    };
    await run.timeout("limit", 8 * tickMs, poll).catch(nameOf);
    return [round, run.now()];
  },
  async "a long timeout that is swallowed"(run) {
    const input = await run.timeout("limit", dayMs, () => run.waitFor("never")).catch(String);
    return run.step("save", () => input, { input });
  },
  async "a limiter"(run) {
    const order: string[] = [];
    await pLimit(2).map(letters, async (name, index) => order.push(await work(run, name, 4 - index)));
    return order;
  },
  "a delay that varies beside a timeout": (run) =>
    Promise.all([
      run.sleep("delay", run.attempt * tickMs).then(() => work(run, "b")),
      run.timeout("limit", 2 * tickMs, () => work(run, "a")).catch(nameOf),
    ]),
  "a race against a retry"(run) {
    const options = { attempts: 2, backoff: { firstMs: tickMs } };
    const retried = run.step("a", () => Promise.reject(new Error("down")), options);
    return Promise.race([retried.catch(codeOf), work(run, "b", 3)]);
  },
};

for (const [name, race] of Object.entries(races)) {
  test(`a replay sees what the first run saw: ${name}`, async () => {
    const seen: unknown[] = [];
    await h.result(async (run) => {
      seen.push(await run.map("copies", [1, 2], () => race(run), { limit: 2 }));
      await run.sleep("replay", dayMs);
    });
    assert.ok(seen.length > 1);
    for (const each of seen) assert.deepEqual(each, seen[0]);
  });
}

test("a call inside a step fails the job for good", async () => {
  const id = await h.start((run) => run.step("outer", () => service.step(run, "inner").catch(nameOf)), { attempts: 5 });
  assert.match(await h.failure(id), /^invalid_step: "inner" is called inside a step, at .*workflow-helpers.*run.scope/);
  assert.deepEqual([(await app.get(id)).attempts, service.effects], [1, []]);
});

test("a limiter that jobs share is reported", async () => {
  const limit = pLimit(1);
  const program: Program = (run) => limit(() => run.waitFor("go"));
  await h.suspended(await h.start(program));
  const id = await h.start(program);
  assert.match(await h.attemptError(id), /^not_deterministic.*p-limit.*restart the worker/);
  await h.cli("cancel", id, "--force");
});

// Giving up.

test("a step that has lost a race does not keep its job running", async () => {
  service.stalled = ["fetch"];
  const id = await h.start(async (run) => {
    await Promise.race([service.step(run, "fetch"), run.sleep("deadline", tickMs)]);
    return service.step(run, "tell");
  });
  assert.equal(await app.result(id), "tell");
  assert.equal(await h.warnings(id), "");
});

for (const through of ["its option", "a block"]) {
  test(`a step that is stopped through ${through} ends before the next, and is not retried`, async () => {
    const program: Program = async (run) => {
      const stop = new AbortController();
      const { signal } = stop;
      void run.waitFor("stop").then(() => stop.abort("stopped"));
      const model = async (step: Step) => {
        await app.signal(run.id, "stop");
        await aborted(step);
        await app.get(run.id);
        service.effects.push("model");
        throw new Error("the connection was closed");
      };
      const request =
        through === "a block"
          ? run.abortable(() => run.step("model", model), { signal })
          : run.step("model", model, { signal });
      return [await request.catch(String), await service.step(run, "save"), await run.timer("replay", dayMs)];
    };
    assert.deepEqual(await h.result(program, { attempts: 5 }), ["stopped", "save", null]);
    assert.deepEqual(service.effects, ["model", "save"]);
  });
}

// Blocks. An assertion that fails in a workflow fails its job.

test("run.signal is that of the innermost block", async () => {
  await h.result(async (run) => {
    const signals = new Set([run.signal]);
    const succeed = () => signals.add(run.signal);
    const fail = () => {
      signals.add(run.signal);
      decline();
    };
    await run.scope("no block", succeed);
    await run.abortable(succeed);
    await run.timeout("limit", dayMs, succeed);
    await run.cleanup(succeed);
    await run.abortable(fail).catch(nameOf);
    assert.deepEqual(
      Array.from(signals, (signal) => signal.aborted),
      [false, true, true, true, true],
    );
  });
});

test("the open and later calls of an aborted block throw its reason, and later ones leave no record", async () => {
  const id = await h.start(async (run) => {
    const stop = new AbortController();
    const calls: PromiseLike<unknown>[] = [];
    const callAll = (when: string) => {
      const made = [
        run.step(`${when} step`, stall),
        run.ask(`${when} question`, { schema: Boolean, withinMs: dayMs }),
        run.sleep(`${when} sleep`, dayMs),
        run.waitFor(`${when} signal`, { timeoutMs: dayMs }),
        run.spawn(`${when} child`, "unserved"),
        run.select({ signal: run.onSignal(`${when} choice`) }),
        run.all([run.timer(`${when} timer`, dayMs)]),
        run.timeout(`${when} block`, dayMs, () => run.waitFor(`${when} inner`)),
        run.map(`${when} map`, letters, (name) => run.waitFor(name), { limit: 1 }),
      ].map((call) => Promise.resolve<unknown>(call).catch(String));
      calls.push(...made);
      return Promise.all(made);
    };
    void service.step(run, "trigger").then(() => stop.abort("stopped"));
    await run.abortable(() => callAll("open").then(() => callAll("later")), { signal: stop.signal }).catch(String);
    return Promise.all(calls);
  });
  assert.deepEqual(await app.result(id), Array(18).fill("stopped"));
  assert.doesNotMatch(await h.cli("history", id, "--output=json"), /later/);
  const interrupted = (await h.entries(id, "interrupted")).map(({ name }) => name);
  assert.deepEqual(interrupted.sort(), [
    "open inner",
    "open map/0/a",
    "open question",
    "open signal",
    "open sleep",
    "open step",
  ]);
});

test("a task of a limiter belongs to the block that has queued it", async () => {
  const result = await h.result((run) => {
    const limit = pLimit(1);
    const queued = () => limit(() => service.step(run, "second"));
    return Promise.all([
      run.timeout("first", dayMs, () => limit(() => run.waitFor("never"))).catch(nameOf),
      run.abortable(queued),
    ]);
  });
  assert.deepEqual(result, ["TimeoutError", "second"]);
});

test("an aborted block throws the error of its function, or else the reason", async () => {
  const result = await h.result(async (run) => [
    await run.timeout("throws", dayMs, () => run.waitFor("a").catch(decline)).catch(nameOf),
    await run.timeout("swallows", dayMs, () => run.waitFor("b").catch(() => "partial")).catch(nameOf),
    await run.timeout("ignores", dayMs, () => new Promise(() => undefined)).catch(nameOf),
    await run.timeout("has returned", dayMs, () => {
      run.cleanup(() => run.sleep("slow", 2 * dayMs)).catch(nameOf);
      return "complete";
    }),
    await run.abortable(decline, { signal: AbortSignal.abort() }).catch(nameOf),
  ]);
  assert.deepEqual(result, ["PermanentError", "TimeoutError", "TimeoutError", "complete", "AbortError"]);
});

test("a block releases its caller after the cleanups of all its branches", async () => {
  await h.result(async (run) => {
    const undo = () => run.sleep("slow", dayMs).then(() => service.step(run, "undo"));
    const branch = () => run.abortable(() => run.waitFor("never")).finally(() => run.cleanup(undo));
    await run.abortable(() => Promise.all([branch(), run.step("fail", decline)])).catch(codeOf);
    await service.step(run, "next");
  });
  assert.deepEqual(service.effects, ["undo", "next"]);
});

test("a cleanup holds back a cancellation until its end", async () => {
  const id = await h.start(async (run) => {
    const undo = () => run.sleep("slow", 600_000).then(() => service.step(run, "undo"));
    const error = await run.cleanup(undo).catch(String);
    await service.step(run, "fallback").catch(nameOf);
    await run.cleanup(() => service.step(run, "release"));
    await run.cleanup(() => service.step(run, error));
    return "ignored";
  });
  await h.suspended(id);
  await h.cancel(id);
  assert.deepEqual(service.effects, ["undo", "release", "AbortError: the job was canceled: not needed"]);
  assert.match(await h.warnings(id), /"fallback" did not start.*run.cleanup/);
});

test("each branch of a canceled workflow finishes its cleanup, with timeouts and children", async () => {
  const refund = h.running((run) => service.step(run, "refund"));
  const id = await h.start((run) => {
    const undo = async () => {
      await run.timeout("patience", 60_000, () => run.waitFor("receipt")).catch(nameOf);
      await run.spawn("refund", "workflow", null, refund);
      await service.step(run, "tell");
    };
    return Promise.all([run.waitFor("fast"), run.waitFor("slow").finally(() => run.cleanup(undo))]);
  });
  await h.suspended(id);
  await h.cancel(id);
  assert.deepEqual(service.effects, ["refund", "tell"]);
});

test("a timeout does not hide a failed cleanup", async () => {
  const id = await h.start((run) => {
    const undo = () => run.sleep("slow", 2 * dayMs).then(() => run.step("refund", decline));
    return run.timeout("limit", dayMs, () => run.cleanup(undo)).catch(nameOf);
  });
  assert.equal(await app.result(id), "TimeoutError");
  assert.match(await h.warnings(id), /the cleanup may be incomplete.*declined/);
});

test("a branch cleans up when the workflow returns, but not when it continues as new", async () => {
  const program: Program<number> = async (run, round) => {
    void run.waitFor("never").catch(() => run.cleanup(() => service.step(run, `undo ${round}`)));
    await service.step(run, `work ${round}`);
    if (round === 1) await run.continueAsNew(2).finally(() => service.effects.push("finally"));
  };
  await h.result(program, {}, 1);
  assert.deepEqual(service.effects, ["work 1", "work 2", "undo 2"]);
});

// Signals.

const losers: Record<string, (run: WorkflowRun, wait: () => Promise<unknown>) => unknown> = {
  "is not awaited": (_run, wait) => void wait(),
  "has lost Promise.race": (run, wait) => Promise.race([wait(), run.sleep("gap", dayMs)]),
  "has lost Promise.any": (run, wait) => Promise.any([wait(), run.sleep("gap", dayMs)]),
  "has lost a race from a scope": (run, wait) => Promise.race([run.scope("inner", wait), run.sleep("gap", dayMs)]),
  "has lost a select": (run) => run.select({ note: run.onSignal("note"), gap: run.timer("gap", dayMs) }),
  "has timed out": (run) => run.waitFor("note", { timeoutMs: dayMs }),
  "has outlived its block": (run, wait) =>
    run.abortable(() => Promise.race([wait().then(String), run.sleep("gap", dayMs)])),
};

for (const [name, lose] of Object.entries(losers)) {
  test(`a wait that ${name} takes no signal`, async () => {
    const result = await h.result(async (run) => {
      await run.scope("first", () => lose(run, () => run.waitFor("note")));
      await h.send(run, "note", "kept");
      await run.sleep("replay", dayMs);
      return run.waitFor("note", { timeoutMs: dayMs });
    });
    assert.equal(result, "kept");
  });
}

test("a wait is awaited from the call of its then, even after a race", async () => {
  const result = await h.result(async (run) => {
    const notes: unknown[] = [];
    await Promise.race([run.waitFor("note").then((note) => notes.push(note)), run.sleep("gap", dayMs)]);
    await h.send(run, "note", "taken");
    await run.sleep("replay", dayMs);
    return notes;
  });
  assert.deepEqual(result, ["taken"]);
});

const branches: Record<string, (run: WorkflowRun, name: string) => Promise<unknown>> = {
  then: (run, name) => run.waitFor(name).then(String),
  "an async function": async (run, name) => String(await run.waitFor(name)),
};

for (const [form, branch] of Object.entries(branches)) {
  test(`the loser of a race fails the job before it takes a later wait's signal: ${form}`, async () => {
    const id = await h.start(async (run) => {
      await h.send(run, "add", "tea");
      for (const turn of ["0", "1"])
        await run.scope(turn, () => Promise.race(["add", "remove"].map((name) => branch(run, name))));
    });
    assert.match(
      await h.failure(id),
      /^invalid_step: the wait "0\/remove" has lost a race, but would take.*run\.select/,
    );
  });

  test(`the loser of a race may be awaited again before the next wait: ${form}`, async () => {
    const result = await h.result(async (run) => {
      const remind = async (text: string) => {
        const reply = branch(run, "reply");
        await Promise.race([reply, run.sleep("patience", dayMs)]);
        await h.send(run, "reply", text);
        await run.sleep("nap", dayMs);
        return reply;
      };
      return run.map("rounds", ["a", "b"], remind, { limit: 1 });
    });
    assert.deepEqual(result, ["a", "b"]);
  });
}

test("the loser of a race that has taken a signal fails the job at the next wait", async () => {
  const id = await h.start(async (run) => {
    await Promise.race([run.waitFor("note").then(String), run.sleep("patience", dayMs)]);
    await h.send(run, "note", "lost");
    await run.sleep("nap", dayMs);
    await run.scope("again", () => run.waitFor("note"));
  });
  assert.match(await h.failure(id), /^invalid_step: the wait "note" has lost a race, but has taken/);
});

test("a wait outside a known race that takes a later wait's signal causes a warning", async () => {
  const id = await h.start(async (run) => {
    void run.scope("0", () => run.waitFor("note")).then(String);
    await service.step(run, "work");
    const second = run.scope("1", () => run.waitFor("note")).then(String);
    await h.send(run, "note", "first");
    await h.send(run, "note", "second");
    return second;
  });
  assert.equal(await app.result(id), "second");
  assert.match(await h.warnings(id), /^signal_dropped: "0\/note" took a signal while "1\/note" .*run\.onSignal$/);
});

test("waits of one turn share the signals of a name without a warning", async () => {
  const id = await h.start(async (run) => {
    const votes = Promise.all(["a", "b"].map((scope) => run.scope(scope, () => run.waitFor("vote"))));
    for (const vote of ["yes", "no"]) await h.send(run, "vote", vote);
    return votes;
  });
  assert.deepEqual(await app.result(id), ["yes", "no"]);
  assert.equal(await h.warnings(id), "");
});

test("a sleep that has lost a race does not wake the job", async () => {
  const attempts = await h.result(async (run) => {
    await Promise.race([service.step(run, "fast"), run.sleep("lost", dayMs)]);
    await run.sleep("nap", 2 * dayMs);
    return run.attempt;
  });
  assert.equal(attempts, 2);
});

test("a future can be awaited again after a timeout or a race", async () => {
  const slow = h.running((run) => run.sleep("nap", 3 * dayMs).then(() => "done"));
  const result = await h.result(async (run) => {
    const futures = [run.onSignal("reply"), run.spawn("child", "workflow", null, slow)];
    const first = await run.timeout("limit", dayMs, () => Promise.all(futures)).catch(nameOf);
    await Promise.race([...futures, run.sleep("gap", dayMs)]);
    await h.send(run, "reply", "late");
    return [first, ...(await Promise.all(futures))];
  });
  assert.deepEqual(result, ["TimeoutError", "late", "done"]);
});

test("the timeout of waitFor fires only while it is awaited", async () => {
  const result = await h.result(async (run) => {
    const waits = ["early", "late"].map((name) => run.waitFor(name, { timeoutMs: dayMs }));
    await h.send(run, "early", "in time");
    await run.sleep("nap", 2 * dayMs);
    await h.send(run, "late", "too late");
    return (await Promise.all(waits)).map(String);
  });
  assert.deepEqual(result, ["in time", "undefined"]);
});

test("what was ready first wins, although no worker ran", async () => {
  const program: Program = (run) => run.timeout("limit", dayMs, () => run.waitFor("go")).catch(nameOf);
  const early = await h.start(program);
  const late = await h.start(program);
  await h.suspended(early);
  await h.suspended(late);
  await h.stopWorker();
  await app.signal(early, "go", "yes");
  await h.cluster.advance({ weeks: 1 }, { wait: false });
  await app.signal(late, "go", "yes");
  h.work();
  assert.deepEqual([await app.result(early), await app.result(late)], ["yes", "TimeoutError"]);
});

test("the journal marks the steps of a cleanup, so that a repair can tell an undo", async () => {
  const id = await h.start(async (run) => {
    await service.step(run, "book");
    await run.cleanup(async () => {
      await service.step(run, "release");
      await run.step("refund", decline).catch(nameOf);
    });
  });
  await app.result(id);
  const entries = await Promise.all(["result", "failure"].map((kind) => h.entries(id, kind)));
  const marked = entries.flat().flatMap(({ name, cleanup }) => (cleanup ? name : []));
  assert.deepEqual(marked, ["release", "refund"]);
});
