// Repairs of workflows that have caught the errors of their steps, on a real node.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, type StepOptions, type SubmitOptions, type WorkflowRun } from "holdfast-sdk";
import { eventually } from "./helpers.js";
import { dayMs, decline, Harness, type Program, silent } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;
const people = [0, 1, 2, 3, 4];
const unpaid = ["pay 1", "pay 3"];
/** A failed attempt leaves the job waiting for the operator. */
const retrying = { attempts: 5, backoff: { firstMs: dayMs } };

function succeeds(outcome: PromiseLike<unknown>): PromiseLike<boolean> {
  return outcome.then(
    () => true,
    () => false,
  );
}

function conclude(successes: boolean[]): void {
  if (successes.includes(false)) decline();
}

async function forEveryone(act: (person: number) => PromiseLike<unknown>): Promise<boolean[]> {
  const successes = [];
  for (const person of people) successes.push(await succeeds(act(person)));
  return successes;
}

function payroll(run: WorkflowRun, options?: () => StepOptions): Promise<boolean[]> {
  return forEveryone((person) => service.step(run, `pay ${person}`, options?.()));
}

function cardOrInvoice(run: WorkflowRun): Promise<string> {
  return service.step(run, "card").catch(() => service.step(run, "invoice"));
}

/** Repairs the service, which then lists only later effects, but remembers all keys. */
function endOutage(): void {
  service.repair();
  service.effects = [];
}

/** Returns a job that has failed during an outage of some steps. */
async function failed(down: string[], program: Program, options: SubmitOptions = retrying): Promise<string> {
  service.down = down;
  const id = await h.start(program, options);
  await h.failure(id);
  endOutage();
  return id;
}

function rerun(id: string, ...names: string[]): Promise<unknown> {
  return app.continueJob(id, { rerun: names });
}

/** Reruns failures that other calls have followed. */
function force(id: string, ...names: string[]): Promise<unknown> {
  return app.continueJob(id, { rerun: names, force: true });
}

/** Asserts that the job completes, that only these steps have run since the outage, and that no key has changed. */
async function completesWith(id: string, effects: string[]): Promise<void> {
  await app.result(id);
  assert.deepEqual([service.effects, service.withNewKeys], [effects, []]);
}

async function divergence(id: string, code = "replay_diverged"): Promise<string> {
  await eventually(async () => (await app.get(id)).error?.code === code);
  return h.attemptError(id);
}

function forceCancel(id: string): Promise<string> {
  return h.cli("cancel", "--force", "--wait", id);
}

/** Replaces the worker, and returns the function that stops the new one. */
async function raiseVersion(program: Program): Promise<() => Promise<void>> {
  await h.stopWorker();
  const next = new Holdfast({ nodes: [h.node], env: {}, logger: silent });
  next.workflow("workflow", { version: 2 }, program);
  return h.cluster.work(next);
}

// A loop.

const loop: Program = (run) => payroll(run).then(conclude);

test("a pattern reruns only the failures, and a wrong name changes nothing", async () => {
  const id = await failed(unpaid, loop);
  await assert.rejects(app.continueJob(id), /--rerun.*"pay 1"/);
  await assert.rejects(rerun(id, "pay *", "pya 1"), /has no failure that matches "pya 1"/);
  await assert.rejects(rerun(id, "pay *", "pay 0"), /has already acted on the outcome of "pay 0"/);
  await assert.rejects(rerun(id, "pay 4"), /has already acted on the outcome of "pay 4"/);
  await assert.rejects(rerun(id, "pay *"), { field: "force", message: /has called "pay 2"/ });
  await assert.rejects(rerun(id, "*"), /matches every failure/);
  await assert.rejects(app.continueJob(id, { rerun: unpaid, fromStep: "pay 0" }), { code: "InvalidArgument" });
  for (const names of [[], "pay *", new Set(unpaid)])
    await assert.rejects(app.continueJob(id, { rerun: names as never }), /rerun must be an array/);
  await force(id, "pay *");
  await completesWith(id, unpaid);
});

for (const [first = "", second = ""] of [unpaid, unpaid.toReversed()]) {
  test(`a rerun of ${first} keeps the failure of ${second}`, async () => {
    const id = await failed(unpaid, loop);
    await force(id, first);
    await h.failure(id);
    await force(id, second);
    await completesWith(id, [first, second]);
  });
}

