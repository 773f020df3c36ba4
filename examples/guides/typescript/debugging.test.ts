import assert from "node:assert/strict";
import { Console } from "node:console";
import { test } from "node:test";
import { Holdfast, jobLog } from "holdfast-sdk";
import { holdfast, work } from "./support.js";

const app = new Holdfast();

// region details
const log = new Console(jobLog(process.stdout)); // or pino(jobLog(process.stdout))

function lookUp(order: string): string {
  log.info("looking up order %s", order);
  return "shipped";
}

const status = app.job("status", { version: 1 }, (run, order: string) =>
  run.step("look up", () => lookUp(order), { title: "Find the order", arguments: { order } }),
);
// endregion

work(app);

test("details are stored", async () => {
  const job = await status.submit("A-17");
  assert.equal(await status.result(job.id), "shipped");
  assert.match(await holdfast("job", "logs", job.id, "--stream", "log"), /looking up order A-17/);
  const history = await holdfast("job", "history", job.id, "--output", "json");
  assert.match(history, /Find the order/);
  assert.match(history, /"arguments": ?"[^\n]*A-17/);
});
