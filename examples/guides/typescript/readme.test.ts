import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import "./support.js";

test("the first program", () => {
  const output = execFileSync(process.execPath, ["../examples/email.js"], { encoding: "utf8", timeout: 50_000 });
  assert.equal(output, "r-ann@example.com\n");
});
