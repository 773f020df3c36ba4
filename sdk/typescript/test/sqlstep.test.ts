import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { type Database, type JobOptions, PermanentError, type Run, type StepOptions } from "holdfast-sdk";
import type pg from "pg";
import { z } from "zod";
import { call, codeOf, deferred, detailsOf, eventually, Fixture, proxy, sharedNode } from "./helpers.js";
import { inTransaction, poolFor, sharedPostgres } from "./postgres.js";

const node = sharedNode();
const postgres = sharedPostgres("CREATE TABLE effects (job text); CREATE TABLE counters (job text, n integer)");
const maxResultBytes = 1016 * 1024;
const backoff = { firstMs: 1 };

type Tx = pg.PoolClient;

async function write(tx: Tx, { id }: Run): Promise<string> {
  await tx.query("INSERT INTO effects VALUES ($1)", [id]);
  return "written";
}

async function effects(id: string): Promise<number> {
  return (await postgres.admin.query("SELECT FROM effects WHERE job = $1", [id])).rows.length;
}

/** What an application writes for another driver than pg. */
function adapter(pool: pg.Pool) {
  return (body: (tx: Tx, query: (text: string, values: unknown[]) => Promise<pg.QueryResult>) => Promise<void>) =>
    inTransaction(pool, (tx) => body(tx, (text, values) => tx.query(text, values)));
}

/** Runs a job to its end, and returns its result or the code of its error, and how many of its writes have committed. */
async function outcome(f: Fixture, handler: (run: Run) => unknown, options: JobOptions = {}): Promise<unknown[]> {
  const job = f.app.job(f.kind, { version: 1, backoff, ...options }, handler);
  f.work({}, { HOLDFAST_TEST_DATABASE_MS: "50" });
  const { id, result, error, state } = await f.app.wait((await job.submit(null)).id);
  return [state === "completed" ? result : error?.code, await effects(id)];
}

/** Ends a job's lease behind its worker's back, so that another worker gets the job at once. */
async function revokeLease(id: string): Promise<void> {
  const lease = JSON.parse(await call(node(), "GetProcessLease", { process_id: id })) as Record<string, unknown>;
  const { lease_token: token, fencing_token } = lease;
  const attempts = [{ lease: { job_id: id, token, fencing_token }, release: true }];
  assert.doesNotMatch(await call(node(), "FinishJobs", { attempts }), /"definite"/);
}

/** Runs a job on a worker that can record no result, until its step has committed. Returns its ID and another worker. */
async function crashAfterCommit(
  t: TestContext,
  handler: (run: Run) => unknown,
  options: JobOptions & { version?: number },
) {
  const committed = deferred();
  const crashed = deferred();
  const url = await proxy(t, node(), async ({ method, body, forward }) => {
    if (method !== "AdvanceJobs" || !body.includes('"result":"written"')) return forward();
    committed.resolve();
    await crashed.promise;
    return Response.json({ code: "InvalidArgument", message: "crashed", definite: true }, { status: 400 });
  });
  const first = new Fixture(t, [url]);
  const job = first.app.job(first.kind, options, handler);
  const stop = first.work({ concurrency: 1 });
  const { id } = await job.submit(null);
  await committed.promise;
  const stopped = stop();
  await revokeLease(id);
  crashed.resolve();
  await stopped;
  const next = new Fixture(t, [node()]);
  next.app.job(first.kind, options, handler);
  return { id, next };
}

