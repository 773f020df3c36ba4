// A replay notices that the items of a map are others, even if their steps have no input. Spec 17.10.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, type WorkflowRun } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { decline, Harness, silent } from "./workflow-helpers.js";

const h = new Harness();
const { app, service } = h;

const forms: Record<string, (name: string) => unknown> = { strings: String, objects: (name) => ({ name }) };

for (const [form, itemOf] of Object.entries(forms)) {
  test(`a repaired map over the successes publishes no item twice: ${form}`, async () => {
    service.down = ["B"];
    const published: unknown[] = [];
    const id = await h.start(async (run) => {
      const read = (name: string) => service.step(run, name).catch(() => null);
      const files = await run.map("files", ["A", "B", "C"], read, { limit: 3 });
      const texts = files.filter((text) => text !== null).map(itemOf);
      await run.map("texts", texts, (text) => run.step("publish", () => published.push(text)), { limit: 3 });
      if (texts.length < files.length) decline();
    });
    await h.failure(id);
    service.repair();
    await app.continueJob(id, { rerun: ["files/*"], force: true });
    assert.match(await h.attemptError(id), /^replay_diverged: step "texts\/1\/publish" was recorded for another item/);
    assert.deepEqual(published, ["A", "C"].map(itemOf));
    await h.cli("cancel", id, "--force");
  });
}

class Client {
  requests = Math.random();
}

function visit(run: WorkflowRun, groups: unknown[]): Promise<unknown> {
  const inner = () => run.map("inner", [1], () => run.step("visit", () => null), { limit: 1 });
  return run.map("outer", groups, inner, { limit: 1 }).then(() => run.waitFor("go"));
}

async function historyOf(groups: unknown[]): Promise<string> {
  const id = await h.start((run) => visit(run, groups));
  await h.suspended(id);
  return h.cli("history", id, "--output=json");
}

function replayWith(history: string, groups: unknown[], version = 1): Promise<unknown> {
  const deployed = new Holdfast({ logger: silent });
  deployed.workflow("workflow", { version }, (run) => visit(run, groups));
  return replay(deployed, history);
}

test("a new version may change the fields of an item, but not its place", async () => {
  const history = await historyOf([{ id: 1 }, { id: 2 }, "three"]);
  const changed = [{ id: 1, added: true }, { id: 2 }, "three"];
  await assert.rejects(replayWith(history, changed), /recorded with another item.*raise the version/);
  await replayWith(history, changed, 2);
  await assert.rejects(replayWith(history, [{ id: 2 }, { id: 1 }, "three"], 2), /recorded for another item/);
  await assert.rejects(replayWith(history, [{ id: 1 }, { id: 2 }, "four"], 2), /recorded for another item/);
});

test("a client may change, and an item may lack JSON or a recorded digest", async () => {
  const groups = () => [new Client(), new Map([[1, 2]]), () => 1, NaN];
  await replayWith(await historyOf(groups()), groups());
  const history = await historyOf(["a", "b"]);
  await replayWith(history.replaceAll(/"1::[^"]*"/g, '""'), ["b", "a"]);
});
