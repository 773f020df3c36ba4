// People and groups as approvers, on test clusters that answer as a named person.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { Holdfast } from "holdfast-sdk";
import { runWithKills, startCluster, type TestCluster } from "holdfast-sdk/testing";

const person = "oidc/corp/ann@example.com";
const group = "group/corp/eu/finance";
const answerAs = [person, group];
const malformed = ["group/finance", "group//finance", "oidc/corp/", "oidc/"];

const app = new Holdfast();
const refund = app.workflow("refund", (run, approver: string) =>
  run.ask("approve", { schema: Boolean, approvers: [approver], withinMs: 3_600_000 }),
);

async function approve(cluster: TestCluster, approver: string): Promise<string> {
  const { id } = await refund.submit(approver);
  await cluster.advance({ minutes: 5 });
  for await (const question of app.questions({ jobId: id })) await app.answer(question, true);
  assert.equal(await refund.result(id), true);
  return id;
}

async function historyOf(cluster: TestCluster, id: string): Promise<string> {
  // A single node has two consecutive ports, of which gRPC has the first.
  const port = Number(new URL(cluster.nodes[0] as string).port) - 1;
  const args = ["job", "history", id, `--addrs=127.0.0.1:${port}`, "--output=json"];
  const { stdout } = await promisify(execFile)(process.env.HOLDFAST_BIN || "holdfast", args);
  return JSON.stringify(JSON.parse(stdout));
}

test("only the person or a member of the group answers", async (t) => {
  const cluster = await startCluster({ timeSkipping: true, answerAs });
  t.after(() => cluster.stop());
  cluster.work(app);
  for (const approver of answerAs) {
    const history = await historyOf(cluster, await approve(cluster, approver));
    assert.ok(history.includes(JSON.stringify({ name: person, unverified: true })), history);
  }
  await assert.rejects(approve(cluster, "group/corp/sales"), { code: "PermissionDenied" });
  for (const name of malformed) {
    const { id } = await refund.submit(name);
    await assert.rejects(refund.result(id), /needs a full name/);
  }
});

test("a crash test answers as the person", async () => {
  const only = "before the result of refund was stored";
  await runWithKills(app, (cluster) => approve(cluster, group), { answerAs, only });
});

test("invalid names in answerAs are rejected", async () => {
  for (const names of [person as never, []])
    await assert.rejects(startCluster({ answerAs: names }), /answerAs must be an array/);
  for (const name of malformed) await assert.rejects(startCluster({ answerAs: [person, name] }), /needs a full name/);
});