for (const driver of ["pool", "adapter"]) {
  const open = (t: TestContext, config?: pg.PoolConfig): Database<Tx> => {
    const pool = poolFor(t, postgres, config);
    return driver === "pool" ? pool : adapter(pool);
  };

  test(`SQL step, ${driver}: only the run that succeeds commits, on one connection`, async (t) => {
    const db = open(t);
    let runs = 0;
    const flaky = async (tx: Tx, run: Run) => {
      await write(tx, run);
      if (++runs === 1) throw new Error("once");
      // The transaction is aborted, and pg would not report that its commit is a rollback.
      if (runs === 2) await tx.query("SELECT 1 / 0").catch(() => undefined);
      // Here it is aborted after the result was written.
      if (runs === 3)
        void tx.query("SELECT pg_sleep(0.05)").then(() => tx.query("SELECT 1 / 0").catch(() => undefined));
      return { at: new Date(0), big: 2n ** 70n };
    };
    const handler = (run: Run) => run.sqlStep("write", db, (tx) => flaky(tx, run));
    const result = { at: "1970-01-01T00:00:00.000Z", big: 2n ** 70n };
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), [result, 1]);
    assert.equal(runs, 4);
  });

  test(`SQL step, ${driver}: serialization failures do not count as attempts`, async (t) => {
    const db = open(t, { options: "-c default_transaction_isolation=serializable" });
    let runs = 0;
    const handler = async (run: Run) => {
      await postgres.admin.query("INSERT INTO counters VALUES ($1, 0)", [run.id]);
      const increment = "UPDATE counters SET n = n + 1 WHERE job = $1 RETURNING n";
      const contended = async (tx: Tx) => {
        await write(tx, run);
        if (++runs <= 3) await postgres.admin.query(increment, [run.id]);
        return (await tx.query<{ n: number }>(increment, [run.id])).rows[0]?.n;
      };
      return run.sqlStep("write", db, contended, { attempts: 1 });
    };
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), [4, 1]);
  });

  test(`SQL step, ${driver}: a timeout rolls back a function that ignores it`, async (t) => {
    const db = open(t);
    const handler = (run: Run) =>
      run.sqlStep(
        "write",
        db,
        async (tx, { signal }) => {
          await write(tx, run);
          if (!signal.aborted) await once(signal, "abort");
        },
        { timeoutMs: 100, attempts: 1 },
      );
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["step_timeout", 0]);
  });

  test(`SQL step, ${driver}: a timeout stops a running statement`, async (t) => {
    const db = open(t);
    const handler = (run: Run) =>
      run.sqlStep("write", db, (tx) => tx.query("SELECT pg_sleep(600)"), { timeoutMs: 200, attempts: 1 });
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["step_timeout", 0]);
  });

  test(`SQL step, ${driver}: the function may change the role and the search path`, async (t) => {
    const db = open(t);
    const asTenant = async (tx: Tx, run: Run) => {
      await write(tx, run);
      await tx.query("SET LOCAL search_path = tenant; SET LOCAL ROLE pg_monitor");
      return "tenant";
    };
    const handler = (run: Run) => run.sqlStep("write", db, (tx) => asTenant(tx, run), { attempts: 1 });
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["tenant", 1]);
  });

  const nested = (depth: number): unknown => (depth === 0 ? 0 : [nested(depth - 1)]);
  const endings: Record<string, [(tx: Tx, run: Run) => unknown, code?: string]> = {
    "a step inside": [(_tx, run) => run.step("inner", () => 1).catch(() => 1), "invalid_step"],
    "a wait inside": [(_tx, run) => run.sleep("inner", 1), "invalid_step"],
    "a commit": [(tx) => tx.query("COMMIT").catch(() => 1), "invalid_step"],
    "a rollback": [(tx) => tx.query("ROLLBACK; BEGIN").then(() => 1), "invalid_step"],
    "a rollback and an error": [(tx) => tx.query("ROLLBACK; SELECT 1 / 0"), "invalid_step"],
    "a final error": [() => Promise.reject(new PermanentError("declined")), "declined"],
    "a result that is no JSON": [() => NaN, "output_refused"],
    "a result that is too large": [() => "x".repeat(maxResultBytes - 1), "output_refused"],
    "an unpaired surrogate": [() => "\\\ud83d", "output_refused"],
    "a result that is too deep": [() => nested(128), "output_refused"],
    "the deepest result": [() => [nested(126), "\\ud83d [😀\0"]],
    "the largest result": [() => "x".repeat(maxResultBytes - 2)],
  };
  test(`SQL step, ${driver}: mistakes fail the job, and free the connection`, async (t) => {
    const db = open(t);
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async (run, name: string) => {
      await run.sqlStep("write", db, (tx) => write(tx, run).then(() => endings[name]?.[0](tx, run)));
    });
    f.work();
    for (const [name, [, code]] of Object.entries(endings)) {
      const { id, error } = await f.app.wait((await job.submit(name)).id);
      assert.deepEqual([error?.code, await effects(id)], [code, code ? 0 : 1], name);
    }
  });
}

