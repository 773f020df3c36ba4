// Workflows across deploys, upgrades and crashes. This file is also the worker of its deploy check.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { Holdfast, type WorkflowRun } from "holdfast-sdk";
import { replay, runWithKills } from "holdfast-sdk/testing";
import { Fixture, proxy } from "./helpers.js";
import { dayMs, Harness, nameOf, silent } from "./workflow-helpers.js";

interface Deploy {
  code: (run: WorkflowRun) => Promise<unknown>;
  version?: number;
  warning?: RegExp;
  divergence?: RegExp;
  /** The job is repaired with `release --lenient` instead of a rollback. */
  lenient?: boolean;
}

/** Runs a step for each letter, in parallel. */
function steps(run: WorkflowRun, letters: string, input = 20): Promise<unknown> {
  return Promise.all(Array.from(letters, (name) => run.step(name, () => input, { input })));
}

async function stages(run: WorkflowRun, ...all: string[]): Promise<void> {
  for (const letters of all) await steps(run, letters);
}

const original = (run: WorkflowRun) => stages(run, "ab", "c");
const withAnotherInput = (run: WorkflowRun) => steps(run, "ab").then(() => steps(run, "c", 21));
const guarded = (run: WorkflowRun) => stages(run, run.handlerVersion >= 2 ? "n" : "", "ab", "c");

/** Each is a kind, so that they can share their workers. */
const deploys = Object.entries<Deploy>({
  unchanged: { code: original },
  "reordered-in-a-turn": { code: (run) => stages(run, "", "ba", "c") },
  "inside-a-timeout": { code: (run) => run.timeout("limit", dayMs, () => original(run)) },
  guarded: { code: guarded, version: 2 },
  "input-and-version": { code: withAnotherInput, version: 2, warning: /"c" was recorded with another input/ },
  input: { code: withAnotherInput, divergence: /its fields, raise the version. Read settings/, lenient: true },
  renamed: { code: (run) => stages(run, "az", "c"), divergence: /expected step 'b' in turn 0, but found step 'z'/ },
  inserted: { code: (run) => stages(run, "n", "ab", "c"), divergence: /found step 'n' in turn 0/, lenient: true },
  appended: {
    code: (run) => stages(run, "ab", "c", "n"),
    divergence: /expected signal 'go' in turn 3, but found step 'n'/,
  },
  removed: {
    code: (run) => stages(run, "ab"),
    divergence: /expected step 'c' in turn 2, but found signal 'go'/,
    lenient: true,
  },
  sequential: { code: (run) => stages(run, "a", "b", "c"), divergence: /expected step 'b' in turn 0, but found no/ },
  broken: { code: () => Promise.reject(new TypeError("typo")), divergence: /has thrown: .*typo/ },
});

function define(app: Holdfast, release: "old" | "new"): Holdfast {
  for (const [kind, deploy] of deploys) {
    const { code, version = 1 } = release === "new" ? deploy : { code: original };
    app.workflow(kind, { version }, async (run) => {
      await code(run);
      await run.waitFor("go");
      await steps(run, "d", version);
      await run.waitFor("end");
      return run.handlerVersion;
    });
  }
  app.job("converted", { version: 7 }, (run) => run.waitFor("go").then(() => "plain"));
  if (release === "new") app.workflow("converted", (run) => run.waitFor("go").then(() => "workflow"));
  return app;
}

