import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type AskOptions, type Holdfast, type Question, type Run, type Schema, Snooze } from "holdfast-sdk";
import { z } from "zod";
import { eventually, Fixture, proxy, sharedNode, suspended, warningsOf } from "./helpers.js";

const node = sharedNode();
const withinMs = 60_000;

type Options = Partial<AskOptions> & { schema?: Schema };
type Filter = Parameters<Holdfast["questions"]>[0];

async function list(app: Holdfast, filter: Filter): Promise<Question[]> {
  const questions = [];
  for await (const question of app.questions(filter)) questions.push(question);
  return questions;
}

/** Waits until a job has an open question that has been sent. `other` is the number of one that does not count. */
async function asked({ app }: Fixture, jobId: string, other = 0): Promise<Question> {
  let question: Question | undefined;
  await eventually(async () => {
    [question] = await list(app, { jobId });
    return question?.deadline !== undefined && question.number !== other;
  });
  return question as Question;
}

/** Starts a job with one attempt, and returns its ID. */
async function start(f: Fixture, handler: (run: Run) => unknown): Promise<string> {
  const job = f.app.job(f.kind, { version: 1, attempts: 1 }, handler);
  f.work();
  return (await job.submit(null)).id;
}

/** Like `start`, with a job for each row of a table. They share a worker, which is slow to start. */
async function startEach<Row>(f: Fixture, table: Record<string, Row>, handler: (run: Run, row: Row) => unknown) {
  const job = f.app.job(f.kind, { version: 1, attempts: 1 }, (run, what: string) => handler(run, table[what] as Row));
  f.work();
  const submit = async ([what, row]: [string, Row]) => ({ id: (await job.submit(what)).id, what, row });
  return Promise.all(Object.entries(table).map(submit));
}