test("a plain job is rejected", async () => {
  service.down = unpaid;
  h.work();
  const { id } = await app.submit("plain", null, h.running(loop));
  await h.failure(id);
  await assert.rejects(rerun(id, "pay *"), /is not a workflow/);
});

test("at-most-once steps need includeOnce", async () => {
  const id = await failed(unpaid, (run) => payroll(run, () => ({ once: true })).then(conclude));
  await assert.rejects(force(id, "pay *"), /--include-once/);
  await app.continueJob(id, { rerun: ["pay *"], force: true, includeOnce: true });
  await completesWith(id, unpaid);
});

test("each wait keeps its signal", async () => {
  const id = await failed(unpaid, async (run) => {
    for (const person of people) await h.send(run, "go", `pay ${person}`);
    const payNext = async () => service.step(run, await run.waitFor<string>("go"));
    conclude(await forEveryone((index) => run.scope(`round ${index}`, payNext)));
  });
  await force(id, "round */pay *");
  await completesWith(id, unpaid);
});

test("failed children resume after their finished steps", async () => {
  const child = h.running(async (run, person: number) => {
    await service.step(run, `prepare ${person}`);
    await service.step(run, `pay ${person}`);
  });
  const id = await failed(unpaid, async (run) => {
    conclude(await forEveryone((person) => run.spawn(`child ${person}`, "workflow", person, child)));
  });
  await force(id, "child *");
  await app.result(id);
  assert.deepEqual([service.effects.toSorted(), service.withNewKeys], [unpaid, []]);
});

// Later steps that have used the outcomes.

for (const named of [[], ["report"]]) {
  test(`a finished report ${named.length > 0 ? "runs again if it is named" : "is kept"}`, async () => {
    const id = await failed(unpaid, async (run) => {
      const paid = await payroll(run);
      await service.step(run, "report");
      conclude(paid);
    });
    await force(id, "pay *", ...named);
    await completesWith(id, [...unpaid, ...named]);
  });
}

test("a kept step with another input stops the job, and its advice repairs that", async () => {
  const report = "today's a/b report";
  const id = await failed(unpaid, async (run) => {
    const paid = await payroll(run);
    await service.step(run, report, { input: paid });
    await service.step(run, "archive");
    conclude(paid);
  });
  await force(id, "pay *");
  assert.match(await divergence(id), /`job cancel --force` and `job continue --rerun 'today'\\''s a\/b report'`/);
  assert.match(await divergence(id), /if the step is safe to repeat.*items of its loop have moved/);
  await forceCancel(id);
  await h.cli("continue", "--rerun", report, id);
  await completesWith(id, [...unpaid, report]);
});

test("a kept child with another input stops the job, and its advice repairs that", async () => {
  const child = h.running((run) => service.step(run, "report"));
  const id = await failed(unpaid, async (run) => {
    const paid = await payroll(run);
    await run.spawn("report", "workflow", paid, child);
    conclude(paid);
  });
  await force(id, "pay *");
  assert.match(await divergence(id), /`job cancel --force` and `job continue --from report`/);
  await forceCancel(id);
  await h.cli("continue", "--from", "report", id);
  await app.result(id);
  assert.deepEqual([service.effects, service.withNewKeys], [[...unpaid, "report"], ["report"]]);
});

test("a failure that has escaped needs its name if the workflow has reacted to it", async () => {
  const id = await failed(["pay"], async (run) => {
    const payment = service.step(run, "pay");
    await service.step(run, "report", { input: await succeeds(payment) });
    await payment;
  });
  await assert.rejects(rerun(id, "report"), { code: "InvalidArgument" });
  await force(id, "pay", "report");
  await completesWith(id, ["pay", "report"]);
});

test("a lenient job accepts kept steps whose input is the time", async () => {
  const id = await failed(unpaid, (run) => payroll(run, () => ({ input: run.now().getTime() })).then(conclude));
  await force(id, "pay *");
  assert.match(await divergence(id), /"pay 2" was recorded with another input.*--lenient/);
  await h.cli("release", "--lenient", id);
  await completesWith(id, unpaid);
});

