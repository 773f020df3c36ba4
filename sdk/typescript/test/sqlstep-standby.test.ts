// SQL steps in a database whose synchronous standby is missing.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Database } from "holdfast-sdk";
import type pg from "pg";
import { eventually, Fixture, sharedNode } from "./helpers.js";
import { inTransaction, poolFor, sharedPostgres } from "./postgres.js";

const node = sharedNode();
// Only a transaction that raises synchronous_commit waits for the standby.
const postgres = sharedPostgres("", "synchronous_standby_names=*", "synchronous_commit=local");

/** Returns the ID of a backend whose commit is waiting for the standby. */
async function waitingCommit(other = 0): Promise<number> {
  const waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND pid <> $1";
  let pid = 0;
  await eventually(async () => {
    pid = (await postgres.admin.query<{ pid: number }>(waiting, [other])).rows[0]?.pid ?? 0;
    return pid !== 0;
  });
  return pid;
}

for (const driver of ["pg", "another driver"]) {
  test(`SQL step: its row is trusted only once the standby has it, with ${driver}`, async (t) => {
    const pool = poolFor(t, postgres);
    // The adapter leaves the errors of a terminated connection to the application.
    pool.on("connect", (client) => client.on("error", () => undefined)).on("error", () => undefined);
    const adapter: Database<pg.PoolClient> = (body) =>
      inTransaction(pool, (tx) => body(tx, (text, values) => tx.query(text, values)));
    const db: Database<pg.PoolClient> = driver === "pg" ? pool : adapter;
    let calls = 0;
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, (run) => run.sqlStep("count", db, () => ++calls, { attempts: 1 }));
    f.work();
    const { id } = await job.submit(null);
    const first = await waitingCommit();
    await postgres.admin.query("SELECT pg_terminate_backend($1)", [first]);
    const second = await waitingCommit(first);
    const { state } = await f.app.get(id);
    // To the worker, this looks like the standby's response.
    await postgres.admin.query("SELECT pg_cancel_backend($1)", [second]);
    assert.deepEqual([state, await job.result(id), calls], ["running", 1, 1]);
  });
}

test("SQL step: it raises synchronous_commit only from off and local, and only for itself", async (t) => {
  const pool = poolFor(t, postgres);
  const levelOf = async (db: pg.Pool | pg.PoolClient) =>
    (await db.query<{ level: string }>("SELECT current_setting('synchronous_commit') AS level")).rows[0]?.level;
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { version: 1 }, (run) => run.sqlStep("read", pool, (tx) => levelOf(tx)));
  f.work();
  const levels = { off: "on", local: "on", remote_write: "remote_write", remote_apply: "remote_apply" };
  for (const [ofSession, ofStep] of Object.entries(levels)) {
    await pool.query(`SET synchronous_commit = '${ofSession}'`);
    const { id } = await job.submit(null);
    await postgres.admin.query("SELECT pg_cancel_backend($1)", [await waitingCommit()]);
    assert.deepEqual([await job.result(id), await levelOf(pool)], [ofStep, ofSession]);
  }
});
