import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, PermanentError, RetryableError, Snooze } from "holdfast-sdk";
import { work } from "./support.js";

const app = new Holdfast();

/** What each endpoint responds, in order. */
const statuses: Record<string, number[]> = { busy: [429, 429, 429, 200], gone: [410], down: [503, 503] };

function post(url: string) {
  return Promise.resolve({ status: statuses[url]?.shift() ?? 404, retryAfterMs: 10 });
}

// region errors
const webhook = app.job("webhook", { version: 1 }, async (run, url: string) => {
  const response = await post(url); // if this throws, the job is retried
  if (response.status === 429) throw new Snooze(response.retryAfterMs);
  if (response.status >= 500) throw new RetryableError("endpoint_down");
  if (response.status >= 400) throw new PermanentError("rejected", `status ${response.status}`);
  return response.status;
});
// endregion

work(app);

test("a snooze uses no attempt", async () => {
  const url = "busy";
  // region policy
  const job = await webhook.submit(url, {
    attempts: 3,
    backoff: { firstMs: 1000, longestMs: 60_000 },
    attemptTimeoutMs: 10 * 60_000,
    timeoutMs: 24 * 3_600_000,
  });
  // endregion
  assert.equal(await webhook.result(job.id), 200);
  assert.equal((await app.get(job.id)).failures, 0);
});

for (const [url, code] of Object.entries({ gone: "rejected", down: "endpoint_down" })) {
  test(`an endpoint that is ${url} fails the job with ${code}`, async () => {
    const job = await webhook.submit(url, { attempts: 2, backoff: { firstMs: 10 } });
    await assert.rejects(webhook.result(job.id), { code });
    assert.deepEqual(statuses[url], []);
  });
}
