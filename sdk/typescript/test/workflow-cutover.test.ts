// A branch on run.now() adds a step to jobs that are already running.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, type WorkflowRun } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { dayMs, Harness, silent } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;
const bothChecked = ["check 0", "ship 0", "check 1", "ship 1"];

let deployed: "old" | "new";
let cutoverMs: number;

async function order(run: WorkflowRun): Promise<void> {
  for (const parcel of [0, 1]) {
    await run.scope(`parcel ${parcel}`, () => run.waitFor("paid"));
    if (deployed === "new" && run.now().getTime() >= cutoverMs) await service.step(run, `check ${parcel}`);
    await service.step(run, `ship ${parcel}`);
  }
}

/** Starts an order on the old code, a day before the cutover. */
async function start(): Promise<string> {
  deployed = "old";
  cutoverMs = (await h.cluster.now()).getTime() + dayMs;
  const id = await h.start(order, { attempts: 5, backoff: { firstMs: dayMs } });
  await h.suspended(id);
  return id;
}

function passCutover(): Promise<void> {
  return h.cluster.advance(dayMs, { wait: false });
}

async function payFirst(id: string): Promise<void> {
  await app.signal(id, "paid");
  await h.suspended(id);
}

async function paySecond(id: string): Promise<void> {
  await app.signal(id, "paid");
  await app.result(id);
}

for (const code of ["old", "new"] as const) {
  test(`a parcel that the ${code} code has shipped before the cutover stays unchecked`, async () => {
    const id = await start();
    deployed = code;
    await payFirst(id);
    deployed = "new";
    await passCutover();
    await paySecond(id);
    assert.deepEqual(service.effects, ["ship 0", "check 1", "ship 1"]);
    assert.equal(await h.warnings(id), "");
  });
}

test("an early signal that is taken after the cutover leads to the new step", async () => {
  const id = await start();
  await h.stopWorker();
  await app.signal(id, "paid");
  deployed = "new";
  await passCutover();
  h.work();
  await paySecond(id);
  assert.deepEqual(service.effects, bothChecked);
});

for (const [repair, options] of Object.entries({ continue: {}, rerun: { rerun: ["ship *"] } })) {
  test(`a ${repair} after the cutover keeps the branch that the job has taken`, async () => {
    service.down = ["ship 0"];
    const id = await start();
    await app.signal(id, "paid");
    await h.failure(id);
    deployed = "new";
    await passCutover();
    service.reset();
    await app.continueJob(id, options);
    await paySecond(id);
    assert.deepEqual(service.effects, ["ship 0", "check 1", "ship 1"]);
  });
}

test("a replay test rejects a cutover that precedes a recorded shipment", async () => {
  const id = await start();
  await payFirst(id);
  const history = await h.cli("history", id, "--output=json");
  await h.cancel(id);
  const candidate = new Holdfast({ env: {}, logger: silent });
  candidate.workflow("workflow", order);
  deployed = "new";
  await replay(candidate, history);
  cutoverMs -= 2 * dayMs;
  await assert.rejects(replay(candidate, history), /diverges: .*found step 'check 0'/);
});

test("a rollback stops a job that has run the new step, until the new code is back", async () => {
  const id = await start();
  deployed = "new";
  await passCutover();
  await payFirst(id);
  deployed = "old";
  await app.signal(id, "paid");
  assert.match(await h.attemptError(id), /^replay_diverged: expected step 'check 0'/);
  deployed = "new";
  await h.cli("release", id);
  await app.result(id);
  assert.deepEqual(service.effects, bothChecked);
});

test("an old worker after the cutover skips the step, which a lenient job runs late", async () => {
  const id = await start();
  await passCutover();
  await payFirst(id);
  deployed = "new";
  await app.signal(id, "paid");
  assert.match(await h.attemptError(id), /^replay_diverged: expected step 'ship 0'.*found step 'check 0'/);
  await h.cli("release", id, "--lenient");
  await app.result(id);
  assert.deepEqual(service.effects, ["ship 0", "check 0", "check 1", "ship 1"]);
});
