// The workflows of payroll_worker.go. They must keep their calls.
import { Holdfast, PermanentError } from "holdfast-sdk";

const { SCENARIO_KIND: kind = "", SCENARIO_URL: url = "" } = process.env;
const app = new Holdfast();

async function effect(job: string, name: string, key: string): Promise<boolean> {
  const response = await fetch(url, { method: "POST", body: JSON.stringify({ job, name, key }) });
  const { code } = (await response.json()) as { code?: string };
  if (code) throw new PermanentError(code);
  return true;
}

app.workflow(kind, async (run) => {
  const succeeds = (name: string) =>
    run.step(name, (step) => effect(run.id, name, step.idempotencyKey)).catch(() => false);
  const paid = await run.map("people", ["ann", "bob", "eve"], succeeds, { limit: 1 });
  await run.waitFor("go");
  await run.sleep("pause", 1);
  if (!(await succeeds("card"))) await succeeds("invoice");
  await succeeds("report");
  if (paid.includes(false)) throw new PermanentError("partial");
  return paid;
});

app.workflow(`${kind}-saga`, async (run) => {
  const act = (name: string) => run.step(name, (step) => effect(run.id, name, step.idempotencyKey));
  await act("pay");
  try {
    await run.waitFor("go");
    await act("ship");
  } catch (error) {
    await run.cleanup(async () => {
      await act("undo").catch(() => false);
      await act("refund");
    });
    throw error;
  }
});

await app.work();
