import assert from "node:assert/strict";
import { test } from "node:test";

// These functions are not exported. No node lets a test choose a job's epoch, and sending 20 MB would be slow.
const { idempotencyKey } = (await import(
  new URL("../../dist/path.js", import.meta.url).href
)) as typeof import("../src/path.js");
const { parse } = (await import(
  new URL("../../dist/json.js", import.meta.url).href
)) as typeof import("../src/json.js");

test("idempotency keys match the test vector of the specification", () => {
  assert.equal(idempotencyKey("order-17", 42, "order/charge"), "cddeab5a-731b-852b-8efd-31227d800c46");
});

test("a string with millions of escapes is parsed next to a large integer", () => {
  const [text, id] = parse(`["${"\\n".repeat(1e7)}\\\\", 9007199254740993]`) as [string, bigint];
  assert.deepEqual([text.length, id], [1e7 + 1, 2n ** 53n + 1n]);
});
