// A workflow that returns without its calls fails, unless it has left them on purpose. Spec 17.10.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "holdfast-sdk";
import { dayMs, decline, Harness, nameOf, type Program, stall } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;

const slow = (run: WorkflowRun) => run.step("slow", stall);
const fast = (run: WorkflowRun) => service.step(run, "fast");
const endless = h.running((run) => run.waitFor("never"));
const child = (run: WorkflowRun, name = "slow") => run.spawn(name, "workflow", null, endless);

const mistakes: Record<string, Program> = {
  "a missing await": (run) => void slow(run),
  "a step that is still running"(run) {
    void slow(run);
    return fast(run);
  },
  "a step after the return": (run) => void fast(run).catch(() => slow(run)),
  "an unawaited Promise.all": (run) => void Promise.all([slow(run)]),
  "an unawaited race": (run) => void Promise.race([slow(run), run.sleep("limit", dayMs)]),
  "an unawaited map": (run) => void run.map("slow", [1], () => fast(run), { limit: 1 }),
  "an unawaited block": (run) => void run.abortable(() => slow(run)),
  "a missing await inside a timeout": (run) => run.timeout("limit", dayMs, () => void slow(run)),
  "a step that run.abortable never starts": (run) => run.abortable(() => void slow(run)),
  async "a missing await after a race"(run) {
    await Promise.race([run.step("loser", stall), run.sleep("limit", dayMs).then(String), fast(run)]);
    void slow(run);
  },
  "a missing await before continue-as-new"(run) {
    void slow(run);
    return run.continueAsNew(null);
  },
  "an unawaited child": (run) => void child(run),
  "a child in an unawaited branch": (run) => void child(run).then(String),
};

for (const [name, program] of Object.entries(mistakes)) {
  test(`${name} fails the job`, async () => {
    const id = await h.start(program, { attempts: 5 });
    assert.match(await h.failure(id), /^invalid_step: (step|child) "(slow|fast).* was given up.*: await it/);
    assert.equal((await app.get(id)).attempts, 1);
  });
}

test("a job that has failed for forEach(async) continues with the corrected code", async () => {
  let isFixed = false;
  const id = await h.start(async (run) => {
    const send = (name: string) => service.step(run, name);
    await fast(run);
    if (isFixed) await Promise.all(["ann"].map(send));
    else ["ann"].forEach((name) => void send(name));
  });
  await h.failure(id);
  isFixed = true;
  await app.continueJob(id);
  await app.result(id);
  assert.deepEqual(service.effects, ["fast", "ann"]);
});

test("the error of a branch that was never awaited fails the job", async () => {
  const id = await h.start((run) => {
    void run.step("mail", decline);
    return run.sleep("nap", dayMs);
  });
  assert.match(await h.failure(id), /^invalid_step: a branch that was never awaited has failed: .*declined/);
});

const intended: Record<string, Program> = {
  "the loser of a race": (run) => Promise.race([slow(run), child(run, "child"), fast(run)]),
  "the loser of Promise.any": (run) => Promise.any([slow(run), fast(run)]),
  "the loser of a select": (run) => run.select({ child: child(run), timer: run.timer("limit", dayMs) }),
  "the rest of a failed Promise.all": (run) =>
    Promise.all([slow(run), child(run, "child"), run.step("fail", decline)]).catch(nameOf),
  "a child whose wait has timed out"(run) {
    const future = child(run);
    return run.timeout("limit", dayMs, () => future).catch(nameOf);
  },
  "the children of a block that has timed out": (run) =>
    run.timeout("limit", dayMs, () => [child(run, "a"), child(run, "b")][0]).catch(nameOf),
  "a detached child": (run) => void run.spawn("child", "workflow", null, { ...endless, detached: true }),
  "an unused timer or wait"(run) {
    void run.sleep("nap", dayMs);
    void run.waitFor("stop").then(String);
  },
  "what run.abortable leaves": (run) =>
    run.abortable(() => {
      void slow(run);
      void child(run, "child");
      return fast(run);
    }),
  "a step that is aborted"(run) {
    const stop = new AbortController();
    void run.step("slow", stall, { signal: stop.signal });
    stop.abort();
  },
};

for (const [name, program] of Object.entries(intended)) {
  test(`${name} is no mistake`, async () => {
    const id = await h.start(program);
    await app.result(id);
    assert.equal(await h.warnings(id), "");
  });
}

test("a workflow that fails with open calls keeps its own error", async () => {
  const id = await h.start((run) => {
    void slow(run);
    void child(run, "child");
    decline();
  });
  assert.match(await h.failure(id), /^declined/);
});

test("a call that may belong to the loser of a race only causes a warning", async () => {
  const id = await h.start((run) => Promise.race([slow(run).then(String), fast(run)]));
  assert.equal(await app.result(id), "fast");
  assert.match(await h.warnings(id), /^step_dropped: step "slow" was given up.*run\.abortable/);
});

test("a member of a race may continue as new", async () => {
  const program: Program<number> = (run, round) =>
    round === 1 ? Promise.race([slow(run), fast(run).then(() => run.continueAsNew(2))]) : round;
  assert.equal(await h.result(program, {}, 1), 2);
});
