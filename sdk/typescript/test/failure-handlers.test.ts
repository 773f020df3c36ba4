import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, PermanentError, type Run } from "holdfast-sdk";
import { runWithKills } from "holdfast-sdk/testing";
import { z } from "zod";
import { call, eventually, failureJobOf, Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();

function decline(): never {
  throw new PermanentError("declined", "no funds");
}

test("a definition adds its failure handler to every way of starting a job", async (t) => {
  const f = new Fixture(t, [node()]);
  const handled: string[] = [];
  const onFailure = f.app.failureHandler<string>(`${f.kind}-failed`, async (_run, failed) => {
    handled.push(await failed.input());
  });
  const job = f.app.job(f.kind, { onFailure }, decline);
  const workflow = f.app.workflow(`${f.kind}-workflow`, { onFailure: onFailure.kind }, decline);
  const spawn = async (run: Run, input: string) => await run.spawn("child", job, input);
  await job.submit("submit");
  await job.submitMany([{ input: "batch" }]);
  await job.signalOrSubmit("key", "signal", "go");
  await workflow.submit("workflow");
  await f.app.job(`${f.kind}-parent`, spawn).submit("child of a job");
  await f.app.workflow(`${f.kind}-workflow-parent`, spawn).submit("child of a workflow");
  job.schedule(f.kind, "0 3 29 2 *", "schedule");
  f.work();
  await eventually(async () => !(await f.app.schedules.list().next()).done);
  await f.app.schedules.run(f.kind);
  const expected = ["batch", "child of a job", "child of a workflow", "schedule", "signal", "submit", "workflow"];
  await eventually(() => handled.length >= expected.length);
  assert.deepEqual(handled.sort(), expected);
});

test("a failure handler", async (t) => {
  const f = new Fixture(t, [node()]);
  const { app } = f;
  const options = { version: 1, input: z.string() };
  const onFailure = app.failureHandler(`${f.kind}-failed`, options, async (run, failed) => {
    const { id, kind, state, error } = failed;
    if (run.labels.waits) await run.waitFor("go");
    const length = await failed.input().then(
      (text) => text.length,
      () => "invalid",
    );
    return run.step("mark", () => ({ id, kind, state, error, length }));
  });
  const job = app.job(f.kind, { onFailure }, decline);
  const failure = { kind: f.kind, state: "failed", error: { code: "declined", message: "no funds" } };
  f.work();

  await t.test("reads a large input, and runs even if the input is invalid", async () => {
    for (const [input, length] of [
      ["x".repeat(2 << 20), 2 << 20],
      [17, "invalid"],
    ]) {
      const { id } = await job.submit(input);
      assert.deepEqual(await app.result(await failureJobOf(app, id)), { ...failure, id, length });
    }
  });

  await t.test("is linked to the failed job, which cannot be retried meanwhile", async () => {
    const { id } = await job.submit("row", { labels: { waits: "yes" } });
    const jobId = await failureJobOf(app, id);
    await suspended(node(), jobId);
    assert.equal((await app.get(id)).onFailure, onFailure.kind);
    assert.equal((await app.get(jobId)).failureOf, id);
    assert.equal((await app.jobs({ kind: onFailure.kind }).next()).value?.failureOf, id);
    await assert.rejects(app.retry(id), /job cancel/);
    await assert.rejects(app.continueJob(id, { signal: AbortSignal.timeout(10_000) }), /job cancel/);
    await app.signal(jobId, "go");
    assert.deepEqual(await app.result(jobId), { ...failure, id, length: 3 });
    assert.equal((await app.continueJob(id)).onFailure, onFailure.kind);
    assert.notEqual(await failureJobOf(app, id), jobId);
  });

  await t.test("gets a message for an abandoned job", async () => {
    const kind = `${f.kind}-idle`;
    const { id } = await app.submit(kind, "row", { onFailure });
    const request = { requested_by: "test", requested_at_ms: Date.now() };
    assert.match(await call(node(), "RequestProcessAbandon", { process_id: id, request }), /"state":"abandoned"/);
    const error = { code: "abandoned", message: "the job ended as abandoned" };
    assert.deepEqual(await app.result(await failureJobOf(app, id)), { id, kind, state: "abandoned", error, length: 3 });
  });

  await t.test("does not run for a submitted job", async () => {
    const { id } = await app.submit(onFailure.kind, { ...failure, id: "other" });
    await assert.rejects(app.result(id), { code: "no_failed_job" });
  });

  await t.test("is not an ordinary job", async () => {
    // @ts-expect-error -- its handler would get null instead of the failed job
    await assert.rejects(job.submit(null, { onFailure: job }), /result of app.failureHandler/);
    assert.throws(() => app.failureHandler("other", { attempts: 1 } as never, decline), /attempts/);
    assert.throws(() => app.failureHandler(f.kind, decline), /already has a handler/);
    assert.throws(() => app.workflow(onFailure.kind, decline), /already has a handler/);
    app.workflow("taken", decline);
    assert.throws(() => app.failureHandler("taken", decline), /already has a handler/);
  });
});

// Covers G25.
test("a failure handler runs wherever its worker is killed", async () => {
  const app = new Holdfast({ logger: { warn: () => undefined } });
  const onFailure = app.failureHandler("mark", (_run, failed) => failed.input());
  const job = app.job("convert", { attempts: 1, onFailure }, decline);
  await runWithKills(app, async () => {
    const { id } = await job.submit("row");
    await app.wait(id);
    assert.equal(await app.result(await failureJobOf(app, id)), "row");
  });
});
