// Large values while the value store is unavailable, damaged or missing, or rejects them.
import assert from "node:assert/strict";
import { readdir, rename, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { eventually, Fixture, proxy, serve, type Served, suspended } from "./helpers.js";

let cluster: Served;
before(async () => {
  cluster = await serve(1);
});
after(() => cluster.stop());

const node = () => cluster.nodes[0] ?? "";
const store = () => join(cluster.directory, "values");
const large = (letter: string, bytes = 1_100_000) => letter.repeat(bytes);

/** Finds the object of a string by its length. */
async function objectOf(value: string): Promise<string> {
  for (const name of await readdir(store(), { recursive: true })) {
    if ((await stat(join(store(), name))).size === value.length + 2) return join(store(), name);
  }
  return assert.fail("the store has no such object");
}

test("a store that is unavailable delays a job, and does not repeat its step", async (t) => {
  let repaired = false;
  // The worker waits for this response during the repair. Otherwise its retry could create a new directory.
  const repairing = await proxy(t, node(), async ({ method, forward }) => {
    const reply = await forward();
    if (method.includes("Upload") && !reply.ok && f.warnings.length > 0 && !repaired) {
      repaired = true;
      await rm(store());
      await rename(`${store()}.away`, store());
    }
    return reply;
  });
  const f: Fixture = new Fixture(t, [repairing]);
  await f.app.submit("unhandled", large("x"));
  await rename(store(), `${store()}.away`);
  await writeFile(store(), "not a directory");
  let runs = 0;
  const job = f.app.job(f.kind, async (run) => (await run.step("s", () => (runs++, large("x", 5e6)))).length);
  f.work();
  const { id } = await job.submit(null);
  const { result, attempts } = await f.app.wait(id);
  assert.deepEqual([result, attempts, runs, repaired], [5e6, 1, 1, true]);
});

test("a shutdown releases a job whose child's input cannot be stored yet", async (t) => {
  const down = await proxy(t, node(), async ({ method, forward }) =>
    method === "UploadValue" ? new Response("down", { status: 503 }) : forward(),
  );
  const f = new Fixture(t, [down]);
  const job = f.app.job(f.kind, (run) => void run.spawn("child", "unhandled", large("x"), { detached: true }));
  const stop = f.work();
  const { id } = await job.submit(null);
  await eventually(() => f.warnings.length > 0);
  await stop();
  const { state, failures } = await f.app.get(id);
  assert.deepEqual([state, failures], ["running", 0]);
});

test("an upload that has expired is repeated", async (t) => {
  // The node does not know the first upload ID and every other receipt, as after a sweep.
  let [begun, uploaded] = [0, 0];
  const forgetful = await proxy(t, node(), async ({ method, forward }) => {
    const reply = await forward();
    const field =
      method === "BeginUpload" && begun++ === 0
        ? "upload_id"
        : method === "UploadValue" && reply.ok && uploaded++ % 2 === 0 && "receipt";
    if (!field) return reply;
    const body = (await reply.json()) as Record<string, string>;
    return Response.json({ ...body, [field]: body[field]?.replace(/[^.]/g, "A") });
  });
  const f = new Fixture(t, [forgetful]);
  let runs = 0;
  const child = f.app.job(`${f.kind}2`, (_run, text: string) => text.length);
  const job = f.app.job(f.kind, async (run, text: string) => {
    await run.spawn("child", child, await run.step("s", () => (runs++, text)));
    return text;
  });
  f.work();
  assert.ok((await job.result((await job.submit(large("x"))).id)) === large("x"));
  assert.deepEqual([runs, uploaded], [1, 8]);
});

test("a lost or corrupt value fails the attempt, and no catch hides that", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { backoff: { firstMs: 60_000 } }, async (run, bytes: number) => {
    await run.step("s", () => large("x", bytes)).catch(() => undefined);
    await run.waitFor("go");
  });
  f.work();
  const corrupt = (path: string) => writeFile(path, JSON.stringify(large("y", 1_200_001)));
  for (const [i, damage] of [rm, corrupt].entries()) {
    const { id } = await job.submit(1_200_000 + i);
    await suspended(node(), id);
    await damage(await objectOf(large("x", 1_200_000 + i)));
    await f.app.signal(id, "go");
    await eventually(async () => (await f.app.get(id)).failures > 0);
    const { state, error } = await f.app.get(id);
    assert.deepEqual([state, error?.code], ["running", "value_lost"]);
  }
  const { id } = await f.app.submit(f.kind, large("x", 1_300_000), { attempts: 1, notBefore: { afterMs: 60_000 } });
  await rm(await objectOf(large("x", 1_300_000)));
  await assert.rejects(f.app.get(id), { code: /^(NotFound|Corrupt)$/ });
});

test("a value over its limit is rejected", async (t) => {
  const f = new Fixture(t, [node()]);
  const huge = large("x", 64 << 20);
  const job = f.app.job(f.kind, (run) => run.step("s", () => huge).catch(() => "swallowed"));
  f.work();
  await assert.rejects(f.app.submit(f.kind, huge), /over the limit of 64 MiB/);
  const { id } = await job.submit(null);
  await assert.rejects(f.app.signal(id, "go", large("x")), /over the limit of 1 MiB/);
  await assert.rejects(job.result(id), { code: "output_refused" });
});

test("without a store, the error names the setting", async (t) => {
  const { nodes, stop } = await serve(2);
  const f = new Fixture(t, nodes);
  const job = f.app.job(f.kind, async (run, where: string) => {
    if (where === "step") await run.step("s", () => large("x")).catch(() => undefined);
    if (where === "child") await run.spawn("child", "unhandled", large("x"));
    return where === "result" ? large("x") : null;
  });
  f.work();
  t.after(stop);
  await assert.rejects(job.submit(large("x")), { code: "TooLarge", message: /--value-store/ });
  for (const where of ["step", "child", "result"]) {
    const { id } = await job.submit(where);
    await assert.rejects(job.result(id), { code: "output_refused", message: /--value-store/ });
  }
});