for (const [type, version] of [
  ["step", 1],
  ["child", 1],
  ["step", 2],
  ["child", 2],
] as const) {
  test(`a map over the successes stops until its items have their old order: ${type}, version ${version}`, async (t) => {
    let order = people;
    const send = (run: WorkflowRun, input: number) =>
      run.step("mail", () => service.effects.push(`mail ${input}`), { input });
    const child = h.running(send);
    const program: Program = async (run) => {
      const paid = await payroll(run);
      const recipients = order.filter((person) => paid[person]);
      // The items are only indexes, so the inputs have to show the move.
      const mail = async (index: number) => {
        const person = recipients[index] as number;
        await (type === "step" ? send(run, person) : run.spawn("mail", "workflow", person, child));
      };
      await run.map("mails", recipients.keys(), mail, { limit: people.length });
      conclude(paid);
    };
    const id = await failed(unpaid, program);
    if (version === 2) t.after(await raiseVersion((run, input) => (run.id === id ? program : send)(run, input)));
    await force(id, "pay *");
    assert.match(await divergence(id), /"mails\/[12]\/mail".*restores their order/);
    order = [0, 2, 4, 1, 3];
    await h.cli("release", id);
    await app.result(id);
    assert.deepEqual(service.effects.toSorted(), ["mail 1", "mail 3", ...unpaid]);
  });
}

test("a map that skips the failures keeps its indexes, even without inputs", async () => {
  const id = await failed(unpaid, async (run) => {
    const paid = await payroll(run);
    const mail = async (person: number) => {
      if (paid[person]) await run.step("mail", () => service.effects.push(`mail ${person}`));
    };
    await run.map("mails", people, mail, { limit: 1 });
    conclude(paid);
  });
  await force(id, "pay *");
  await completesWith(id, [...unpaid, "mail 1", "mail 3"]);
});

test("a new version may pass an old input to another call of a map", async (t) => {
  const program: Program = async (run) => {
    const reserved = await succeeds(service.step(run, "reserve"));
    const notify = (input: number) => service.step(run, reserved && input === 1 ? "text" : "mail", { input });
    const inputs = reserved ? [2, 1, 3] : [1];
    await run.map("notices", inputs.keys(), (index) => notify(inputs[index] as number), { limit: 1 });
    conclude([reserved]);
  };
  const id = await failed(["reserve"], program);
  t.after(await raiseVersion(program));
  await force(id, "reserve");
  await app.result(id);
  assert.deepEqual(service.effects, ["reserve", "text", "mail"]);
});

test("a question with another payload stops the job, and its advice asks again", async () => {
  const id = await failed(unpaid, async (run) => {
    const paid = await payroll(run);
    await run.ask("sign off", {
      schema: Boolean,
      withinMs: dayMs,
      payload: paid,
      send: ({ number }) => app.answer(run.id, true, { number }),
    });
    conclude(paid);
  });
  await force(id, "pay *");
  assert.match(await divergence(id, "step_changed"), /`job cancel --force` and `job continue --from 'sign off'`/);
  await forceCancel(id);
  await h.cli("continue", "--from", "sign off", id);
  await completesWith(id, unpaid);
});

test("a rerun of the first step keeps the start time", async () => {
  const id = await failed(["pay"], (run) =>
    run.scope(run.now().toISOString(), async () => {
      const paid = await succeeds(service.step(run, "pay"));
      await service.step(run, "ship");
      conclude([paid]);
    }),
  );
  await force(id, "*/pay");
  await completesWith(id, ["pay"]);
});

// Fallbacks and undos.

test("an overdue deadline of a child has to start over", async () => {
  const child = h.running((run) => service.step(run, "pay"));
  const id = await failed(["pay"], async (run) => {
    const payment = run.spawn("payment", "workflow", null, child);
    const { key } = await run.select({ payment, deadline: run.timer("deadline", 600_000) });
    if (key === "deadline") await service.step(run, "invoice");
  });
  await h.result((run) => run.sleep("past the deadline", 700_000));
  await assert.rejects(rerun(id, "payment"), /add --rerun \W?deadline/);
  await rerun(id, "payment", "deadline");
  await completesWith(id, ["pay"]);
});

test("a race with a denied step keeps its winner", async () => {
  const order: Program = async (run) => {
    await h.send(run, "go", "thank");
    const reserved = await succeeds(service.step(run, "reserve"));
    const denied = service.step(run, "draft", { estimate: { tokens: 2 } }).catch(() => "apologize");
    await service.step(run, await Promise.race([denied, run.waitFor<string>("go")]));
    conclude([reserved]);
  };
  const id = await failed(["reserve"], order, { budget: { tokens: 1 } });
  await force(id, "reserve");
  await completesWith(id, ["reserve"]);
});

