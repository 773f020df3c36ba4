import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { holdfast, work } from "./support.js";

const app = new Holdfast();

const greet = app.job("greet", (_run, name: string) => `Hello, ${name}`);

work(app);

test("submit", async () => {
  const job = await greet.submit("Ann");
  const greeting = await greet.result(job.id);
  assert.equal(greeting, "Hello, Ann");
  assert.match(await holdfast("job", "get", job.id), /completed/);
});
