// The worker of every example passes the deploy check.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { binary, sharedNode } from "./helpers.js";

const node = sharedNode();
const kindsByExample = {
  email: ["greet"],
  order: ["order"],
  "order-worker": ["order"],
  outbox: ["invoice"],
  shop: ["invoice", "receipt", "report"],
};

for (const [example, kinds] of Object.entries(kindsByExample)) {
  test(`the example ${example} passes the deploy check`, () => {
    // The port of a single node precedes its HTTP port.
    const addr = `127.0.0.1:${Number(new URL(node()).port) - 1}`;
    const worker = fileURLToPath(new URL(`../examples/${example}.js`, import.meta.url));
    const flags = kinds.map((kind) => `--kind=${kind}`);
    const args = ["job", "check", `--addrs=${addr}`, ...flags, "--", process.execPath, worker];
    // The node is no database, so an example fails if it sends a query.
    const env = { ...process.env, DATABASE_URL: `postgres://test@${new URL(node()).host}/test` };
    const { status, stdout, stderr } = spawnSync(binary, args, { env, encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
  });
}