test("SQL step: the timeout of an outer step stops a running statement", async (t) => {
  const pool = poolFor(t, postgres);
  const handler = (run: Run) => {
    const inner = () => run.sqlStep("write", pool, (tx) => tx.query("SELECT pg_sleep(600)"));
    return run.step("outer", inner, { timeoutMs: 300, attempts: 1 });
  };
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["step_timeout", 0]);
});

test("SQL step: a pool may have its own type parsers", async (t) => {
  const pool = poolFor(t, postgres, { types: { getTypeParser: () => (text: string) => text } });
  const handler = (run: Run) => run.sqlStep("write", pool, (tx) => write(tx, run));
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["written", 1]);
});

test("SQL step: a result that its schema rejects is rolled back", async (t) => {
  const pool = poolFor(t, postgres);
  const handler = (run: Run) => run.sqlStep("write", pool, (tx) => write(tx, run), { schema: z.number(), attempts: 1 });
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["invalid_result", 0]);
});

test("SQL step: a database that gives it no transaction is invalid", async (t) => {
  const pool = poolFor(t, postgres, { max: 2 });
  const databases: Database<Tx>[] = [
    (body) => inTransaction(pool, (tx) => body(tx, (text, values) => pool.query(text, values))),
    () => Promise.resolve(),
    { query: () => undefined } as never,
  ];
  for (const db of databases) {
    const handler = (run: Run) => run.sqlStep("write", db, (tx) => write(tx, run));
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["invalid_step", 0]);
  }
});

test("SQL step: a savepoint is not taken for a commit", async (t) => {
  await inTransaction(poolFor(t, postgres), async (tx) => {
    const db: Database<Tx> = (body) => body(tx, (text, values) => tx.query(text, values));
    const handler = (run: Run) => run.sqlStep("write", db, (tx) => write(tx, run));
    assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["invalid_step", 0]);
  });
});

test("SQL step: a lease that cannot be confirmed delays the function, and is no failure", async (t) => {
  const pool = poolFor(t, postgres);
  const responses = [new Response("", { status: 503 }), Response.json({ current: true, live: false })];
  const url = await proxy(t, node(), async ({ method, forward }) =>
    method === "CheckFence" ? (responses.shift() ?? forward()) : forward(),
  );
  const handler = (run: Run) => run.sqlStep("write", pool, () => responses.length, { attempts: 1 });
  assert.deepEqual(await outcome(new Fixture(t, [url]), handler), [0, 0]);
});

test("SQL step: a terminated connection is replaced, and the function cannot release one", async (t) => {
  const pool = poolFor(t, postgres);
  let runs = 0;
  const handler = (run: Run) =>
    run.sqlStep("write", pool, async (tx) => {
      await write(tx, run);
      if (++runs === 1) {
        const { rows } = await tx.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
        const ended = new Promise((resolve) => tx.once("end", resolve));
        await postgres.admin.query("SELECT pg_terminate_backend($1)", [rows[0]?.pid]);
        await ended;
      }
      if (runs === 2) await tx.query("SELECT pg_terminate_backend(pg_backend_pid())");
      if (runs === 3) tx.release();
      return runs;
    });
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), [4, 1]);
});