/** The tests are the phases of one story: the old release, the new one, a rollback, and the new one again. */
function testDeploys(h: Harness): void {
  const { app } = h;
  const build = (release: "old" | "new") => define(new Holdfast({ env: {}, logger: silent }), release);
  const divergent = deploys.filter(([, { divergence }]) => divergence);
  let stop: (() => Promise<void>) | undefined;

  async function roll(release: "old" | "new"): Promise<void> {
    await stop?.();
    stop = h.cluster.work(build(release));
  }

  async function start(kind: string, id = kind): Promise<void> {
    await app.submit(kind, null, { id });
    await h.suspended(id);
  }

  async function finish(id: string, signal = "end"): Promise<unknown> {
    await app.signal(id, signal);
    return app.result(id);
  }

  test("the deploy check finds exactly the divergent changes", async () => {
    await roll("old");
    await app.submitMany(deploys.map(([kind]) => ({ kind, id: kind })));
    for (const [id] of deploys) await h.suspended(id);
    const flags = deploys.map(([kind]) => `--kind=${kind}`);
    const check = h.cli("check", ...flags, "--output=json", "--", process.execPath, fileURLToPath(import.meta.url));
    const output = await check.catch((error: unknown) => (error as { stdout: string }).stdout);
    const report = JSON.parse(output) as { counts: unknown; findings: { id: string; message: string }[] };
    assert.deepEqual(report.counts, { ok: deploys.length - divergent.length, diverges: divergent.length }, output);
    for (const [kind, { divergence = /^$/ }] of deploys)
      assert.match(report.findings.find(({ id }) => id === kind)?.message ?? "", divergence);
  });

  test("a job of a converted kind stays with the plain handler", async () => {
    await start("converted");
    await start("guarded", "older");
    await roll("new");
    assert.equal(await finish("converted", "go"), "plain");
  });

  for (const [id, { divergence, warning = /^$/, lenient }] of deploys) {
    // Covers G14.
    test(`a waiting job meets new code: ${id}`, async () => {
      await app.signal(id, "go");
      if (divergence) assert.match(await h.attemptError(id), new RegExp(`^replay_diverged: .*${divergence.source}`));
      if (divergence && !lenient) return;
      if (lenient) await h.cli("release", id, "--lenient");
      assert.equal(await finish(id), 1);
      assert.match(await h.warnings(id), lenient ? /^replay_diverged/ : warning);
    });
  }

  test("in a rolling deploy, an old job passes between both versions", async () => {
    await start("guarded", "newer");
    await start("converted", "started-as-workflow");
    await app.signal("older", "go");
    await h.suspended("older");
    await roll("old");
    await app.signal("newer", "go");
    await app.signal("started-as-workflow", "go");
    assert.equal(await finish("older"), 1);
    assert.match(await h.warnings("older"), /"d" was recorded with another input, by version 2/);
  });

  test("a rollback repairs a divergent job", async () => {
    await h.cli("release", "renamed");
    assert.equal(await finish("renamed"), 1);
  });

  test("new jobs wait for new workers", async () => {
    for (const id of ["newer", "started-as-workflow"]) assert.equal((await app.get(id)).attempts, 1);
    await roll("new");
    assert.equal(await finish("newer"), 2);
    assert.equal(await app.result("started-as-workflow"), "workflow");
    await stop?.();
  });

  test("a replay test finds a renamed step", async () => {
    const history = await h.cli("history", "renamed", "--output=json");
    await assert.rejects(replay(build("new"), history), /diverges: .*found step 'z'/);
  });
}

function testRequests(h: Harness): void {
  test("a worker behind a proxy", async (t) => {
    const full = { code: "Overloaded", message: "full", definite: true, field: "state" };
    let tooBig: string | undefined;
    let writes: string[] = [];
    const url = await proxy(t, h.node, async ({ method, body, forward }) => {
      if (method === "AdvanceJobs" || method === "FinishJobs") writes.push(method);
      if (tooBig && body.includes(tooBig)) return Response.json({ statuses: [{ retry: full }] });
      return forward();
    });
    const f = new Fixture(t, [url]);
    const makeRoom = f.app.job("make-room", { version: 1 }, () => (tooBig = undefined));
    const sequence = f.app.workflow("sequence", (run) => run.timeout("limit", dayMs, () => stages(run, "a", "b", "c")));
    const parent = f.app.workflow("parent", async (run) => {
      await h.service.step(run, "pay");
      await run.spawn("child", makeRoom, null);
      return run.attempt;
    });
    f.work({ concurrency: 1, maxHung: 1 });

    await t.test("writes once for each step, and never for a timeout that does not fire", async () => {
      writes = [];
      await sequence.result((await sequence.submit(null)).id);
      assert.deepEqual(writes, ["AdvanceJobs", "AdvanceJobs", "AdvanceJobs", "FinishJobs"]);
    });

    for (const record of ['"result":"pay"', '"spawn"']) {
      await t.test(`makes way for other jobs while a full state rejects ${record}`, async () => {
        h.service.reset();
        tooBig = record;
        const { id } = await parent.submit(null, { attempts: 1 });
        await h.service.began("pay");
        await makeRoom.submit(null);
        await parent.result(id);
        assert.deepEqual(h.service.effects, ["pay"]);
      });
    }
  });
}

async function testKills(): Promise<void> {
  const app = new Holdfast({ env: {}, logger: silent });
  const keys = new Set<string>();
  const job = app.workflow("reminder", async (run) => {
    const outcome = await run.timeout("limit", dayMs, () => new Promise(() => undefined)).catch(nameOf);
    await run.step("remind", ({ idempotencyKey }) => keys.add(idempotencyKey).size);
    return outcome;
  });
  const scenario = async () => {
    assert.equal(await job.result((await job.submit(null)).id), "TimeoutError");
    assert.equal(keys.size, 1);
  };
  await runWithKills(app, scenario, { only: "after the firing of work.timeout/limit of reminder was stored" });
}

if (process.env.HOLDFAST_CHECK) {
  await define(new Holdfast(), "new").work();
} else {
  // A worker that skips time makes extra requests.
  const h = new Harness({ timeSkipping: false });
  void describe("deploys", () => testDeploys(h));
  testRequests(h);
  test("a crash test can kill a workflow at the firing of a timeout", testKills);
}
