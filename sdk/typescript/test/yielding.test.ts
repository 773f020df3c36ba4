import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { eventually, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
const large = "x".repeat(1_100_000);
const full = { code: "Overloaded", message: "full", definite: true, field: "state" };

void describe("a job that waits for a resource", { concurrency: true }, () => {
  for (const need of ["room", "upload", "input", "result"]) {
    test(`gives up its slot: ${need}`, async (t) => {
      let [blocked, repaired, effects, entered] = [false, false, 0, 0];
      const shortage = await proxy(t, node(), async ({ method, body, forward }) => {
        const transfer = need === "upload" ? "UploadValue" : "ReadValue";
        if (repaired || !(need === "room" ? body.includes('"spawn"') : method === transfer)) return forward();
        blocked = true;
        if (need === "room") return Response.json({ statuses: [{ retry: full }] });
        return Response.json({ ...full, field: "value_store" }, { status: 429 });
      });
      const f = new Fixture(t, [shortage]);
      const repair = f.app.job(`${f.kind}-repair`, () => (repaired = true));
      const child = f.app.job(`${f.kind}-child`, (_run, text: string) => (need === "result" ? large : text.length));
      const job = f.app.job(f.kind, async (run, text: string) => {
        await run.step("effect", () => ++effects);
        entered++;
        try {
          await run.spawn("child", child, need === "upload" ? large : "");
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
    });
  }

  for (const holding of ["a step", "a step's result", "work outside of steps"]) {
    test(`keeps its slot for ${holding}`, async (t) => {
      let [rejections, effects] = [0, 0];
      const shortage = await proxy(t, node(), async ({ method, forward }) => {
        if (method !== "AdvanceJobs" || effects === 0 || rejections === 2) return forward();
        rejections++;
        return Response.json({ statuses: [{ retry: full }] });
      });
      const f = new Fixture(t, [shortage]);
      const job = f.app.job(f.kind, async (run) => {
        if (run.attempt === 1) throw new Error("a later attempt would yield at the first rejection");
        const effect = async () => {
          effects++;
          if (holding === "a step's result") return;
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
