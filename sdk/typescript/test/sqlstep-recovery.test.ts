// SQL steps across crashes, restores, cancellations and lost leases.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { type Database, type JobOptions, type Run, type StepOptions } from "holdfast-sdk";
import { z } from "zod";
import { call, codeOf, deferred, eventually, Fixture, proxy } from "./helpers.js";
import { inTransaction, poolFor } from "./postgres.js";
import { adapter, effects, node, outcome, postgres, type Tx, write } from "./sql-steps.js";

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

for (const once of [false, true]) {
  test(`SQL step: after a restore, its fingerprint still covers digests, once: ${once}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const pool = poolFor(t, postgres);
    const copyRow = `INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id, fingerprint)
      SELECT $1, $2, path, result, 'restored', fingerprint FROM holdfast_steps WHERE job_id = $3
      ON CONFLICT DO NOTHING`;
    const lost = { id: "", arm: "A" };
    const input = z.object({ arm: z.string().default(() => lost.arm) });
    const job = f.app.job(f.kind, { version: 1, attempts: 1, input }, (run) => {
      const db: Database<Tx> = (body) =>
        inTransaction(pool, (tx) =>
          body(tx, async (text, values) => {
            if (text.includes("holdfast_begin_step")) await postgres.admin.query(copyRow, [values[0], run.id, lost.id]);
            return tx.query(text, values);
          }),
        );
      return run.sqlStep("book", db, () => run.id, { once });
    });
    f.work();
    const submit = async () => f.app.wait((await job.submit({})).id);
    lost.id = (await submit()).id;
    assert.equal((await submit()).result, lost.id);
    lost.arm = "B";
    assert.equal((await submit()).error?.code, "step_changed");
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

test("SQL step: a job that is created again after a restore does not commit again", async (t) => {
  let backupAt = 0;
  const restored = await proxy(t, node(), async ({ method, forward }) => {
    if (method !== "CheckFence") return forward();
    return Response.json({ ...((await (await forward()).json()) as object), restored_from_ms: backupAt });
  });
  const f = new Fixture(t, [restored]);
  const pool = poolFor(t, postgres);
  const job = f.app.job(f.kind, { version: 1, attempts: 1 }, (run) =>
    run.sqlStep("book", pool, (tx) => write(tx, run)),
  );
  f.work();
  const runBesideRow = async (backupInMs: number) => {
    const id = randomUUID();
    const lostRow = `INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id)
      VALUES ($1, $1, 'book', '7', 'the lost cluster')`;
    await postgres.admin.query(lostRow, [id]);
    backupAt = Date.now() + backupInMs;
    await job.submit(null, { id });
    return [(await f.app.wait(id)).error?.code, await effects(id)];
  };
  assert.deepEqual(await runBesideRow(-60_000), ["step_changed", 0]);
  assert.deepEqual(await runBesideRow(60_000), [undefined, 1]);
});
