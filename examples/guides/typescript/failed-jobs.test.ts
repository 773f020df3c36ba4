import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Holdfast, JobFailedError, PermanentError } from "holdfast-sdk";
import { work } from "./support.js";

const app = new Holdfast();
let charges = 0;
let providerDown = true;

const invoice = app.job<number, string>("invoice", { version: 1 }, async (run) => {
  await run.step("charge", () => charges++);
  return run.step("send", () => {
    if (providerDown) throw new PermanentError("provider_down");
    return "sent";
  });
});

const updates: string[][] = [];
const db = { query: (_sql: string, values: string[]) => Promise.resolve(updates.push(values)) };

function convert(file: string): never {
  throw new PermanentError("bad_codec", `cannot read ${file}`);
}

const markFailed = app.failureHandler("transcode-failed", { version: 1 }, async (run, failed) => {
  // The job's ID protects a row that a newer job has taken over.
  const sql = "UPDATE videos SET status = 'failed', error = $1 WHERE job_id = $2 AND status = 'processing'";
  await run.step("mark failed", async () => {
    await db.query(sql, [failed.error.message, failed.id]);
  });
});

const transcode = app.job("transcode", { onFailure: markFailed }, (_run, file: string) => convert(file));

work(app);

test("continue", async () => {
  const job = await invoice.submit(17);
  await assert.rejects(invoice.result(job.id), JobFailedError);
  providerDown = false;
  await app.continueJob(job.id, { reason: "the provider is back" });
  assert.equal(await invoice.result(job.id), "sent");
  assert.equal(charges, 1);
});

test("a failure handler marks the row of the failed job", async () => {
  let job = await transcode.submit("cat.avi");
  while (!job.failureJob) {
    await setTimeout(20);
    job = await app.get(job.id);
  }
  await app.result(job.failureJob);
  assert.deepEqual(updates, [["cannot read cat.avi", job.id]]);
});
