// A SQL step of a workflow has its row exactly if the workflow gets its result.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Database, Run, Step } from "holdfast-sdk";
import type pg from "pg";
import { eventually } from "./helpers.js";
import { inTransaction, poolFor, sharedPostgres } from "./postgres.js";
import { aborted, dayMs, decline, Harness, nameOf } from "./workflow-helpers.js";

type Tx = pg.PoolClient;

const h = new Harness();
const { app, service } = h;
const postgres = sharedPostgres("CREATE TABLE bookings (job text, amount integer)");

async function book(tx: Tx, { id }: Run, amount = 1): Promise<number> {
  await tx.query("INSERT INTO bookings VALUES ($1, $2)", [id, amount]);
  return amount;
}

async function booked(id: string): Promise<number[]> {
  const query = "SELECT amount FROM bookings WHERE job = $1 ORDER BY amount";
  return (await postgres.admin.query<{ amount: number }>(query, [id])).rows.map(({ amount }) => amount);
}

/** Returns a database that calls `action` just before or after it commits a booking. */
function intercepted(when: "before" | "after", action: (id: string) => Promise<unknown>): Database<Tx> {
  const ownRows = "SELECT job FROM bookings WHERE xmin = pg_current_xact_id()::xid";
  return async (body) => {
    const id = await inTransaction(postgres.admin, async (tx) => {
      await body(tx, (text, values) => tx.query(text, values));
      const job = (await tx.query<{ job: string }>(ownRows)).rows[0]?.job;
      if (job && when === "before") await action(job);
      return job;
    });
    if (id && when === "after") await action(id);
  };
}

for (const max of [1, 3]) {
  test(`parallel steps commit once, with ${max} connections`, async (t) => {
    const pool = poolFor(t, postgres, { max });
    const id = await h.start(async (run) => {
      const bookOne = (amount: number) => run.sqlStep("book", pool, (tx) => book(tx, run, amount));
      const amounts = await run.map("all", [1, 2, 3], bookOne, { limit: 3 });
      await run.sleep("replay", dayMs);
      return amounts;
    });
    assert.deepEqual(await app.result(id), [1, 2, 3]);
    assert.deepEqual(await booked(id), [1, 2, 3]);
  });
}

test("only the run that succeeds commits, after a retry and a continue", async () => {
  let runs = 0;
  const id = await h.start((run) => {
    const flaky = async (tx: Tx) => {
      await book(tx, run, ++runs);
      if (runs === 1) throw new Error("down");
      return runs === 2 ? decline() : runs;
    };
    return run.sqlStep("book", postgres.admin, flaky, { attempts: 5 });
  });
  assert.match(await h.failure(id), /^declined/);
  await app.continueJob(id);
  assert.deepEqual([await app.result(id), await booked(id)], [3, [3]]);
});

test("a rerun of a step that has committed returns its stored result", async () => {
  service.down = ["pay"];
  const id = await h.start(async (run) => {
    const amount = (await service.step(run, "pay").catch(() => undefined)) ? 2 : 1;
    const result = await run.sqlStep("book", postgres.admin, (tx) => book(tx, run, amount), { input: amount });
    return amount === 2 ? result : decline();
  });
  await h.failure(id);
  service.repair();
  await app.continueJob(id, { rerun: ["pay", "book"], force: true });
  assert.deepEqual([await app.result(id), await booked(id)], [1, [1]]);
});

test("a step that was given up writes nothing, although its function returns", async () => {
  const id = await h.start((run) => {
    const slow = async (tx: Tx, step: Step) => {
      await book(tx, run);
      await app.signal(run.id, "stop", "stopped");
      await aborted(step);
    };
    return run.abortable(() => Promise.race([run.sqlStep("book", postgres.admin, slow), run.waitFor("stop")]));
  });
  assert.deepEqual([await app.result(id), await booked(id)], ["stopped", []]);
  assert.match((await h.entries(id, "interrupted"))[0]?.error?.message ?? "", /not committed/);
});

/** A transaction polls for the lock of a step's row. */
const waitsForLock = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

const mishaps: Record<string, ["before" | "after", (id: string) => Promise<unknown>]> = {
  "its response is lost": ["after", () => Promise.reject(new Error("the connection was reset"))],
  "the lease is lost after it": ["after", (id) => h.revokeLease(id)],
  "the next attempt begins before it": [
    "before",
    async (id) => {
      await h.revokeLease(id);
      await eventually(async () => (await postgres.admin.query(waitsForLock)).rows.length > 0);
    },
  ],
};

for (const [name, [when, mishap]] of Object.entries(mishaps)) {
  test(`a commit precedes a signal, even if ${name}`, async () => {
    const db = intercepted(when, async (id) => {
      service.effects.push("commit");
      await app.signal(id, "stop", "stopped");
      await mishap(id);
    });
    const id = await h.start((run) =>
      Promise.race([run.sqlStep("book", db, (tx) => book(tx, run)), run.waitFor("stop")]),
    );
    assert.deepEqual([await app.result(id), await booked(id), service.effects], [1, [1], ["commit"]]);
  });
}

test("a commit precedes a cancellation, so that a cleanup can undo it", async () => {
  const db = intercepted("after", (id) => app.cancel(id).then(() => h.revokeLease(id)));
  const id = await h.start(async (run) => {
    const amount = await run.sqlStep("book", db, (tx) => book(tx, run));
    await run.waitFor("confirmed").catch(nameOf);
    await run.cleanup(() => run.sqlStep("undo", postgres.admin, (tx) => book(tx, run, -amount)));
  });
  assert.deepEqual([(await app.wait(id)).state, await booked(id)], ["cancelled", [-1, 1]]);
});

test("a row from before a restore is returned only for the same input", async () => {
  const copyRow = `INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id, fingerprint)
    SELECT $1, $2, path, result, 'restored', fingerprint FROM holdfast_steps WHERE job_id = 'lost'
    ON CONFLICT DO NOTHING`;
  const booking = (input: number) => (run: Run) => {
    const db: Database<Tx> = (body) =>
      inTransaction(postgres.admin, (tx) =>
        body(tx, async (text, values) => {
          if (text.includes("holdfast_begin_step")) await postgres.admin.query(copyRow, [values[0], run.id]);
          return tx.query(text, values);
        }),
      );
    return run.sqlStep("book", db, () => run.id, { input });
  };
  await h.result(booking(1), { id: "lost" });
  assert.equal(await h.result(booking(1)), "lost");
  assert.match(await h.failure(await h.start(booking(2))), /^step_changed/);
});
