// The TypeScript teller of the bank workload. jepsen/teller does the same in Go.
// jepsen/history/bank.go describes the transactions that it reads.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast, type Run } from "holdfast-sdk";
import pg from "pg";

interface Transfer {
  serial: string;
  kind: string;
  signals: string[];
}

interface Transaction {
  name: string;
  transfers: Transfer[];
  hold_ms: number;
  roll_back: boolean;
}

const retries = { attempts: 0, backoff: { firstMs: 50, longestMs: 500 } };

const app = new Holdfast();
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 16 });
// A connection that breaks between two queries would otherwise end the process.
const ignore = () => undefined;
pool.on("error", ignore);

function report(type: string, fields: object = {}): void {
  process.stdout.write(`${JSON.stringify({ type, ...fields })}\n`);
}

function post(run: Run, transfer: Transfer, step: string, note: string): Promise<unknown> {
  return run.sqlStep(step, pool, async (tx) => {
    const { rows } = await tx.query<{ post: number }>("SELECT post($1, $2, $3)", [transfer, step, note]);
    return rows[0]?.post;
  });
}

app.job("transfer", { version: 1 }, async (run, transfer: Transfer) => {
  const signals: string[] = [];
  for (const index of transfer.signals.keys()) {
    signals.push(await run.scope(String(index), () => run.waitFor<string>("approval")));
  }
  const debit = await post(run, transfer, "debit", signals.join(" "));
  return post(run, transfer, "credit", JSON.stringify(debit));
});

async function order(tx: pg.PoolClient, transfer: Transfer): Promise<void> {
  const outbox = app.outbox(tx);
  await tx.query("SELECT order_transfer($1)", [transfer]);
  const id = await outbox.submit(transfer.kind, transfer, { ...retries, serialKey: transfer.serial || undefined });
  for (const value of transfer.signals) await outbox.signal(id, "approval", value);
}

async function transact(plan: Transaction): Promise<void> {
  const tx = await pool.connect();
  tx.on("error", ignore);
  try {
    await tx.query("BEGIN");
    for (const transfer of plan.transfers) await order(tx, transfer);
    await sleep(plan.hold_ms);
    await tx.query(plan.roll_back ? "ROLLBACK" : "COMMIT");
  } catch (error) {
    tx.release(true);
    throw error;
  }
  tx.off("error", ignore);
  tx.release();
}

async function serve(): Promise<void> {
  for await (const line of createInterface(process.stdin)) {
    const plan = JSON.parse(line) as Transaction;
    transact(plan).then(
      () => report(plan.roll_back ? "aborted" : "committed", { name: plan.name }),
      (error: unknown) => report("aborted", { name: plan.name, error: String(error) }),
    );
  }
}

report("ready");
void serve();
await app.work({ concurrency: 8, leaseTtlMs: Number(process.env.LEASE_TTL_MS), drainTimeoutMs: 200, exit: true });
