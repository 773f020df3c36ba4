// `Date` and `Math.random` in workflow code. Spec 17.10.
import assert from "node:assert/strict";
import { test } from "node:test";
import { TracerProvider } from "@opentelemetry/sdk-trace";
import { Holdfast, outsideWorkflow, quietInReplay } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { z } from "zod";
import { dayMs, Harness, type Program, silent } from "./workflow-helpers.js";

const h = new Harness();
const { app } = h;

test("every replay gets the same times and random numbers", async () => {
  const seen: unknown[] = [];
  await h.result(async (run) => {
    const read = () => [Date.now(), new Date(), Date(), Math.random(), Math.random()];
    const first = read();
    await run.sleep("first", dayMs);
    seen.push([first, read()]);
    assert.deepEqual([Date.now(), new Date()], [run.now().getTime(), run.now()]);
    await run.sleep("replay", dayMs);
  });
  assert.ok(seen.length > 1);
  for (const each of seen) assert.deepEqual(each, seen[0]);
});

test("each job, generation, scope and call has its own random numbers", async () => {
  const program: Program<number[]> = async (run, earlier) => {
    const items = await run.map("items", [0, 1], () => Math.random(), { limit: 2 });
    const drawn = [...earlier, ...items, Math.random(), Math.random()];
    await run.sleep("nap", dayMs);
    return earlier.length === 0 ? run.continueAsNew(drawn) : drawn;
  };
  const numbers = [await h.result(program, {}, []), await h.result(program, {}, [])].flat() as number[];
  assert.equal(new Set(numbers).size, 16);
  assert.ok(numbers.every((number) => number >= 0 && number < 1));
});

test("steps, tracers, loggers, schemas and outsideWorkflow get real values, and draw none of the workflow's", async () => {
  const tracer = new TracerProvider().getTracer("test");
  const schema = z.object({ id: z.number().default(() => Math.random()) });
  const times: number[] = [];
  const read = () => times.push(Date.now(), new Date().getTime() + Math.random());
  const drawn: number[] = [];
  const child = h.running(() => null);
  await h.result(async (run) => {
    await run.sleep("skip", dayMs);
    if (!run.replaying) {
      outsideWorkflow(read);
      tracer.startSpan("span").end();
    }
    quietInReplay({ info: read }).info();
    await run.step("read", read);
    void run.spawn("child", app.job("plain", { input: schema }), {}, { ...child, detached: true });
    drawn.push(Math.random());
    await run.sleep("replay", dayMs);
  });
  assert.deepEqual([times.length, Math.max(...times) <= Date.now() + 1], [6, true]);
  assert.deepEqual([drawn.length > 1, new Set(drawn).size], [true, 1]);
});

test("dates behave as usual, and nothing is replaced outside a workflow", async () => {
  const globals = () => [Date, Date.now, Date.prototype.constructor, Math.random];
  const before = globals();
  const saved = new Date(0);
  await h.result(() => {
    class Day extends Date {}
    assert.deepEqual([saved instanceof Date, saved.constructor === Date, new Day() instanceof Day], [true, true, true]);
    assert.deepEqual([new Date(5).getTime(), Date.UTC(1970), new Date(undefined as never).getTime()], [5, 0, NaN]);
  });
  assert.deepEqual(globals(), before);
});

test("a job that has begun with the real clock keeps it", async () => {
  const id = await h.start((run) => run.sleep("skip", dayMs).then(() => run.waitFor("go")));
  await h.cluster.advance({ days: 2 });
  const history = await h.cli("history", id, "--output=json");
  const times: number[] = [];
  const reader = new Holdfast({ logger: silent });
  reader.workflow("workflow", async (run) => {
    await run.sleep("skip", dayMs);
    times.push(Date.now());
    await run.waitFor("go");
  });
  await replay(reader, history);
  await replay(reader, history.replaceAll(" (seeded)", ""));
  assert.deepEqual(
    times.map((time) => time > Date.now()),
    [true, false],
  );
});
