// Tests an installation of holdfast-sdk and holdfast-server. sdk/check runs it in a project that has
// both, with neither Go nor holdfast in PATH.
import assert from "node:assert/strict";
import { execFile, spawn, spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { promisify } from "node:util";
import { Holdfast } from "holdfast-sdk";
import { replay, startCluster } from "holdfast-sdk/testing";
import { binary } from "holdfast-server";

const command = resolve("node_modules/.bin/holdfast");

test("only the installed packages are used", () => {
  for (const program of ["go", "holdfast"]) assert.match(String(spawnSync(program).error), /ENOENT/);
  assert.equal(process.env.HOLDFAST_BIN, undefined);
  assert.ok(binary().startsWith(resolve("node_modules")));
});

test("the command is the binary", () => {
  for (const args of [["--version"], ["no-such-command"]]) {
    const [launched, direct] = [command, binary()].map((path) => {
      const { status, output } = spawnSync(path, args, { encoding: "utf8" });
      return { status, output };
    });
    assert.deepEqual(launched, direct);
  }
});

for (const signal of ["SIGINT", "SIGTERM"]) {
  test(`the command passes ${signal} on, and waits for the shutdown`, async () => {
    const port = randomInt(10_000, 15_000); // the other tests use higher ports
    const args = ["dev", "--nodes=1", `--base-port=${port}`, `--http-port=${port + 1}`];
    const child = spawn(command, args, { stdio: ["ignore", "pipe", "ignore"] });
    createInterface(child.stdout).on("line", (line) => line.startsWith("ready: ") && child.kill(signal));
    assert.deepEqual(await once(child, "close"), [0, null]);
  });
}

test("the command names a missing platform package", () => {
  const alone = mkdtempSync(join(tmpdir(), "holdfast-launcher-"));
  cpSync("node_modules/holdfast-server", alone, { recursive: true });
  const { status, stderr } = spawnSync(join(alone, "bin/holdfast.cjs"), { encoding: "utf8" });
  assert.equal(status, 1);
  assert.match(stderr, /^holdfast: .* install holdfast_server_\w+\.tgz of the release\n$/);
});

test("a replay test finds the binary", async () => {
  await assert.rejects(replay(new Holdfast(), "{}"), /it has no record/);
});

test("the first program", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  const env = { ...process.env, HOLDFAST_HTTP: cluster.nodes.join(",") };
  const { stdout } = await promisify(execFile)(process.execPath, ["order.js"], { env, timeout: 60_000 });
  assert.match(stdout, /^order completed: /m);
});