/** Asks with other options once the job has been suspended. */
function askAcrossDeploy(run: Run, before: Options, after: Options): Promise<unknown> {
  return run.ask("approve", { ...(run.attempt === 1 ? before : after), withinMs });
}

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("a question", { concurrency: 4 }, () => {
  test("is listed with its prompt, and asked again after an answer of another type", async (t) => {
    const f = new Fixture(t, [node()]);
    const payload = { cents: 2n ** 60n, note: "<b>" };
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const approved: boolean = await run.ask("approve", {
        title: "Refund \ud83d",
        payload,
        schema: Boolean,
        withinMs,
      });
      return approved;
    });
    f.work();
    const { id } = await job.submit(null, { labels: { team: "a" } });
    const first = await asked(f, id);
    const { number, askedAt, deadline, ...prompt } = first;
    const expected = { jobId: id, kind: f.kind, labels: { team: "a" }, name: "approve", title: "Refund \ufffd" };
    assert.deepEqual(prompt, { ...expected, payload, jsonSchema: { type: "boolean" }, validated: false });
    assert.ok(askedAt.getTime() > 0 && deadline && deadline > askedAt);

    await f.app.answer(first, "yes");
    const second = await asked(f, id, number);
    assert.deepEqual([second.title, second.payload], [first.title, payload]);
    await suspended(node(), id);
    await assert.rejects(f.app.answer(first, true), { code: "ReplayConflict" });
    await f.app.answer(second, false);
    assert.deepEqual([await job.result(id), await list(f.app, { jobId: id })], [false, []]);
    await assert.rejects(f.app.answer(second, false), { code: "Terminal" });
  });

  test("is validated with the input side of its schema, and stays open after a rejection", async (t) => {
    const f = new Fixture(t, [node()]);
    const sent: number[] = [];
    const schema = z.object({ cents: z.string().transform(Number), note: z.string().default("none") });
    const send = ({ number }: { number: number }) => sent.push(number);
    const id = await start(f, (run) => run.ask("amount", { schema, validate: true, send, withinMs }));
    const question = await asked(f, id);
    assert.deepEqual([question.validated, question.jsonSchema?.required], [true, ["cents"]]);
    const message = /does not match the schema of question "amount", which stays open.*cents/s;
    await assert.rejects(f.app.answer(question, { cents: 5 }), { code: "PayloadRejected", definite: true, message });
    await f.app.answer(question, { cents: "5" });
    assert.deepEqual([await f.app.result(id), sent], [{ cents: 5, note: "none" }, [question.number]]);
  });

  const retyped: Record<string, [options: Options, expected: unknown[]]> = {
    "another type": [{ schema: z.number(), validate: true }, [{ type: "number" }, true]],
    "a type without a JSON form": [{ schema: z.custom((value) => value === 300) }, [undefined, false]],
  };
  test("is asked again with the schema of a deploy", async (t) => {
    const f = new Fixture(t, [node()]);
    const jobs = await startEach(f, retyped, (run, [options]) =>
      askAcrossDeploy(run, { title: "old", payload: 500, schema: z.boolean(), validate: true }, options),
    );
    for (const { id, what, row } of jobs) {
      const first = await asked(f, id);
      await suspended(node(), id);
      await f.app.answer(first, true);
      const second = await asked(f, id, first.number);
      assert.deepEqual(
        [second.title, second.payload, second.jsonSchema, second.validated],
        ["old", 500, ...row[1]],
        what,
      );
      await f.app.answer(second, 300);
      assert.equal(await f.app.result(id), 300, what);
    }
  });

  const invalid: Record<string, Partial<AskOptions>> = {
    "needs the option jsonSchema": { validate: true },
    "cannot be validated": { validate: true, jsonSchema: { type: 1 } },
  };
  test("fails its job if it cannot be asked again with the schema of a deploy", async (t) => {
    const f = new Fixture(t, [node()]);
    const schema = z.custom(() => false);
    const jobs = await startEach(f, invalid, (run, options) => askAcrossDeploy(run, {}, { ...options, schema }));
    for (const { id, what } of jobs) {
      await suspended(node(), id);
      await f.app.answer(await asked(f, id), true);
      await assert.rejects(f.app.result(id), { code: "invalid_step", message: new RegExp(what) });
    }
  });

  const yes = z.string().regex(/^yes$/i);
  const shared = z.hostname().meta({ id: "host" });
  const patterns: Record<string, [schema: Schema, valid: unknown, invalid: unknown]> = {
    "a fractional multiple": [z.number().multipleOf(0.1), 0.1 + 0.2, "0.3"],
    "an optional answer": [
      z
        .array(shared)
        .optional()
        .transform((hosts) => hosts ?? null),
      null,
      [1],
    ],
    "a flag": [yes, "YES", 1],
    "a lookahead": [z.array(shared).nullable(), ["example.com"], [1]],
    "a field named pattern": [z.strictObject({ pattern: yes }), { pattern: "YES" }, { pattern: 1 }],
    "exclusive alternatives": [z.xor([z.email(), yes]), "YES", 1],
    "the keys of a record": [z.record(yes, z.tuple([yes])), { YES: ["YES"] }, { YES: [1] }],
    "the keys of a loose record": [z.looseRecord(z.hostname(), z.number()), { "example.com": 1 }, 1],
  };
  test("is validated no more strictly than by the schema that its own is derived from", async (t) => {
    const f = new Fixture(t, [node()]);
    const jobs = await startEach(f, patterns, (run, [schema]) => run.ask("text", { schema, validate: true, withinMs }));
    for (const { id, what, row } of jobs) {
      const question = await asked(f, id);
      await assert.rejects(f.app.answer(question, row[2]), { code: "PayloadRejected" }, what);
      await f.app.answer(question, row[1]);
      assert.deepEqual(await f.app.result(id), row[1], what);
    }
  });

  const large = z.string().describe("x".repeat(64 << 10));
  const forms: Record<string, [options: Options, expected: unknown]> = {
    "no schema": [{}, undefined],
    "a schema without a JSON form": [{ schema: z.coerce.date() }, undefined],
    "a large schema": [{ schema: large }, undefined],
    "a pattern": [{ schema: z.string().regex(/a/) }, { type: "string", pattern: "a" }],
    "its own pattern": [{ jsonSchema: { pattern: "a" }, validate: true }, { pattern: "a" }],
    "a default with a field named pattern": [
      { schema: z.any().default({ pattern: "a" }), validate: true },
      { default: { pattern: "a" } },
    ],
    "its own JSON Schema": [{ schema: z.string(), jsonSchema: { enum: ["a"] } }, { enum: ["a"] }],
  };
  test("has a form only if there is a JSON Schema", async (t) => {
    const f = new Fixture(t, [node()]);
    const jobs = await startEach(f, forms, (run, [options]) => run.ask("form", { ...options, withinMs }));
    for (const { id, what, row } of jobs) assert.deepEqual((await asked(f, id)).jsonSchema, row[1], what);
  });

  const mistakes: Record<string, [options: Options, message: RegExp]> = {
    "a long title": [{ title: "ä".repeat(513) }, /title has 1026 bytes/],
    "a large payload": [{ payload: "x".repeat(3 << 20) }, /payload has \d+ bytes/],
    "a payload that is not JSON": [{ payload: new Map() }, /payload is not JSON: a Map/],
    "half a character in its payload": [{ payload: "\ud83d" }, /payload has an unpaired surrogate/],
    "validation without a schema": [{ validate: true }, /validate needs the option jsonSchema/],
    "validation with a large schema": [{ validate: true, schema: large }, /JSON Schema has \d+ bytes/],
    "a JSON Schema that does not compile": [{ validate: true, jsonSchema: { type: 1 } }, /cannot be validated/],
    "a validator as its JSON Schema": [{ jsonSchema: z.boolean() }, /is a validator/],
    "a constructor as its schema": [{ schema: String as never }, /neither Boolean nor a validator/],
    "a JSON Schema as its schema": [{ schema: { type: "string" } as never }, /neither Boolean nor a validator/],
    "no approvers": [{ approvers: [] }, /array of 1 to 32 names/],
    "null for approvers": [{ approvers: null as never }, /array of 1 to 32 names/],
    "a string for approvers": [{ approvers: "token/ann" as never }, /array of 1 to 32 names/],
    "an approver without a source": [{ approvers: ["ann"] }, /needs a full name/],
    "a promise for send": [{ send: Promise.resolve() as never }, /send must be a function/],
  };
  test("with a mistake fails its job", async (t) => {
    const f = new Fixture(t, [node()]);
    const jobs = await startEach(f, mistakes, (run, [options]) => run.ask("wrong", { ...options, withinMs }));
    for (const { id, what, row } of jobs)
      await assert.rejects(f.app.result(id), { code: "invalid_step", message: row[1] }, what);
  });

  const checks: Record<string, [options: Options, warnings: string[]]> = {
    "no schema": [{}, ["answer_unchecked"]],
    "only a form": [{ jsonSchema: { type: "boolean" } }, ["answer_unchecked"]],
    "a validated form": [{ jsonSchema: { type: "boolean" }, validate: true }, []],
    "a schema": [{ schema: z.boolean() }, []],
  };
  test("gets one warning if nothing checks its answer", async (t) => {
    const f = new Fixture(t, [node()]);
    const jobs = await startEach(f, checks, (run, [options]) => run.ask("approve", { ...options, withinMs }));
    for (const { id, what, row } of jobs) {
      await suspended(node(), id);
      await f.app.answer(id, true);
      assert.equal(await f.app.result(id), true);
      const codes = (await warningsOf(node(), id)).map((warning) => warning.split(":")[0]);
      assert.deepEqual(codes, row[1], what);
    }
  });

  test("gets the current approvers in a new round, which a cluster without TLS rejects", async (t) => {
    const f = new Fixture(t, [node()]);
    const options: Options = {};
    const id = await start(f, (run) => run.ask("approve", { ...options, schema: z.boolean(), withinMs }));
    await suspended(node(), id);
    options.approvers = ["token/ann"];
    await f.app.answer(id, "no boolean");
    await assert.rejects(f.app.result(id), { code: "invalid_step", message: /TLS/ });
  });

  test("in the short form is asked whatever its schema is", async (t) => {
    const f = new Fixture(t, [node()]);
    const id = await start(f, (run) => run.ask("old", () => undefined, { schema: String as never, withinMs: 0 }));
    await assert.rejects(f.app.result(id), { message: /no_answer|no answer/ });
  });

  const empty = { note: "", fee: 0, gift: false, tags: [], to: { name: "" }, constructor: null };
  const replays: Record<string, [first: unknown, later: unknown, differs?: string]> = {
    "another order of fields": [
      { a: 1, b: 2n ** 60n, c: 1e21 },
      { c: 1e21, b: 2n ** 60n, a: 1 },
    ],
    "a new payload": [undefined, 1],
    "no payload": [1, undefined],
    "empty fields": [
      { cents: 500, old: null },
      { cents: 500, ...empty },
    ],
    "a payload in place of null": [null, 1, "payload"],
    "another item": [{ items: [{ cents: 500 }] }, { items: [{ cents: 90_000 }] }, "payload.items[0].cents"],
    "an empty item": [{ items: [1] }, { items: [1, 0] }, "payload.items"],
    "a new field": [{ cents: 500 }, { cents: 500, fee: 100 }, "payload.fee"],
    "a missing field": [{ cents: 500, fee: 100 }, { cents: 500 }, "payload.fee"],
    "another empty value": [{ cents: 0 }, { cents: null }, "payload.cents"],
    "an object that is partly empty": [{ cents: 500 }, { cents: 500, to: { name: "", bank: 1 } }, "payload.to"],
    "several fields": [{ b: 1, a: 1 }, { b: 2, a: 2 }, "payload.a"],
  };
  // Covers G24.
  test("that has been answered is replayed unless its payload has changed", async (t) => {
    const f = new Fixture(t, [node()]);
    const answered = new Set<string>();
    const jobs = await startEach(f, replays, async (run, [first, later]) => {
      const options = answered.has(run.id) ? { title: "new", payload: later } : { title: "old", payload: first };
      const answer = await run.ask("approve", { ...options, withinMs });
      if (answered.has(run.id)) return answer;
      answered.add(run.id);
      throw new Snooze(1);
    });
    for (const { id, what, row } of jobs) {
      await f.app.answer(await asked(f, id), true);
      const { result, error } = await f.app.wait(id);
      const differs = /was asked with another (\S+), so/.exec(error?.message ?? "")?.[1];
      assert.deepEqual([result ?? error?.code, differs], [row[2] ? "step_changed" : true, row[2]], what);
    }
  });

  test("has its payload compared in a later round, and after the outcome of that", async (t) => {
    const f = new Fixture(t, [node()]);
    const deployed = new Set<string>();
    const jobs = await startEach(f, { open: false, answered: true }, async (run) => {
      await run.ask("approve", { payload: deployed.has(run.id) ? 90_000 : 500, schema: Boolean, withinMs });
      await run.waitFor("pay");
    });
    for (const { id, what, row: answered } of jobs) {
      const first = await asked(f, id);
      await f.app.answer(first, "yes");
      const second = await asked(f, id, first.number);
      if (answered) await f.app.answer(second, true);
      await suspended(node(), id);
      deployed.add(id);
      await f.app.signal(id, "pay");
      if (!answered) await f.app.answer(second, true);
      await assert.rejects(f.app.result(id), { code: "step_changed" }, what);
    }
  });
});

