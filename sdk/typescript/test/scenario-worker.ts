// Interprets the programs of sdk/scenarios/README.md.
import { rejects } from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { type Amounts, Holdfast, PauseKey, PermanentError, RetryableError, type Run } from "holdfast-sdk";
import { type Step, StepError } from "holdfast-sdk";
import { z } from "zod";

type Op = { catch?: boolean } & (
  | {
      op: "step";
      name: string;
      title?: string;
      attempts?: number;
      backoff_ms?: number;
      timeout_ms?: number;
      ops?: Op[];
      limit_keys?: string[];
      estimate?: Amounts;
      once?: boolean;
    }
  | { op: "timer" | "ask"; name: string; ms?: number }
  | { op: "approve"; name: string; ms: number; title: string; value: unknown }
  | { op: "signal"; name: string; ms?: number }
  | { op: "children"; name: string; kind: string; inputs?: unknown[] }
  | { op: "parallel"; branches?: Op[][] }
  | { op: "scope"; name: string; ops?: Op[] }
  | { op: "version"; name: string; latest?: number }
  | { op: "write" | "long"; name: string }
  | { op: "progress" | "echo"; value?: unknown }
  | { op: "exit" }
  | { op: "submit"; kind: string }
  | { op: "block" | "dawdle"; ms?: number }
  | { op: "fail"; code: string; final?: boolean }
  | { op: "swallow" | "continue"; ops?: Op[] }
);

const { SCENARIO_KIND: kind = "", SCENARIO_URL: url = "", SCENARIO_CRON: cron } = process.env;
const schema = z.boolean();

function failure(code: string, final?: boolean): Error {
  return final ? new PermanentError(code) : new RetryableError(code);
}

async function effect(run: Run, name: string, { signal, idempotencyKey: key }: Step, number = 0): Promise<unknown> {
  const body = JSON.stringify({ job: run.id, name, key, number });
  const response = await fetch(url, { method: "POST", headers: { "content-type": "application/json" }, body, signal });
  // Long integers are read as strings, because JSON.parse would round them before the SDK sees them.
  const text = (await response.text()).replace(/(?<=[:,[]\s*)-?\d{16,}(?=\s*[,}\]])/g, '"bigint:$&"');
  const {
    value,
    code,
    final,
    usage,
    pause_key,
    pause_ms = 0,
  } = JSON.parse(text, (_key, field: unknown) =>
    typeof field === "string" && field.startsWith("bigint:") ? BigInt(field.slice("bigint:".length)) : field,
  ) as { value?: unknown; code?: string; final?: boolean; usage?: Amounts; pause_key?: string; pause_ms?: number };
  if (usage) run.reportUsage(usage);
  if (pause_key) throw new PauseKey(pause_key, pause_ms);
  if (code) throw failure(code, final);
  return value;
}

async function interpret(run: Run, ops?: Op[] | null): Promise<unknown[]> {
  const values = [];
  for (const op of ops ?? []) {
    try {
      values.push((await perform(run, op)) ?? null);
    } catch (error) {
      if (!op.catch || !(error instanceof StepError)) throw error;
      values.push({ caught: error.code });
    }
  }
  return values;
}

async function perform(run: Run, op: Op): Promise<unknown> {
  switch (op.op) {
    case "step": {
      const backoff = op.backoff_ms ? { firstMs: op.backoff_ms, longestMs: op.backoff_ms } : undefined;
      const fn = async (step: Step) => {
        const value = await effect(run, op.name, step);
        return op.ops?.length ? interpret(run, op.ops) : value;
      };
      const { title, attempts, timeout_ms: timeoutMs, limit_keys: limitKeys, estimate, once } = op;
      return run.step(op.name, fn, { title, attempts, backoff, timeoutMs, limitKeys, estimate, once });
    }
    case "timer":
      return run.sleep(op.name, op.ms ?? 0);
    case "signal":
      return (await run.waitFor(op.name, { schema, timeoutMs: op.ms || undefined })) ?? "timeout";
    case "ask":
      return run.ask(op.name, (question) => effect(run, op.name, question, question.number), {
        withinMs: op.ms ?? 0,
        schema,
      });
    case "approve":
      return run.ask(op.name, { title: op.title, payload: op.value, schema, validate: true, withinMs: op.ms });
    case "children":
      return run.all(
        (op.inputs ?? []).map((input, i) => run.spawn(`${op.name} ${i}`, op.kind, input, { attempts: 1 })),
      );
    case "parallel":
      return Promise.all((op.branches ?? []).map((ops, i) => run.scope(String(i), () => interpret(run, ops))));
    case "scope":
      return run.scope(op.name, () => interpret(run, op.ops));
    case "version":
      // eslint-disable-next-line @typescript-eslint/no-deprecated
      return run.version(op.name, op.latest ?? 0);
    case "long":
      return run.shouldContinueAsNew(op.name);
    case "continue":
      return run.continueAsNew({ ops: op.ops });
    case "progress":
      return run.progress(op.value);
    case "write":
      return run.stream("out").write(op.name);
    case "echo":
      return op.value;
    case "exit":
      return process.exit(3);
    case "submit":
      return app.submit(op.kind);
    case "block":
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, op.ms ?? 0);
      return null;
    case "dawdle":
      return sleep(op.ms, null);
    case "fail":
      throw failure(op.code, op.final);
    case "swallow":
      return interpret(run, op.ops).catch(() => "swallowed");
  }
}

const app = new Holdfast();
const options = { version: process.env.SCENARIO_VERSION ? 1 : undefined, checkable: !!process.env.SCENARIO_CHECKABLE };
const scenario = app.job(kind, options, async (run, program: { ops?: Op[]; cleanup?: Op[]; deployed?: Op[] }) => {
  const deployed = process.env.SCENARIO_DEPLOYED ? program.deployed : undefined;
  try {
    return await interpret(run, deployed ?? program.ops);
  } catch (error) {
    if (run.cancelReason !== undefined) await run.cleanup(() => interpret(run, program.cleanup));
    throw error;
  }
});
if (cron) scenario.schedule(kind, cron, { ops: [] });
if (process.env.SCENARIO_SUBMIT) {
  const direct = new Holdfast({ nodes: [process.env.SCENARIO_NODES ?? ""] });
  await rejects(direct.submit(kind), { code: "PermissionDenied" });
}

const milliseconds = (text?: string) => (text ? Number(text) : undefined);
await app.work({
  leaseTtlMs: milliseconds(process.env.SCENARIO_LEASE_MS),
  drainTimeoutMs: milliseconds(process.env.SCENARIO_DRAIN_MS),
});
