import assert from "node:assert/strict";
import { test } from "node:test";
import { Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();

for (const jitter of [true, false]) {
  test(`jitter is sent only if it is set: ${String(jitter)}`, async (t) => {
    let sent = "";
    const url = await proxy(t, node(), ({ body, forward }) => {
      sent += body;
      return forward();
    });
    const f = new Fixture(t, [url]);
    const options = { attempts: 2, backoff: { firstMs: 2 }, jitter };
    const job = f.app.job(f.kind, { version: 1 }, (run) => run.step("call", () => assert.fail("down"), options));
    f.work();
    const { error } = await f.app.wait((await job.submit(null)).id);
    assert.match(error?.message ?? "", /down/);
    assert.deepEqual(sent.match(/"jitter":\w+/g), jitter ? ['"jitter":true', '"jitter":true'] : null);
  });
}
