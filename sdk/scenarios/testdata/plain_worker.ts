// The handlers of plain_worker.go. They must keep their calls.
import { Holdfast, PermanentError, type Run, type Step, StepError } from "holdfast-sdk";

const { SCENARIO_URL: url = "" } = process.env;
const people = ["ann", "bob", "eve"];

async function effect(run: Run, name: string, { signal, idempotencyKey: key }: Step): Promise<string> {
  const response = await fetch(url, { method: "POST", body: JSON.stringify({ job: run.id, name, key }), signal });
  const { value, code } = (await response.json()) as { value: string; code?: string };
  if (code) throw new PermanentError(code);
  return value;
}

function step(run: Run, name: string, signal?: AbortSignal): Promise<string> {
  return run.step(name, (context) => effect(run, name, context), { signal });
}

async function charge(run: Run): Promise<string> {
  await run.waitFor("go");
  return step(run, "charge");
}

const shapes: Record<string, (run: Run) => Promise<string[]>> = {
  async sequence(run) {
    const first = await step(run, "first");
    await run.sleep("pause", 1);
    return [first, await step(run, "second"), await charge(run)];
  },

  async map(run) {
    const values = await run.map("people", people, (name) => step(run, name), { limit: 2 });
    return [...values, await charge(run)];
  },

  "open-map"(run) {
    const pay = async (name: string) => {
      const value = await step(run, name);
      return name === "bob" ? charge(run) : value;
    };
    return run.map("people", people, pay, { limit: 2 });
  },

  async overlap(run) {
    const finished: string[] = [];
    const branch = async (name: string) => finished.push(await step(run, name));
    await Promise.all([branch("slow"), branch("fast")]);
    return [...finished, await charge(run)];
  },

  async nested(run) {
    const outer = async (context: Step) => [await effect(run, "outer", context), await step(run, "inner")];
    const values = await run.step("outer", outer);
    return [...values, await charge(run)];
  },

  "open-nested"(run) {
    return run.step("outer", async () => [await step(run, "inner"), await charge(run)]);
  },

  async timeout(run) {
    const signal = AbortSignal.timeout(1000);
    const value = await step(run, "hang", signal).catch((error: unknown) => {
      if (!(error instanceof StepError) || error.code !== "interrupted") throw error;
      return step(run, "fallback");
    });
    return [value, await charge(run)];
  },
};

const app = new Holdfast();
for (const [shape, handler] of Object.entries(shapes)) {
  app.job(`typescript-${shape}-v0`, handler);
  app.job(`typescript-${shape}-v1`, { version: 1 }, handler);
}
await app.work();
