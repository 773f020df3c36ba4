// What only TypeScript has of the deploy check. sdk/scenarios tests the rest, in all languages.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Holdfast, type Run } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { z } from "zod";
import { define } from "./checked-worker.js";
import { binary, eventually, failureJobOf, Fixture, sharedNode } from "./helpers.js";

const node = sharedNode();

/** Runs the CLI. A node of `startCluster` has its gRPC port just below the HTTP one. */
function holdfast(...args: string[]) {
  const addr = `127.0.0.1:${Number(new URL(node()).port) - 1}`;
  return spawnSync(binary, ["job", `--addrs=${addr}`, "--output=json", ...args], { encoding: "utf8" });
}

test("a check runs nothing but the recorded path", async (t) => {
  const fixture = new Fixture(t, [node()]);
  const { app } = fixture;
  const kinds = define(app, () => undefined, false);
  const stop = fixture.work();
  for (const kind of kinds) {
    await app.submit(kind, null, { id: kind });
    await eventually(async () => ["waiting", "backing_off"].includes((await app.get(kind)).view?.phase ?? ""));
  }
  await stop();

  const worker = fileURLToPath(new URL("checked-worker.js", import.meta.url));
  const flags = kinds.map((kind) => `--kind=${kind}`);
  const { status, stdout, stderr } = holdfast("check", ...flags, "--show-output", "--", process.execPath, worker);

  const report = JSON.parse(stdout) as { counts: unknown; findings: { id: string; message: string }[] };
  assert.deepEqual(report.counts, { ok: kinds.length - 1, fails: 1 }, stdout);
  assert.equal(report.findings[0]?.id, "retyped");
  assert.match(report.findings[0].message, /^step_changed/);
  assert.equal(status, 8);
  assert.doesNotMatch(stderr, /happened/);
});

test("a replay test rejects with the verdict, and runs no step", async (t) => {
  let effects = 0;
  const steps = (names: string) => async (run: Run) => {
    for (const name of names) await run.step(name, () => effects++);
  };
  const fixture = new Fixture(t, [node()]);
  const { app } = fixture;
  app.job("strict", { version: 1 }, steps("ab"));
  app.job("lenient", steps("ab"));
  const stop = fixture.work();
  for (const kind of ["strict", "lenient"]) await app.result((await app.submit(kind, null, { id: kind })).id);
  await stop();
  const histories = { strict: holdfast("history", "strict").stdout, lenient: holdfast("history", "lenient").stdout };

  await replay(app, Buffer.from(histories.strict));
  assert.equal((await app.get("strict")).state, "completed");

  process.env.HOLDFAST_REPLAY_TIMEOUT_MS = "50";
  t.after(() => delete process.env.HOLDFAST_REPLAY_TIMEOUT_MS);
  const changed = (kind: keyof typeof histories, handler: (run: Run) => Promise<unknown>, version?: number) => {
    const other = new Holdfast({ logger: { warn: () => undefined } });
    other.job(kind, { version }, handler);
    return replay(other, histories[kind]);
  };
  await assert.rejects(changed("strict", steps("ba"), 1), /diverges: .*"a"/);
  await assert.rejects(changed("strict", steps("ab")), /too_old/);
  await assert.rejects(changed("lenient", steps("ac")), /repeats: "c" would run/);
  await assert.rejects(changed("lenient", steps("abc")), /repeats: "c" would run/);
  await assert.rejects(changed("lenient", steps("a")), /unused: .*"b"/);
  assert.equal(effects, 4);

  await assert.rejects(replay(new Holdfast(), histories.strict), /at least one job kind/);
  await assert.rejects(replay(app, "{}"), /not the output of/);
  await assert.rejects(replay(app, histories.strict, { binary: "/no/such/holdfast" }), /HOLDFAST_BIN/);
});

test("a replay test finds a renamed field that has a default", async (t) => {
  const paid = { id: "p", cents: 500 };
  function declare(app: Holdfast, input: z.ZodType, schema: z.ZodType): Holdfast {
    app.job("refund", { version: 1, input }, async (run) => {
      await run.step("charge", () => ({ lines: [paid] }), { schema: z.object({ lines: z.array(schema) }) });
    });
    return app;
  }
  const old = z.object({ id: z.string(), cents: z.number() });
  const fixture = new Fixture(t, [node()]);
  const app = declare(fixture.app, old, old);
  const stop = fixture.work();
  await app.result((await app.submit("refund", paid, { id: "refund" })).id);
  await stop();
  const history = holdfast("history", "refund").stdout;
  const changed = (input: z.ZodType, schema: z.ZodType) => replay(declare(new Holdfast(), input, schema), history);

  const renamed = z.object({ id: z.string(), amount: z.number().default(0) });
  await assert.rejects(changed(old, renamed), /partial: .*"charge" has the field "cents".*"amount"/);
  await assert.rejects(changed(renamed, old), /fails: .*the input has the field "cents"/);
  await changed(old.extend({ tip: z.number().default(0) }), old.omit({ cents: true }));
  const migrated = old.transform(({ id, cents }) => ({ id, amount: cents }));
  await changed(migrated, migrated);
});

test("the replay of a failure handler gets the failed job", async (t) => {
  const fixture = new Fixture(t, [node()]);
  const { app, kind } = fixture;
  const seen: string[][] = [];
  const onFailure = app.failureHandler<string>("mark", { version: 1, checkable: true }, async (run, failed) => {
    seen.push([failed.id, failed.error.code, await failed.input()]);
    await run.step("mark", () => null);
  });
  const stop = fixture.work();
  const { id } = await app.submit(kind, "row", { timeoutMs: 1, onFailure });
  const handlerId = await failureJobOf(app, id);
  await app.result(handlerId);
  await stop();
  await replay(app, holdfast("history", handlerId).stdout);
  const expected = [id, (await app.get(id)).error?.code, "row"];
  assert.deepEqual(seen, [expected, expected]);
});
