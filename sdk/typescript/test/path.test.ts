import assert from "node:assert/strict";
import { test } from "node:test";

// The function is not exported, and no node lets a test choose a job's epoch.
const { idempotencyKey } = (await import(
  new URL("../../dist/path.js", import.meta.url).href
)) as typeof import("../src/path.js");

test("idempotency keys match the test vector of the specification", () => {
  assert.equal(idempotencyKey("order-17", 42, "order/charge"), "cddeab5a-731b-852b-8efd-31227d800c46");
});
