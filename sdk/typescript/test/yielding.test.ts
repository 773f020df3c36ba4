import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { eventually, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
const large = "x".repeat(1_100_000);
const full = { code: "Overloaded", message: "full", definite: true, field: "state" };

void describe("a job that waits for a resource", { concurrency: true }, () => {
  for (const need of ["room", "upload", "input", "result"]) {
    test(`gives up its slot: ${need}`, async (t) => {
      let [blocked, repaired, effects, entered, uploads] = [false, false, 0, 0, 0];
      const shortage = await proxy(t, node(), async ({ method, body, forward }) => {
        if (method === "BeginUpload") uploads++;
        const transfer = need === "upload" ? "UploadValue" : "ReadValue";
        if (repaired || !(need === "room" ? body.includes('"spawn"') : method === transfer)) return forward();
        blocked = true;
        if (need === "room") return Response.json({ statuses: [{ retry: full }] });
        return Response.json({ ...full, field: "value_store" }, { status: 429 });
      });
      const f = new Fixture(t, [shortage]);
      const repair = f.app.job(`${f.kind}-repair`, () => (repaired = true));
      const child = f.app.job(`${f.kind}-child`, (_run, text: string) => (need === "result" ? large : text.length));
      const job = f.app.job(f.kind, { version: 1 }, async (run, text: string) => {
        await run.step("effect", () => ++effects);
        entered++;
        try {
          const input = need === "upload" || need === "room" ? large : "";
          await run.all((need === "room" ? ["a", "b"] : ["a"]).map((name) => run.spawn(name, child, input)));
        } finally {
          entered--;
        }
        return text.length;
      });
      const { id } = await job.submit(need === "input" ? large : "", { attempts: 1 });
      f.work({ concurrency: 1 });
      await eventually(() => blocked);
      if (need === "room") await eventually(() => entered === 0); // the handler releases its locks
      await repair.submit(null);
      assert.deepEqual([(await f.app.wait(id)).state, effects], ["completed", 1]);
      if (need === "room") assert.equal(uploads, 2);
    });
  }

  test("does not unwind a handler that is not strict", async (t) => {
    let [postponed, unwound] = [false, 0];
    const shortage = await proxy(t, node(), async ({ method, body, forward }) => {
      postponed ||= body.includes('"snooze"');
      return method === "AdvanceJobs" && !postponed ? Response.json({ statuses: [{ retry: full }] }) : forward();
    });
    const f = new Fixture(t, [shortage]);
    const job = f.app.job(f.kind, (run) => run.sleep("nap", 1).catch(() => unwound++));
    f.work();
    await job.result((await job.submit(null)).id);
    assert.deepEqual([postponed, unwound], [true, 0]);
  });

  for (const holding of ["a step", "a step's result", "a lock", "progress", "its result"]) {
    test(`lends its slot if it holds ${holding}`, async (t) => {
      const events: string[] = [];
      let stored = false;
      const shortage = await proxy(t, node(), async ({ method, body, forward }) => {
        if (method !== "AdvanceJobs" || body.includes('"records":[]')) return forward();
        if (events.length === 0) return Response.json({ statuses: [{ retry: full }] });
        return forward().finally(() => (stored = true));
      });
      const f = new Fixture(t, [shortage]);
      const borrower = f.app.job(`${f.kind}-borrower`, async (run) => {
        events.push("borrowed");
        await eventually(() => stored);
        await f.app.get(run.id); // the lender gets its response meanwhile
        events.push("returned");
      });
      const job = f.app.job(f.kind, { version: holding === "a lock" ? undefined : 1 }, async (run) => {
        const spawn = async () => {
          void run.spawn("child", "unhandled", null);
          if (holding !== "its result") await run.step("next", () => events.push("resumed"));
        };
        if (holding === "a step's result") await run.step("first", () => null);
        if (holding === "progress") await run.progress(1);
        await (holding === "a step" ? run.step("outer", spawn) : spawn());
        return run.attempt;
      });
      const { id } = await job.submit(null, { priority: 1 });
      const borrowed = await borrower.submit(null);
      f.work({ concurrency: 1, maxHung: 1 });
      await borrower.result(borrowed.id);
      assert.deepEqual([await job.result(id), ...events.slice(0, 2)], [1, "borrowed", "returned"]);
    });
  }

  for (const [reason, maxHung] of [
    ["one slot", undefined],
    ["a maxHung of 0", 0],
    ["unawaited progress", 1],
  ] as const) {
    test(`keeps its slot with ${reason}`, async (t) => {
      const events: string[] = [];
      let tries = 0;
      // A wait for the value store would lend the slot at the first rejection.
      const retry = { ...full, field: "value_store", retry_after_ms: 200 };
      const shortage = await proxy(t, node(), async ({ method, forward }) =>
        method === "AdvanceJobs" && ++tries < 4 ? Response.json({ statuses: [{ retry }] }) : forward(),
      );
      const f = new Fixture(t, [shortage]);
      const job = f.app.job(f.kind, async (run) => {
        events.push("began");
        const report = run.progress(1);
        await (reason === "unawaited progress" ? eventually(() => tries >= 4) : report);
        events.push("ended");
      });
      const jobs = [await job.submit(null), await job.submit(null)];
      f.work({ concurrency: 1, maxHung });
      for (const { id } of jobs) await job.result(id);
      assert.deepEqual(events, ["began", "ended", "began", "ended"]);
    });
  }

  for (const result of ["a step's result", "its result"]) {
    test(`leaves a slot to other kinds while it cannot upload ${result}`, async (t) => {
      const events: string[] = [];
      const outage = await proxy(t, node(), async ({ method, forward }) => {
        if (method !== "BeginUpload" || events.includes("small")) return forward();
        return Response.json({ ...full, field: "value_store" }, { status: 429 });
      });
      const f = new Fixture(t, [outage]);
      const small = f.app.job(`${f.kind}-small`, () => events.push("small"));
      const job = f.app.job(f.kind, { version: 1 }, async (run) => {
        const text = events.push("large") === 1 ? large : "";
        return result === "its result" ? text : (await run.step("step", () => text)).length;
      });
      // A job that cannot run again gets none of the budget, so the first one reaches the bound.
      const policy = result === "its result" ? { attempts: 1 } : { once: true };
      const submit = () => job.submit(null, { ...policy, priority: 1 });
      const jobs = [await submit(), await submit(), await small.submit(null)];
      f.work({ concurrency: 1, maxHung: result === "its result" ? 0 : 1 });
      for (const { id } of jobs) assert.equal((await f.app.wait(id)).state, "completed");
      assert.deepEqual(events, ["large", "small", "large"]);
    });
  }

  for (const holding of ["a step", "work outside of steps"]) {
    test(`is not postponed with ${holding}`, async (t) => {
      let [rejections, effects] = [0, 0];
      const shortage = await proxy(t, node(), async ({ method, forward }) => {
        if (method !== "AdvanceJobs" || effects === 0 || rejections === 2) return forward();
        rejections++;
        return Response.json({ statuses: [{ retry: full }] });
      });
      const f = new Fixture(t, [shortage]);
      const job = f.app.job(f.kind, { version: 1 }, async (run) => {
        if (run.attempt === 1) throw new Error("a later attempt would yield at the first rejection");
        const effect = async () => {
          effects++;
          void run.spawn("child", "unhandled", null);
          await eventually(() => rejections === 2);
        };
        await (holding === "work outside of steps" ? effect() : run.step("effect", effect));
      });
      f.work();
      const { state } = await f.app.wait((await job.submit(null)).id);
      assert.deepEqual([state, effects, rejections], ["completed", 1, 2]);
    });
  }
});