test("SQL step: a commit whose response is lost succeeds, even on the last attempt", async (t) => {
  const transact = adapter(poolFor(t, postgres));
  const db: Database<Tx> = (body) => transact(body).then(() => Promise.reject(new Error("connection reset")));
  const handler = (run: Run) => run.sqlStep("write", db, (tx) => write(tx, run), { attempts: 1 });
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["written", 1]);
});

test("SQL step: nothing is recorded while the outcome cannot be read", async (t) => {
  const transact = adapter(poolFor(t, postgres));
  let attempts = 0;
  let down = false;
  const db: Database<Tx> = async (body) => {
    if (!down) await transact(body);
    down = true;
    throw new Error("connection refused");
  };
  const handler = (run: Run) => {
    attempts++;
    down = false;
    return run.sqlStep("write", db, (tx) => write(tx, run), { attempts: 1 });
  };
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["written", 1]);
  assert.equal(attempts, 2);
});

test("SQL step: missing tables fail the attempt with advice", async (t) => {
  const pool = poolFor(t, postgres, { options: "-c search_path=nowhere" });
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { attempts: 1 }, (run) => run.sqlStep("write", pool, (tx) => write(tx, run)));
  f.work();
  await assert.rejects(job.result((await job.submit(null)).id), /database_unavailable.*holdfast outbox schema/);
});

const crashes: Record<string, StepOptions> = {
  "a step": {},
  "an at-most-once step": { once: true },
  "a step whose permit would be denied": { estimate: { tokens: 10 } },
};
for (const [name, options] of Object.entries(crashes)) {
  test(`SQL step: ${name} gets its result after a crash between commit and record`, async (t) => {
    const pool = poolFor(t, postgres);
    const handler = (run: Run) => run.sqlStep("write", pool, (tx) => write(tx, run), options);
    const { id, next } = await crashAfterCommit(t, handler, { version: 1, budget: { tokens: 10 } });
    next.work();
    assert.equal(await next.app.result(id), "written");
    assert.equal(await effects(id), 1);
  });
}

test("SQL step: after a restore, it does not return the result of a lost message", async (t) => {
  const f = new Fixture(t, [node()]);
  const pool = poolFor(t, postgres);
  const copyRow = `INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id, fingerprint)
    SELECT $1, $2, path, result, cluster_id || $3, fingerprint FROM holdfast_steps WHERE job_id = $4
    ON CONFLICT DO NOTHING`;
  const lost = { id: "", suffix: "" };
  const generate = (message: string) => (message === "generate" ? randomUUID() : message);
  const job = f.app.job(f.kind, { version: 1, attempts: 1 }, async (run) => {
    const message = await run.waitFor("message", { schema: z.string().transform(generate) });
    const db: Database<Tx> = (body) =>
      inTransaction(pool, (tx) =>
        body(tx, async (text, values) => {
          if (text.includes("holdfast_begin_step"))
            await postgres.admin.query(copyRow, [values[0], run.id, lost.suffix, lost.id]);
          return tx.query(text, values);
        }),
      );
    return run.sqlStep("book", db, () => message);
  });
  f.work();
  const send = async (message: string, input = "") => {
    const { id } = await job.submit(input);
    await f.app.signal(id, "message", message);
    return f.app.wait(id);
  };
  lost.id = (await send("a")).id;
  // Without a restore, only another branch can have changed the fingerprint.
  assert.equal((await send("b")).result, "a");
  lost.suffix = " before the restore";
  assert.equal((await send("a")).result, "a");
  assert.equal((await send("b")).error?.code, "step_changed");
  assert.equal((await send("a", "another input")).error?.code, "step_changed");
  lost.id = "";
  lost.id = (await send("generate")).id;
  assert.equal((await send("generate")).error?.code, "step_changed");
});

