// A first program: it submits an order, approves it, and runs a worker until the order is done.
// Start `holdfast dev`, and see docs/guides/typescript.md for how to run it.
import { Holdfast, PermanentError } from "holdfast-sdk";

const app = new Holdfast();

// A workflow does its I/O in steps: see docs/guides/workflows.md.
const order = app.workflow("order", async (run, { total }: { total: number }) => {
  const payment = await run.step("charge", ({ idempotencyKey }) => charge(total, idempotencyKey));
  // The job holds no worker while it waits, and it does not charge again when it resumes.
  const approved = await run.waitFor<boolean>("approve", { timeoutMs: 3 * 24 * 3600 * 1000 });
  if (!approved) throw new PermanentError("not_approved");
  return { payment };
});

function charge(total: number, idempotencyKey: string): string {
  console.log(`charging ${total} with key ${idempotencyKey}`);
  return "payment-1";
}

const shutdown = new AbortController();
const worker = app.work({ reclaim: true, signal: shutdown.signal });
if (process.env.HOLDFAST_CHECK) await worker; // `holdfast job check` needs only the worker
try {
  const { id } = await order.submit({ total: 20 });
  await app.signal(id, "approve", true);
  console.log(`order completed: ${JSON.stringify(await order.result(id))}`);
} finally {
  shutdown.abort();
  await worker;
}
