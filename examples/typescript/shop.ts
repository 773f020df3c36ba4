// A worker for `holdfast break`, which handles the jobs of examples/worker/jobs.jsonl. It is correct
// unless --plant adds a bug: see docs/guides/chaos-testing.md.
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Holdfast } from "holdfast-sdk";

const { plant } = parseArgs({ options: { plant: { type: "string" } } }).values;
if (plant !== undefined && !["no-key", "deaf", "clock-id"].includes(plant)) {
  throw new Error(`--plant must be no-key, deaf or clock-id, not "${plant}"`);
}
const payments = process.env.HOLDFAST_EFFECTS ?? "";
if (!payments && !process.env.HOLDFAST_CHECK) {
  throw new Error("HOLDFAST_EFFECTS is not set: run this worker with `holdfast break`");
}

interface Invoice {
  number: number;
}

const app = new Holdfast();

const receipt = app.job<Invoice, string>("receipt", { checkable: true }, () => "sent");

app.job("invoice", { version: 1, checkable: true }, async (run, invoice: Invoice) => {
  await run.step("charge", async ({ signal, idempotencyKey }) => {
    // The key is the same in every attempt, on every worker.
    const headers: Record<string, string> = plant === "no-key" ? {} : { "Idempotency-Key": idempotencyKey };
    const response = await fetch(`${payments}/charge?job=${encodeURIComponent(run.id)}`, {
      method: "POST",
      headers,
      signal,
    });
    if (!response.ok) throw new Error(`the payment service returned ${response.status}`);
    await response.text();
  });
  // The ID is deterministic, so that a replay submits the same job.
  const id = plant === "clock-id" ? `receipt-${process.hrtime.bigint().toString()}` : `${run.id}-receipt`;
  await receipt.submit(invoice, { id, signal: run.signal });
  return "paid";
});

app.job("report", { checkable: true }, async (run) => {
  await sleep(6000, undefined, { signal: plant === "deaf" ? undefined : run.signal }); // simulates the work
  return "written";
});

// A short TTL and drain timeout fit more faults into a run.
await app.work({ leaseTtlMs: 2000, drainTimeoutMs: 1000, reclaim: true });