test("SQL step: inside a question, its key has the number unless 0.3.0 could ask that", async (t) => {
  const f = new Fixture(t, [node()]);
  const pool = poolFor(t, postgres);
  const numbers: number[] = [];
  const keys: string[] = [];
  const job = f.app.job(f.kind, async (run, title: string) => {
    const send = async ({ number }: { number: number }) => {
      numbers.push(number);
      keys.push(await run.sqlStep("mail", pool, (_tx, step) => step.idempotencyKey));
      await f.app.answer(run.id, true, { number });
    };
    return run.ask("ok", { title, send, withinMs: 60_000 });
  });
  f.work();
  const rows: unknown[] = [];
  for (const title of ["", "Pay?"]) {
    const { id } = await job.submit(title);
    await f.app.result(id);
    rows.push((await postgres.admin.query("SELECT key, path FROM holdfast_steps WHERE job_id = $1", [id])).rows[0]);
  }
  assert.deepEqual(rows, [
    { key: keys[0], path: "ok/send/mail" },
    { key: keys[1], path: `ok/send/mail\n${numbers[1]}` },
  ]);
});

type Enclose = (run: Run, steps: () => Promise<void>) => Promise<unknown>;
const inMap: Enclose = (run, steps) =>
  run.map("items", [() => run.waitFor("never"), () => run.step("outer", steps)], (item) => item(), { limit: 2 });
const enclosures: Record<string, [Enclose, version?: number]> = {
  "in the handler": [(_run, steps) => steps(), 1],
  "in a step": [(run, steps) => run.step("outer", steps), 1],
  "in two steps, without a version": [(run, steps) => run.step("outer", () => run.step("middle", steps))],
  "in a map": [inMap, 1],
  "in a map, without a version": [inMap],
};
for (const [where, [enclose, version]] of Object.entries(enclosures)) {
  test(`SQL step: a canceled replay learns of a commit ${where}`, async (t) => {
    const pool = poolFor(t, postgres);
    const seen: string[] = [];
    const steps = async (run: Run) => {
      seen.push(await run.sqlStep("first", pool, (tx) => write(tx, run)));
      seen.push(await run.sqlStep("second", pool, (tx) => write(tx, run)).catch(codeOf));
    };
    const handler = (run: Run) => enclose(run, () => steps(run));
    const { id, next } = await crashAfterCommit(t, handler, { version, cleanupTimeoutMs: 60_000 });
    await next.app.cancel(id);
    next.work();
    assert.equal((await next.app.wait(id)).state, "cancelled");
    assert.deepEqual(seen, ["written", "interrupted"]);
    assert.equal(await effects(id), 1);
  });
}

test("SQL step: a cancellation during the commit does not hide it", async (t) => {
  const f = new Fixture(t, [node()]);
  const transact = adapter(poolFor(t, postgres));
  const handler = async (run: Run) => {
    const { signal } = run;
    const db: Database<Tx> = async (body) => {
      await transact(body);
      await Promise.all([once(signal, "abort"), f.app.cancel(run.id)]);
      throw new Error("aborted");
    };
    return run.sqlStep("write", db, (tx) => write(tx, run));
  };
  assert.deepEqual(await outcome(f, handler), ["written", 1]);
});

test("SQL step: a run that gets its lock after its timeout does not call the function", async (t) => {
  const transact = adapter(poolFor(t, postgres));
  const failed = deferred();
  let late: Promise<void> | undefined;
  let runs = 0;
  const db: Database<Tx> = (body) => (late ? transact(body) : (late = failed.promise.then(() => transact(body))));
  const handler = async (run: Run) => {
    const code = await run.sqlStep("write", db, () => ++runs, { timeoutMs: 20, attempts: 1 }).catch(codeOf);
    failed.resolve();
    await late?.catch(() => undefined);
    return code;
  };
  assert.deepEqual(await outcome(new Fixture(t, [node()]), handler), ["step_timeout", 0]);
  assert.equal(runs, 0);
});

