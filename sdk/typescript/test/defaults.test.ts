import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test, type TestContext } from "node:test";
import { RetryableError } from "holdfast-sdk";
import { z } from "zod";
import { call, Fixture, proxy, sharedNode, suspended, warningsOf } from "./helpers.js";

const node = sharedNode();

/** Runs a job whose schema can tell whether it is in the replay. */
async function replay(t: TestContext, schemaFor: (replays: () => boolean) => z.ZodType, sent: unknown, version = 0) {
  const f = new Fixture(t, [node()]);
  const seen: unknown[] = [];
  const input = schemaFor(() => seen.length > 0);
  const job = f.app.job(f.kind, { version: version || undefined, input, attempts: 1 }, async (run, value) => {
    seen.push(value);
    await run.waitFor("replay");
  });
  const { id } = await job.submit(sent);
  f.work();
  await suspended(f.node, id);
  await f.app.signal(id, "replay");
  const { error } = await f.app.wait(id);
  return { seen, report: error ? `${error.code}: ${error.message}` : (await warningsOf(node(), id)).join() };
}

const people = z.array(z.object({ name: z.string() }));
const annAndBob = [{ name: "ann" }, { name: "bob" }];

for (const version of [0, 1]) {
  const problem = `^${version ? "step_changed" : "value_changed"}: the input has a field`;

  test(`a replay reports a default in which two decodings agreed, version ${version}`, async (t) => {
    const schemaFor = (replays: () => boolean) => z.object({ arm: z.string().default(() => (replays() ? "B" : "A")) });
    const { report } = await replay(t, schemaFor, {}, version);
    assert.match(report, new RegExp(`${problem} "arm" that has changed`));
  });

  test(`a replay reports a shuffle that had left a list unchanged, version ${version}`, async (t) => {
    const schemaFor = (replays: () => boolean) => people.transform((list) => (replays() ? list.reverse() : list));
    const { report } = await replay(t, schemaFor, annAndBob, version);
    assert.match(report, new RegExp(`${problem} "name" that has changed`));
  });
}

class Box {
  readonly content: unknown;

  constructor(content: unknown) {
    this.content = content;
  }
}

const now = Date.now();
const client = new Box({ calls: 0 });
const rows = z.array(z.object({ created: z.number() }));
const manyRows = Array.from({ length: 20_000 }, (_, index) => ({ created: 1_700_000_000 + index }));
const stable: Record<string, [(replays: () => boolean) => z.ZodType, unknown]> = {
  "a time in a string": [
    (replays) => z.object({ ref: z.string().default(() => `order-${now + Number(replays())}`) }),
    {},
  ],
  "a partial shuffle": [
    (replays) => {
      let decodings = 0;
      const orderOf = () => (replays() ? [2, 1, 0] : ++decodings % 2 ? [0, 1, 2] : [0, 2, 1]);
      return people.transform((list) => orderOf().map((index) => list[index]));
    },
    [...annAndBob, { name: "cy" }],
  ],
  "an object in two places": [
    () => z.object({ id: z.string().default(() => randomUUID()) }).transform((line) => ({ line, same: line })),
    {},
  ],
  "a class with a converted time": [() => z.number().transform((seconds) => new Box(new Date(seconds * 1000))), 1.7e9],
  "a class with a large constant": [
    () => z.object({ bytes: z.number().default(2 ** 30) }).transform((fields) => new Box(fields)),
    {},
  ],
  "a shared client": [
    () =>
      z.object({}).transform(() => {
        (client.content as { calls: number }).calls++;
        return { client, retries: 3 };
      }),
    {},
  ],
  "many converted times": [
    () => rows.transform((list) => list.map(({ created }) => ({ createdAt: new Date(created * 1000) }))),
    manyRows,
  ],
};
for (const [name, [schemaFor, sent]] of Object.entries(stable)) {
  test(`a strict replay gets the same input: ${name}`, async (t) => {
    const { seen, report } = await replay(t, schemaFor, sent, 1);
    assert.equal(report, "");
    assert.ok(seen.length > 1);
    assert.deepEqual(seen.at(-1), seen[0]);
  });
}

test("a deploy can add and remove fields with defaults", async (t) => {
  const id = z.string().default(() => randomUUID());
  const before = z.object({ id, removed: z.number().default(1) });
  const after = z.object({ id, added: z.number().default(2) });
  const schemaFor = (replays: () => boolean) =>
    z.unknown().transform((json) => (replays() ? after : before).parse(json));
  const { seen, report } = await replay(t, schemaFor, {}, 1);
  assert.equal(report, "");
  assert.deepEqual(seen.at(-1), { id: (seen[0] as { id: string }).id, added: 2 });
});

const line = z.object({ id: z.string().default(() => randomUUID()) });
const lang = { lang: z.string().default("en") };

for (const name of ["union", "Map", "Set", "toJSON"] as const) {
  test(`a deploy can add a field inside: ${name}`, async (t) => {
    const schemaWith = (added: object) => {
      const mail = z.object({ by: z.literal("mail"), ...lang });
      const list = z.array(z.union([mail, z.object({ by: z.literal("sms"), ...added })]));
      return {
        union: list,
        Map: list.transform((items) => new Map(items.map((item) => [item.by, item]))),
        Set: list.transform((items) => new Set(items)),
        toJSON: list.transform((items) => ({ toJSON: () => items })),
      }[name];
    };
    const schemaFor = (replays: () => boolean) =>
      z.unknown().transform((json) => schemaWith(replays() ? lang : {}).parse(json));
    const { report } = await replay(t, schemaFor, [{ by: "mail" }, { by: "sms" }], 1);
    assert.equal(report, "");
  });
}

