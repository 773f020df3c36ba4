// Continues, restarts and copies of workflows, on a real node.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Question, WorkflowRun } from "holdfast-sdk";
import { z } from "zod";
import { codeOf, eventually } from "./helpers.js";
import { dayMs, decline, Harness } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;
const asking = { schema: z.string(), withinMs: dayMs };

/** Repairs the service, continues the job, and returns its result. */
async function continued(id: string, options?: Parameters<typeof app.continueJob>[1]): Promise<unknown> {
  service.repair();
  await app.continueJob(id, options);
  return app.result(id);
}

async function openQuestion(jobId: string): Promise<Question> {
  const first = () => app.questions({ jobId }).next();
  await eventually(async () => !(await first()).done);
  return (await first()).value as Question;
}

test("repeated continues keep results, keys and handled failures", async () => {
  service.down = ["card", "ship", "mail"];
  const id = await h.start(async (run) => {
    await service.step(run, "card").catch(() => service.step(run, "wallet"));
    await run.waitFor("coupon", { timeoutMs: dayMs });
    await service.step(run, "ship");
    return service.step(run, "mail");
  });
  assert.match(await h.failure(id), /ship/);
  await app.continueJob(id);
  assert.match(await h.failure(id), /ship/);
  service.down = ["mail"];
  await app.continueJob(id);
  assert.match(await h.failure(id), /mail/);
  assert.equal(await continued(id), "mail");
  assert.deepEqual([service.repeated, service.withNewKeys], [["mail", "ship", "ship"], []]);

  assert.match(await h.cli("get", id), /^workflow +typescript$/m);
  const history = await h.cli("history", id);
  assert.equal(history.match(/work\.continue\//g)?.length, 3);
  assert.match(history, /work\.timeout\/coupon/);
});

test("work.end keeps a handled failure after the workflow's own error", async () => {
  service.down = ["card"];
  const id = await h.start(async (run) => {
    const paidBy = await service.step(run, "card").catch(() => service.step(run, "invoice"));
    if (service.down.length > 0) decline();
    return paidBy;
  });
  await h.failure(id);
  await assert.rejects(app.continueJob(id), /"invoice"/);
  assert.equal(await continued(id, { fromStep: "work.end" }), "invoice");
  assert.deepEqual(service.repeated, []);
});

/** Returns a workflow that has reacted to its failure with another step. */
async function refunded(): Promise<string> {
  service.down = ["ship"];
  const id = await h.start(async (run) => {
    await service.step(run, "reserve");
    await service.step(run, "charge");
    try {
      return await service.step(run, "ship");
    } catch (error) {
      await service.step(run, "refund");
      throw error;
    }
  });
  await h.failure(id);
  service.repair();
  return id;
}

test("an obstacle is named, and a forced continue from a step gets past it", async () => {
  const id = await refunded();
  await assert.rejects(app.continueJob(id), /"refund".*job restart.*--force/);
  await assert.rejects(app.continueJob(id, { fromStep: "charge" }), /"refund"/);
  assert.equal(await continued(id, { fromStep: "charge", force: true }), "ship");
  assert.deepEqual(service.repeated, ["charge", "ship"]);
  assert.deepEqual(service.withNewKeys, ["charge", "ship"]);
});

for (const repair of ["restart", "retry"] as const) {
  test(`${repair} starts over`, async () => {
    const failed = await refunded();
    const { id } = await (repair === "retry" ? app.retry(failed, { again: true }) : app.restart(failed));
    assert.equal(await app.result(id), "ship");
    assert.deepEqual(service.withNewKeys, ["reserve", "charge", "ship"]);
  });
}

for (const place of ["finally", "another branch", "finally, before another step"]) {
  test(`the undo of the workflow's own error prevents a continue: in ${place}`, async () => {
    const id = await h.start(async (run) => {
      const undo = () => run.cleanup(() => service.step(run, "refund"));
      if (place === "another branch") void run.waitFor("never").catch(undo);
      try {
        await service.step(run, "charge");
        decline();
      } finally {
        if (place !== "another branch") await undo();
        if (place.endsWith("step")) await run.cleanup(() => service.step(run, "tell"));
      }
    });
    await h.failure(id);
    await assert.rejects(app.continueJob(id), /"(refund|tell)".*restart/);
  });
}

test("a continue from the end reuses later results, signals and answers", async () => {
  service.down = ["ship"];
  const id = await h.start(async (run) => {
    const shipping = service.step(run, "ship");
    await shipping.catch(codeOf);
    await service.step(run, "audit");
    return [await run.waitFor("note"), await run.ask("ok", asking), await shipping];
  });
  await app.signal(id, "note", "a");
  await app.answer(await openQuestion(id), "b");
  await h.failure(id);
  assert.deepEqual(await continued(id, { fromStep: "work.end" }), ["a", "b", "ship"]);
  assert.deepEqual([service.repeated, service.withNewKeys], [["ship"], []]);
});

for (const fate of ["down", "stalled"] as const) {
  test(`an at-most-once step needs includeOnce: ${fate}`, async () => {
    service[fate] = ["pay"];
    const id = await h.start((run) => service.step(run, "pay", { once: true }));
    await service.began("pay");
    await (fate === "down" ? h.failure(id) : h.cancel(id));
    for (const fromStep of [undefined, "work.end", "pay"])
      await assert.rejects(app.continueJob(id, { fromStep }), /include.?once/i);
    assert.equal(await continued(id, { includeOnce: true }), "pay");
    assert.deepEqual(service.effects, ["pay", "pay"]);
  });
}

for (const kind of ["workflow", "plain"]) {
  test(`children resume unless their failure is kept: ${kind}`, async () => {
    const child = h.running(async (run, name: string) => {
      await service.step(run, `prepare ${name}`);
      return service.step(run, name);
    });
    service.down = ["handled", "cause"];
    const id = await h.start(async (run) => {
      const spawn = (name: string) => run.spawn(name, kind, name, child);
      await run.allSettled([spawn("handled")]);
      return run.all([spawn("cause")]);
    });
    await h.failure(id);
    assert.deepEqual(await continued(id), ["cause"]);
    assert.deepEqual([service.repeated, service.withNewKeys], [["cause"], []]);
  });
}

test("an expired question is sent again", async () => {
  let sent = 0;
  const id = await h.start((run) =>
    run.ask("ok", ({ number }) => ++sent === 2 && app.answer(run.id, "yes", { number }), asking),
  );
  assert.match(await h.failure(id), /^no_answer/);
  assert.equal(await continued(id), "yes");
});

test("a continue from a wait gets a new signal", async () => {
  const id = await h.start(async (run) => {
    await service.step(run, "reserve");
    return (await run.waitFor<number>("price")) || decline();
  });
  await app.signal(id, "price", 0);
  await h.failure(id);
  await app.continueJob(id, { fromStep: "price" });
  await app.signal(id, "price", 2);
  assert.equal(await app.result(id), 2);
  assert.deepEqual(service.effects, ["reserve"]);
});

test("a canceled workflow reopens its step and question", async () => {
  service.stalled = ["ship"];
  const id = await h.start((run) => Promise.all([service.step(run, "ship"), run.ask("ok", asking)]));
  await openQuestion(id);
  await service.began("ship");
  await h.cancel(id);
  service.repair();
  await app.continueJob(id);
  await app.answer(await openQuestion(id), "yes");
  assert.deepEqual(await app.result(id), ["ship", "yes"]);
});

test("a cleanup that is repeated ends as canceled", async () => {
  const id = await h.start((run) => run.waitFor("go").finally(() => run.cleanup(() => service.step(run, "release"))));
  await h.suspended(id);
  await h.cancel(id);
  await assert.rejects(continued(id, { fromStep: "release" }), /finished as cancelled.*not needed/);
  assert.deepEqual(service.effects, ["release", "release"]);
});

test("a continue restarts a timeout, and a sleep keeps its deadline", async () => {
  const id = await h.start(async (run) => {
    const began = run.now().getTime();
    await run.timeout("limit", 20 * dayMs, () => run.sleep("nap", 30 * dayMs));
    return Math.round((run.now().getTime() - began) / dayMs);
  });
  assert.match(await h.failure(id), /^workflow_timeout/);
  assert.equal(await continued(id), 30);
});

test("corrected code resumes the steps that its error gave up", async () => {
  let corrected = false;
  service.stalled = ["ship"];
  const id = await h.start(async (run) => {
    const shipping = service.step(run, "ship");
    await service.step(run, "pay");
    if (!corrected) decline();
    return [await service.step(run, "mail"), await shipping];
  });
  await h.failure(id);
  corrected = true;
  assert.deepEqual(await continued(id), ["mail", "ship"]);
});

const wrappers: Record<string, (run: WorkflowRun) => Promise<unknown>> = {
  "Promise.any": (run) => Promise.any([service.step(run, "ship")]),
  "the cause of another error": (run) =>
    service.step(run, "ship").catch((cause: unknown) => Promise.reject(new Error("not shipped", { cause }))),
};

for (const [name, ship] of Object.entries(wrappers)) {
  test(`a continue finds the failure that has escaped through ${name}`, async () => {
    service.down = ["card", "ship"];
    const id = await h.start(async (run) => {
      await service.step(run, "card").catch(() => service.step(run, "wallet"));
      return ship(run);
    });
    await h.failure(id);
    assert.equal(await continued(id), "ship");
    assert.deepEqual(service.repeated, ["ship"]);
  });
}

test("only the failed items of a map run again", async () => {
  const items = Array.from({ length: 100 }, (_, index) => `item ${index}`);
  const broken = ["item 3", "item 40", "item 99"];
  service.down = broken;
  const id = await h.start((run) => run.map("items", items, (item) => service.step(run, item), { limit: 8 }));
  await h.failure(id);
  assert.deepEqual(await continued(id), items);
  assert.deepEqual([service.repeated, service.withNewKeys], [broken, []]);
});