test("SQL step: a stale worker writes nothing, even after the row was deleted", async (t) => {
  const transact = adapter(poolFor(t, postgres));
  const [paused, resumed, rolledBack] = [deferred(), deferred(), deferred()];
  // It does not learn from a heartbeat that it has lost its lease.
  const url = await proxy(t, node(), async ({ method, forward }) => {
    if (method === "HeartbeatJobs") await rolledBack.promise;
    return forward();
  });
  const slow: Database<Tx> = async (body) => {
    paused.resolve();
    await resumed.promise;
    await transact(body).finally(rolledBack.resolve);
  };
  const [stale, next] = [new Fixture(t, [url]), new Fixture(t, [node()])];
  const job = stale.app.job(stale.kind, (run) => run.sqlStep("write", slow, (tx) => write(tx, run)));
  next.app.job(stale.kind, (run) => run.sqlStep("write", transact, (tx) => write(tx, run)));
  stale.work({ concurrency: 1, maxHung: 0 });
  const { id } = await job.submit(null);
  await paused.promise;
  await revokeLease(id);
  next.work();
  await job.result(id);
  await postgres.admin.query("DELETE FROM holdfast_steps WHERE job_id = $1", [id]);
  resumed.resolve();
  await rolledBack.promise;
  assert.equal(await effects(id), 1);
});

test("SQL step: a successor waits for the commit of a stale worker, and uses its result", async (t) => {
  const [paused, resumed] = [deferred(), deferred()];
  const pool = poolFor(t, postgres);
  const slow: Database<Tx> = (body) =>
    adapter(pool)(async (tx, query) => {
      await body(tx, query);
      paused.resolve();
      await resumed.promise;
    });
  const [stale, next] = [new Fixture(t, [node()]), new Fixture(t, [node()])];
  // Its snapshot is older than the commit.
  const config = { application_name: next.kind, options: "-c default_transaction_isolation=serializable" };
  const waiting = poolFor(t, postgres, config);
  const job = stale.app.job(stale.kind, (run) => run.sqlStep("write", slow, (tx) => write(tx, run)));
  next.app.job(stale.kind, (run) => run.sqlStep("write", waiting, () => "again", { attempts: 1 }));
  stale.work({ concurrency: 1, maxHung: 0 });
  const { id } = await job.submit(null);
  await paused.promise;
  await revokeLease(id);
  next.work();
  const sleeps = "SELECT FROM pg_stat_activity WHERE application_name = $1 AND wait_event = 'PgSleep'";
  await eventually(async () => (await postgres.admin.query(sleeps, [next.kind])).rows.length > 0);
  resumed.resolve();
  assert.equal(await job.result(id), "written");
  assert.equal(await effects(id), 1);
});

test("a branch that outlives a failed SQL step writes nothing", async (t) => {
  const pool = poolFor(t, postgres);
  const resumed = deferred();
  let late: Promise<unknown> | undefined;
  const got = await outcome(new Fixture(t, [node()]), async (run) => {
    const step = run.sqlStep("debit", pool, (tx) => {
      late = resumed.promise.then(() => write(tx, run)).catch((error: unknown) => error);
      return Promise.all([late, Promise.reject(new PermanentError("sold_out"))]);
    });
    await step.catch(() => undefined);
    resumed.resolve();
    return String(await late);
  });
  assert.deepEqual(got, ["Error: the transaction of this SQL step has ended", 0]);
});

test("a SQL step records its title, its arguments and the traceback of a failed run", async (t) => {
  const pool = poolFor(t, postgres);
  const f = new Fixture(t, [node()]);
  let runs = 0;
  const debit = () => assert.ok(++runs > 1);
  const job = f.app.job(f.kind, (run) => run.sqlStep("debit", pool, debit, { backoff, title: "Debit", arguments: 5 }));
  f.work();
  const { id } = await f.app.wait((await job.submit(null)).id);
  const [{ traceback = "", ...retry } = {}, result] = await detailsOf(node(), id);
  const details = { title: "Debit", arguments: "5" };
  assert.deepEqual(retry, { kind: "retry", ...details });
  assert.deepEqual(result, { kind: "result", ...details });
  assert.match(traceback, /at debit .*sqlstep\.test\.js/);
});