class Order {
  readonly #id: string;

  constructor(id: string) {
    this.#id = id;
  }

  get id(): string {
    return this.#id;
  }
}

const unrecordable: Record<string, [z.ZodType, RegExp]> = {
  "in a Map": [line.transform((item) => new Map([["a", item]])), /is different each time/],
  "in a private field": [line.transform(({ id }) => new Order(id)), /is different each time/],
  "beside an instance": [line.transform(({ id }) => ({ id, box: new Box(1) })), /"id" that is different.*"box" may/],
};
for (const [name, [input, message]] of Object.entries(unrecordable)) {
  test(`a strict job rejects a generated ID ${name}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1, input }, () => null);
    f.work();
    const { error } = await f.app.wait((await job.submit({})).id);
    assert.match(error?.message ?? "", message);
  });
}

test("a lenient job keeps its generated ID when another default changes", async (t) => {
  const schemaFor = (replays: () => boolean) => line.extend({ limit: z.number().default(() => (replays() ? 20 : 10)) });
  const { seen, report } = await replay(t, schemaFor, {});
  assert.match(report, /^value_changed/);
  assert.deepEqual(seen.at(-1), { ...(seen[0] as object), limit: 20 });
});

for (const fails of [false, true]) {
  test(`a job without calls stores its defaults only for a retry: ${fails ? "with" : "without"} one`, async (t) => {
    const f = new Fixture(t, [node()]);
    const input = z.object({ id: z.string().default(() => randomUUID()) });
    const ids: string[] = [];
    const job = f.app.job(f.kind, { input }, (_run, { id }) => {
      if (ids.push(id) === 1 && fails) throw new RetryableError("busy", "once", { afterMs: 1 });
    });
    f.work();
    const { id } = await f.app.wait((await job.submit({})).id);
    assert.equal(new Set(ids).size, 1);
    assert.equal((await call(node(), "EventsAfter", { process_id: id })).includes("holdfast.defaults"), fails);
  });
}

for (const generates of [false, true]) {
  test(`only generated fields cost a request before a step: ${generates ? "an ID" : "a constant"}`, async (t) => {
    const records: number[] = [];
    const url = await proxy(t, node(), ({ method, body, forward }) => {
      if (method !== "AdvanceJobs") return forward();
      const { attempts } = JSON.parse(body) as { attempts: { records: unknown[] }[] };
      // On a slow machine, the worker also stores the trace before a step, in a request without records.
      records.push(...attempts.map((attempt) => attempt.records.length).filter((count) => count > 0));
      return forward();
    });
    const f = new Fixture(t, [url]);
    const schema = z.object({ id: z.string().default(() => (generates ? randomUUID() : "none")) });
    const input = z.object({ tags: z.array(z.string()) }).and(schema);
    const job = f.app.job(f.kind, { version: 1, attempts: 1, input }, async (run) => {
      for (const name of ["a", "b", "c"]) await run.step(name, () => ({}), { schema });
    });
    f.work();
    await job.result((await job.submit({ tags: ["x", "y"] })).id);
    assert.deepEqual(records, generates ? [1, 1, 1, 1, 1, 1] : [2, 2, 2]);
  });
}

for (const sort of ["job", "workflow"] as const) {
  test(`an input with a renamed field fails a ${sort} before its handler runs`, async (t) => {
    const f = new Fixture(t, [node()]);
    const fields = { quantity: z.number().default(1) };
    const define = (kind: string, input: z.ZodType<{ quantity: number }>) => {
      const handler = (_run: unknown, { quantity }: { quantity: number }) => quantity;
      if (sort === "job") f.app.job(kind, { input }, handler);
      else f.app.workflow(kind, { input }, handler);
    };
    define(f.kind, z.object(fields));
    define(`${f.kind}-loose`, z.looseObject(fields));
    f.work();
    const resultOf = async (kind: string, input: object) =>
      f.app.result((await f.app.submit(kind, input, { attempts: 1 })).id);
    const message = /the input has the field "count".*lacks the field "quantity".*z\.looseObject/;
    await assert.rejects(resultOf(f.kind, { count: 12 }), { code: "handler_failed", message });
    assert.equal(await resultOf(f.kind, { count: 12, quantity: 2 }), 2);
    assert.equal(await resultOf(`${f.kind}-loose`, { count: 12 }), 1);
  });
}

test("a field that is renamed fails a job in flight, unless that job has already used the default", async (t) => {
  const quantity = z.number().default(1);
  const schemaFor = (first: z.ZodType) => (replays: () => boolean) =>
    z.unknown().transform((value) => (replays() ? z.object({ quantity }) : first).parse(value));
  const renamed = await replay(t, schemaFor(z.object({ count: z.number() })), { count: 12 });
  assert.match(renamed.report, /^handler_failed: the input has the field "count"/);
  const accepted = await replay(t, schemaFor(z.looseObject({ quantity })), { count: 12 });
  assert.deepEqual([accepted.report, accepted.seen.at(-1)], ["", { quantity: 1 }]);
});
