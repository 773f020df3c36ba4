import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Holdfast, PermanentError } from "holdfast-sdk";
import { work } from "./support.js";

const app = new Holdfast();
const writing = new Set<string>();

async function write(jobId: string, token: number): Promise<number> {
  if (writing.size > 0) throw new PermanentError("overlap");
  writing.add(jobId);
  await setTimeout(100); // the other job would start meanwhile
  writing.delete(jobId);
  return token;
}

const rebuild = app.job<string, number>("rebuild", { version: 1 }, (run) => {
  return run.step("write", () => write(run.id, run.fencingToken));
});

work(app);

test("serial key and fence", async () => {
  const index = "products";
  const jobs = [];
  for (let i = 0; i < 2; i++) {
    const job = await rebuild.submit(index, { serialKey: `index/${index}` });
    jobs.push(job);
  }
  for (const { id } of jobs) assert.ok((await rebuild.result(id)) > 0);
});