for (const step of ["reserve", "ship"]) {
  test(`a rerun of ${step} keeps the failure that a fallback has replaced`, async () => {
    const id = await failed([step, "card"], async (run) => {
      const reserved = await succeeds(service.step(run, "reserve"));
      await cardOrInvoice(run);
      conclude([reserved, await succeeds(service.step(run, "ship"))]);
    });
    await force(id, step);
    await completesWith(id, [step]);
  });
}

test("a kept failure with another input is not advised to run again", async () => {
  const id = await failed(["reserve", "card"], async (run) => {
    const reserved = await succeeds(service.step(run, "reserve"));
    await service.step(run, "card", { input: reserved }).catch(() => service.step(run, "invoice"));
    conclude([reserved]);
  });
  await force(id, "reserve");
  assert.doesNotMatch(await divergence(id), /--rerun/);
  await h.cli("release", "--lenient", id);
  await completesWith(id, ["reserve"]);
});

test("a step that has timed out is reopened only with force", async () => {
  let timeoutMs = 1;
  service.stalled = ["card"];
  const id = await failed(["reserve"], async (run) => {
    const reserved = await succeeds(service.step(run, "reserve"));
    await run.timeout("limit", timeoutMs, () => service.step(run, "card")).catch(() => service.step(run, "invoice"));
    conclude([reserved]);
  });
  timeoutMs = dayMs;
  await assert.rejects(rerun(id, "reserve"), /"invoice"/);
  await force(id, "reserve", "card");
  await completesWith(id, ["reserve", "card"]);
});

test("a race after the cut keeps its winner", async () => {
  const id = await failed(["reserve"], async (run) => {
    const reserved = await succeeds(service.step(run, "reserve"));
    const { key } = await run.select({ coupon: run.onSignal("coupon"), late: run.timer("late", dayMs) });
    await service.step(run, `after ${key}`);
    await h.send(run, "coupon", "too late");
    conclude([reserved]);
  });
  await force(id, "reserve");
  await completesWith(id, ["reserve"]);
});

test("a failure that an undo has followed needs force", async () => {
  const id = await failed(["ship"], async (run) => {
    await service.step(run, "charge");
    await service.step(run, "ship").catch(() => service.step(run, "refund").then(decline));
  });
  await assert.rejects(rerun(id, "ship"), /"refund".*job restart.*--force/);
  await force(id, "ship");
  await completesWith(id, ["ship"]);
});

// Errors of the workflow's own, which leave no verdict.

async function shipOrThrow(run: WorkflowRun): Promise<void> {
  await service.step(run, "charge");
  if (!(await succeeds(service.step(run, "ship")))) throw new Error("cannot ship");
}

test("after the last attempt, only a rerun repeats the failed step", async () => {
  const id = await failed(["ship"], shipOrThrow, { attempts: 1 });
  await app.continueJob(id);
  assert.match(await h.failure(id), /cannot ship/);
  await force(id, "ship");
  await completesWith(id, ["ship"]);
});

test("a workflow that is retrying has to be canceled first", async () => {
  service.down = ["ship"];
  const id = await h.start(shipOrThrow, retrying);
  await h.attemptError(id);
  endOutage();
  await assert.rejects(rerun(id, "ship"), { definite: true });
  await forceCancel(id);
  await force(id, "ship");
  await completesWith(id, ["ship"]);
});

test("a bug after a fallback needs only a continue", async () => {
  const checkout: Program = async (run) => {
    await cardOrInvoice(run);
    if (service.down.length > 0) throw new TypeError("no address");
    await service.step(run, "ship");
  };
  const id = await failed(["card"], checkout, { attempts: 1 });
  await app.continueJob(id);
  await completesWith(id, ["ship"]);
});

test("a job that has undone its work after a bug is advised to restart", async () => {
  let corrected = false;
  const id = await h.start(async (run) => {
    await service.step(run, "start vm");
    try {
      if (!corrected) throw new TypeError("no dataset");
      await service.step(run, "train");
    } finally {
      await run.cleanup(() => service.step(run, "stop vm"));
    }
  }, retrying);
  await h.attemptError(id);
  corrected = true;
  await h.cli("release", id);
  assert.match(await divergence(id), /branch on run\.handlerVersion.*--lenient.*--force` and `job restart`/);
  await forceCancel(id);
  await app.restart(id);
  await app.result(id);
  assert.deepEqual(service.effects, ["start vm", "stop vm", "start vm", "train", "stop vm"]);
});