void describe("the list of questions", { concurrency: true }, () => {
  test("has those of a kind, label or job, on pages that may be empty", async (t) => {
    let requests = 0;
    const url = await proxy(t, node(), async ({ body }) => {
      const request = JSON.parse(body) as { page: { token: string } };
      const token = request.page.token.replace("empty ", "");
      if (requests++ % 2 === 0) return Response.json({ questions: [], next_page_token: `empty ${token}` });
      const smaller = JSON.stringify({ ...request, page: { token, size: 1 } });
      const headers = { "content-type": "application/json" };
      return fetch(`${node()}/api/v1/ListQuestions`, { method: "POST", headers, body: smaller });
    });
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => run.ask("approve", { withinMs }));
    f.work();
    const jobs = await job.submitMany(["a", "b", "a"].map((team) => ({ input: null, labels: { [f.kind]: team } })));
    const ids = jobs.map(({ id }) => id);
    for (const id of ids) await asked(f, id);

    const { app } = new Fixture(t, [url]);
    const idsOf = async (filter: Filter) => (await list(app, filter)).map(({ jobId }) => jobId).sort();
    assert.deepEqual(await idsOf({ kind: f.kind }), ids.toSorted());
    assert.deepEqual(await idsOf({ labels: { [f.kind]: "a" } }), [ids[0], ids[2]].sort());
    assert.deepEqual(await idsOf({ jobId: ids[1] }), [ids[1]]);
    await assert.rejects(idsOf({ jobId: "" }), /must not be empty/);
    await assert.rejects(idsOf({ labels: { team: undefined as never } }), /must not be undefined/);
  });
});
