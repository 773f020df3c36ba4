import assert from "node:assert/strict";
import { test } from "node:test";
import { call, eventually, Fixture, proxy, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
const padding = "x".repeat(5000);

test("a worker reads each result of a long journal once, and its handler cannot change the cache", async (t) => {
  const transferred: string[] = [];
  const url = await proxy(t, node(), async ({ method, forward }) => {
    const response = await forward();
    if (method === "ReadJournal" || method === "PollJobs")
      transferred.push(...((await response.clone().text()).match(/(?<="path":")reply \d(?=","type":"step")/g) ?? []));
    return response;
  });
  const f = new Fixture(t, [url]);
  const turns = [0, 1, 2, 3, 4];
  let reached = -1;
  const job = f.app.job(f.kind, async (run) => {
    const lengths: number[] = [];
    for (const turn of turns) {
      const reply = await run.step(`reply ${turn}`, () => [padding]);
      lengths.push(reply.push("the cache must not retain this"));
      reached = Math.max(reached, turn);
      await run.waitFor(`message ${turn}`);
    }
    return lengths;
  });
  f.work();
  const { id } = await job.submit(null);
  for (const turn of turns) {
    await eventually(() => reached === turn);
    await suspended(node(), id);
    await f.app.signal(id, `message ${turn}`);
  }
  assert.deepEqual(await job.result(id), [2, 2, 2, 2, 2]);
  assert.deepEqual(transferred, ["reply 0", "reply 1", "reply 2", "reply 3", "reply 4"]);
});

test("a restarted job does not get its old results", async (t) => {
  const f = new Fixture(t, [node()]);
  let runs = 0;
  let waiting = "";
  const job = f.app.job(f.kind, async (run) => {
    const { number } = await run.step("number", () => ({ number: ++runs, padding }));
    for (const name of ["first", "second"]) {
      waiting = `${name} ${number}`;
      await run.waitFor(name);
    }
    return number;
  });
  f.work();
  const { id } = await job.submit(null);
  const awaits = async (what: string) => {
    await eventually(() => waiting === what);
    await suspended(node(), id);
  };
  await awaits("first 1");
  await f.app.signal(id, "first");
  await awaits("second 1");
  await f.app.cancel(id);
  await assert.rejects(job.result(id));
  assert.doesNotMatch(await call(node(), "ContinueProcess", { process_id: id, how: { restart: true } }), /"definite"/);
  await awaits("first 2");
  await f.app.signal(id, "first");
  await f.app.signal(id, "second");
  assert.equal(await job.result(id), 2);
});
