import assert from "node:assert/strict";
import { test } from "node:test";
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

work(app);

test("continue", async () => {
  const job = await invoice.submit(17);
  await assert.rejects(invoice.result(job.id), JobFailedError);
  providerDown = false;
  // region continue
  await app.continueJob(job.id, { reason: "the provider is back" });
  // endregion
  assert.equal(await invoice.result(job.id), "sent");
  assert.equal(charges, 1);
});
