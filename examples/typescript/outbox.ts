// Submits a job in the transaction that inserts an order, and writes the order's invoice exactly once.
// Start `holdfast dev` and `holdfast outbox run --from "$DATABASE_URL"`, and see docs/guides/sql-transactions.md.
import { Holdfast } from "holdfast-sdk";
import pg from "pg";

const app = new Holdfast();
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// Without a listener, an idle connection that the server closes would crash the process.
pool.on("error", (error) => console.warn(error.message));

// region step
const invoice = app.job("invoice", { version: 1, checkable: true }, (run, { order }: { order: number }) =>
  // After a crash, the replay reads the result from the database instead of inserting again.
  run.sqlStep("insert", pool, (tx) => insert(tx, "INSERT INTO invoices (order_id) VALUES ($1) RETURNING id", order)),
);
// endregion

async function placeOrder(total: number): Promise<{ order: number; job: string }> {
  // region submit
  const tx = await pool.connect();
  try {
    await tx.query("BEGIN");
    const order = await insert(tx, "INSERT INTO orders (total) VALUES ($1) RETURNING id", total);
    // The job exists if and only if the order commits.
    const job = await app.outbox(tx).submit(invoice, { order });
    await tx.query("COMMIT");
    return { order, job };
  } catch (error) {
    await tx.query("ROLLBACK");
    throw error;
  } finally {
    tx.release();
  }
  // endregion
}

async function insert(tx: pg.PoolClient, statement: string, value: number): Promise<number> {
  const { rows } = await tx.query<{ id: number }>(statement, [value]);
  return Number(rows[0]?.id);
}

// `holdfast job check` needs only the worker, and must not change the database.
if (process.env.HOLDFAST_CHECK) {
  await app.work({ reclaim: true });
  process.exit();
}

await pool.query(`CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, total integer NOT NULL);
  CREATE TABLE IF NOT EXISTS invoices (id serial PRIMARY KEY, order_id integer NOT NULL REFERENCES orders)`);
const shutdown = new AbortController();
const worker = app.work({ reclaim: true, signal: shutdown.signal });
try {
  const { order, job } = await placeOrder(20);
  const number = await app.outbox(pool).result(invoice, job);
  console.log(`order ${order} has invoice ${number}`);
} finally {
  shutdown.abort();
  await worker;
  await pool.end();
}
