import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { Readable } from "node:stream";
import { describe, test } from "node:test";
import { runInNewContext } from "node:vm";
import type { Run, Schema } from "holdfast-sdk";
import { z } from "zod";
import { eventually, Fixture, replayed, sharedNode, suspended, warningsOf } from "./helpers.js";

const node = sharedNode();

class Point {
  x = 1;

  norm(): number {
    return this.x;
  }
}

class Circle extends Point {
  get area(): number {
    return this.x;
  }
}

class Account {
  readonly #balance = 5;

  balance(): number {
    return this.#balance;
  }
}

class Money {
  readonly #cents: number;

  constructor(cents: number) {
    this.#cents = cents;
  }

  toJSON(): number {
    return this.#cents;
  }
}

const lossy: [unknown, RegExp][] = [
  [{ shapes: [new Point(), new (class extends Circle {})()] }, /field "shapes.1" .* loses its getter "area"/],
  [new Account(), /instance of Account, and loses its private field "#balance"/],
  [[{ status: "rejected", reason: new RangeError("no") }], /field "0.reason" .* RangeError, and loses its message/],
  [/a+/, /loses its pattern/],
  [new Uint8Array([1]), /Uint8Array, and loses its type/],
  [Object.assign(new Map([[1, 2]]), { name: "m" }), /Map, and loses its items/],
  [{ [Symbol.asyncIterator]: () => Readable.from([]).iterator() }, /loses its items/],
  [Object.assign([1], { count: 1 }), /loses its property "count"/],
  [{ toJSON: () => ({ at: new Date(NaN) }) }, /field "at" that is an invalid Date/],
  [() => 1, /is a function/],
  [{ user: { then: () => undefined } }, /field "user" .* awaited/],
];

