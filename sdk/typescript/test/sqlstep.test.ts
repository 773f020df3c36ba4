import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { type Database, PermanentError, type Run } from "holdfast-sdk";
import type pg from "pg";
import { z } from "zod";
import { deferred, detailsOf, Fixture, proxy } from "./helpers.js";
import { inTransaction, poolFor } from "./postgres.js";
import { adapter, backoff, effects, node, outcome, postgres, type Tx, write } from "./sql-steps.js";

const maxResultBytes = 1016 * 1024;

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

  test(`SQL step, ${driver}: a deferred trigger gets the function's search path`, async (t) => {
    const db = open(t);
    const asTenant = async (tx: Tx, run: Run) => {
      await write(tx, run);
      await tx.query(`CREATE TEMP TABLE audited (n int);
        CREATE FUNCTION pg_temp.audit() RETURNS trigger LANGUAGE plpgsql AS
          'BEGIN ASSERT current_setting(''search_path'') = ''tenant''; RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED
          FOR EACH ROW EXECUTE FUNCTION pg_temp.audit();
        INSERT INTO audited VALUES (1);
        SET LOCAL search_path = tenant`);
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

// Covers G22.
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