/** Values that are read as others, each with its schema and what that makes of it. */
const misread: [string, unknown, Schema, unknown][] = [
  ["an invalid Date", { at: new Date(NaN) }, z.object({ at: z.coerce.date() }), { at: new Date(0) }],
  ["an undefined date", undefined, z.coerce.date().optional(), new Date(0)],
  ["an undefined number", [1, undefined], z.array(z.coerce.number().optional()), [1, 0]],
  ["a boxed NaN", [Object(NaN)], z.unknown(), [null]],
];

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("the round trip of a value", { concurrency: 4 }, () => {
  for (const version of [undefined, 1]) {
    test(`a loss fails a job ${version ? "with" : "without"} a version`, async (t) => {
      const f = new Fixture(t, [node()]);
      const writers = [
        (run: Run, value: unknown) => run.step("s", () => value).catch(() => "swallowed"),
        (run: Run, value: unknown) => void run.spawn("child", "unhandled", value),
        (run: Run, value: unknown) => run.progress(value),
        (_run: Run, value: unknown) => value,
      ];
      const job = f.app.job(f.kind, { version }, (run, i: number) => writers[i % writers.length]?.(run, lossy[i]?.[0]));
      f.work();
      const jobs = await job.submitMany(lossy.map((_, input) => ({ input })));
      for (const [i, [, expected]] of lossy.entries()) {
        await assert.rejects(job.result(jobs[i]?.id ?? ""), { code: "output_refused", message: expected });
      }
    });
  }

  test("a client rejects a loss", async (t) => {
    const { app, kind } = new Fixture(t, [node()]);
    await assert.rejects(app.job(kind).submit(new Account()), /TypeError: the input .* loses its private field/);
    await assert.rejects(app.submit(kind, new Circle()), /loses its getter/);
    await assert.rejects(app.signal((await app.submit(kind)).id, "go", /a/), /loses its pattern/);
  });

  test("a workflow checks its progress", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.workflow(f.kind, (run) => run.progress(new Circle()));
    f.work();
    await assert.rejects(job.result((await job.submit(null)).id), { code: "output_refused", message: /the progress/ });
  });

  test("the documented conversions are silent, and the same in a replay", async (t) => {
    const f = new Fixture(t, [node()]);
    const value = {
      classes: [new Point(), new Money(5), new Date(0), Buffer.from("a"), new URL("a:b")],
      page: { data: [1], [Symbol.iterator]: () => [1].values() },
      absent: [undefined, new Array(1), { gone: undefined, method: () => 1 }],
      numbers: [-0, 5n, Object(1e20), Object("s"), Object(true)],
      bare: [Object.create(null), runInNewContext("({ a: [1] })"), JSON.parse('{"__proto__": {"b": 1}}')],
    };
    const stored = {
      classes: [{ x: 1 }, 5, "1970-01-01T00:00:00.000Z", { type: "Buffer", data: [97] }, "a:b"],
      page: { data: [1] },
      absent: [null, [null], {}],
      numbers: [0, 5, 1e20, "s", true],
      bare: [{}, { a: [1] }, JSON.parse('{"__proto__": {"b": 1}}')],
    };
    const seen = await replayed(f, 1, (run) => run.step("s", () => value));
    assert.deepEqual([seen, f.warnings], [[stored, stored], []]);
    assert.equal(JSON.stringify(seen[1]), JSON.stringify(stored), "the keys keep their order");
  });

  for (const version of [undefined, 1]) {
    test(`a value without a JSON form fails a ${version ? "strict" : "lenient"} job`, async (t) => {
      const f = new Fixture(t, [node()]);
      const values = [NaN, [1].values(), new Map([[1, 2]])];
      const job = f.app.job(f.kind, { version }, (run, i: number) => run.step("s", () => values[i]));
      f.work();
      for (const [i, value] of values.entries()) {
        await assert.rejects(job.result((await job.submit(i)).id), { code: "output_refused" });
        await assert.rejects(f.app.submit(f.kind, value), /cannot be stored as JSON/);
      }
    });
  }

  for (const [name, value, schema, read] of misread) {
    test(`${name} fails a job without a version, and its submission`, async (t) => {
      const f = new Fixture(t, [node()]);
      const step = f.app.job(f.kind, (run) => run.step("s", () => value, { schema }));
      const echo = f.app.job(`${f.kind}-echo`, { input: schema, result: schema }, () => value);
      f.work();
      await assert.rejects(step.result((await step.submit(null)).id), { code: "output_refused" });
      await assert.rejects(echo.result((await echo.submit(read)).id), { code: "output_refused" });
      await assert.rejects(echo.submit(value), TypeError);
    });
  }

  test("a schema's output that throws when it is checked is a warning without a version", async (t) => {
    const f = new Fixture(t, [node()]);
    const schema = z.object({ id: z.number(), owner: z.unknown() }).transform(({ id, owner }) => ({
      id,
      get owner(): unknown {
        if (owner instanceof Account) return owner;
        throw new Error("not loaded");
      },
    }));
    const value = { id: 1, owner: new Account() };
    const job = f.app.job(f.kind, { input: schema, attempts: 1 }, async (run, input) => {
      const result = await run.step("s", () => value, { schema });
      return input.id + result.id;
    });
    f.work();
    const { id } = await job.submit(value);
    assert.equal(await job.result(id), 2);
    assert.match((await warningsOf(node(), id)).join(), /value_changed: the input cannot be checked .*not loaded/);
  });

  test("a wrong value is not passed on to the next generation, even without a version", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { input: z.coerce.date() }, (run) => run.continueAsNew(new Date(NaN)));
    f.work();
    const message = /the next input is an invalid Date/;
    await assert.rejects(job.result((await job.submit(new Date())).id), { code: "output_refused", message });
  });

  test("a schema may not round a bigint", async (t) => {
    const f = new Fixture(t, [node()]);
    const schema = z.coerce.number();
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      await run.step("short", () => 5n, { schema });
      await run.step("long", () => 616581622363398142n, { schema });
    });
    f.work();
    const message = /step "long" is a bigint that its schema rounds/;
    await assert.rejects(job.result((await job.submit(null)).id), { code: "output_refused", message });
  });

  test("a schema may restore a class or omit a field, but not change its own output", async (t) => {
    const f = new Fixture(t, [node()]);
    const circle = z.object({ circle: z.unknown().transform(() => new Circle()) });
    const dollars = z.number().transform((amount) => new Money(100 * amount));
    const point = z
      .object({ y: z.number().default(2), x: z.number() })
      .transform((fields) => Object.assign(new Point(), fields));
    const child = f.app.job(`${f.kind}-child`, { input: circle });
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      run.spawn("child", child, { circle: new Circle() });
      await run.step("normalized", () => Object.assign(new Point(), { stripped: 1 }), { schema: point });
      await run.step("no getter", () => new Circle(), { schema: z.object({ x: z.number() }) });
      await run.step("default", () => undefined, { schema: z.number().default(0) });
      await run.step("restored", () => ({ circle: new Circle(), omitted: /a/ }), { schema: circle });
      await run.step("once", () => 5, { schema: dollars });
      await run.step("twice", () => dollars.parse(5), { schema: dollars });
    });
    f.work();
    const message = /step "twice" is an instance of Money that its schema changes again/;
    await assert.rejects(job.result((await job.submit(null)).id), { code: "output_refused", message });
    assert.deepEqual(f.warnings, ["job attempt failed"]);
  });

  test("a schema does not hide the loss of what it would pass on", async (t) => {
    const f = new Fixture(t, [node()]);
    const child = f.app.job(`${f.kind}-child`, { input: z.unknown() });
    const schema = z.object({ area: z.number().optional() });
    const job = f.app.job(f.kind, (run, spawns: boolean) =>
      spawns ? run.spawn("child", child, new Circle()) : run.step("s", () => new Circle(), { schema }),
    );
    f.work();
    for (const spawns of [true, false])
      await assert.rejects(job.result((await job.submit(spawns)).id), { code: "output_refused", message: /"area"/ });
  });

  for (const version of [undefined, 1]) {
    test(`generated defaults are the same in a ${version ? "strict" : "lenient"} replay`, async (t) => {
      const f = new Fixture(t, [node()]);
      let days = 0;
      const item = z.object({ id: z.string().default(() => randomUUID()) }).readonly();
      const schema = z
        .object({ items: z.array(item), day: z.date().default(() => new Date(days * 86_400_000)) })
        .transform((fields) => ({ ...fields, key: `key ${fields.items[0]?.id ?? ""}` }));
      const sent = { items: [{}, { id: "given" }] };
      const seen: unknown[][] = [];
      const job = f.app.job(f.kind, { version, input: schema }, async (run, input) => {
        const values = [input, await run.step("step", () => sent, { schema }), await run.waitFor("signal", { schema })];
        values.push(await run.ask("question", { schema, withinMs: 60_000, send: answer }));
        seen.push(values);
        await run.waitFor("replay");

        function answer({ number }: { number: number }) {
          return f.app.answer(run.id, sent, { number });
        }
      });
      const { id } = await job.submit(sent);
      await f.app.signal(id, "signal", sent);
      f.work();
      await eventually(() => seen.length > 0);
      await suspended(f.node, id);
      days++;
      await f.app.signal(id, "replay");
      await job.result(id);
      assert.ok(seen.length > 1);
      assert.deepEqual([seen.at(-1), f.warnings], [seen[0], []]);
    });

    test(`a default that cannot be recorded fails a job ${version ? "with" : "without"} a version`, async (t) => {
      const f = new Fixture(t, [node()]);
      const input = z.object({ link: z.custom<URL>().default(() => new URL(`urn:${randomUUID()}`)) });
      const job = f.app.job(f.kind, { version, input }, () => "done");
      f.work();
      const message = /the input has a field "link" that is different each time/;
      await assert.rejects(job.result((await job.submit({})).id), { code: "output_refused", message });
    });
  }

  const indexes: Record<string, (ids: string[]) => unknown> = {
    object: (ids) => Object.fromEntries(ids.map((id) => [id, 1])),
    Map: (ids) => new Map(ids.map((id) => [id, 1])),
    closure: (ids) => () => ids,
  };
  for (const [name, indexOf] of Object.entries(indexes)) {
    test(`an index of generated IDs fails a new job, and fits its value in one that has begun: ${name}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const indexed = z
        .array(z.object({ id: z.string().default(() => randomUUID()) }))
        .transform((lines) => ({ lines, index: indexOf(lines.map(({ id }) => id)) }));
      let isDeployed = false;
      const input = z.unknown().transform((value) => (isDeployed ? indexed.parse(value) : (value as never)));
      const read = (index: unknown) => (typeof index === "function" ? (index as () => unknown)() : index);
      const job = f.app.job(f.kind, { input, attempts: 1 }, async (run, { lines, index }) => {
        await run.waitFor("replay");
        assert.deepEqual(read(index), read(indexOf(lines.map(({ id }) => id))));
      });
      const { id } = await job.submit([{}]);
      f.work();
      await suspended(f.node, id);
      isDeployed = true;
      await assert.rejects(job.result((await job.submit([{}, {}])).id), { code: "output_refused", message: /"index/ });
      await f.app.signal(id, "replay");
      await job.result(id);
      assert.match((await warningsOf(node(), id)).join(), /^value_changed: .*"index/);
    });
  }

  test("a handler cannot pass on an input that its schema would convert again", async (t) => {
    const f = new Fixture(t, [node()]);
    const prices = z.array(z.number().transform((euros) => 100 * euros));
    const input = z.object({ how: z.string().trim().toLowerCase(), prices });
    const job = f.app.job(f.kind, { version: 1, input }, async (run, own): Promise<unknown> => {
      const next = { ...own, how: " Done" };
      if (own.how === "continue") return run.continueAsNew(next);
      if (own.how === "compute") return run.continueAsNew({ ...next, prices: own.prices.map((cents) => cents + 1) });
      if (own.how === "spawn") return run.spawn("child", f.kind, { ...next, prices: own.prices.slice(1) });
      if (own.how === "spawn another") return run.spawn("child", f.kind, { ...next, prices: [7] });
      if (own.how === "normalize") return run.continueAsNew({ ...next, prices: [] });
      return own.prices;
    });
    f.work();
    const resultOf = async (how: string) => job.result((await job.submit({ how, prices: [5, 6] })).id);
    const message = /field "prices.0" that would be converted twice/;
    for (const how of ["continue", "compute", "spawn"])
      await assert.rejects(resultOf(how), { code: "output_refused", message }, how);
    assert.deepEqual([await resultOf("spawn another"), await resultOf("Normalize")], [[700], []]);
  });
});
