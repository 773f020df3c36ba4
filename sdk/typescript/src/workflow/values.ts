// Encodes what a workflow stores, and decodes what it gets, by the rules for a strict job.
import { suspectRenaming, withRecordedDefaults } from "../jobs/defaults.js";
import { isRecord } from "../values/amounts.js";
import { codes } from "../values/codes.js";
import { conversionsOf } from "../values/conversions.js";
import { StepError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { copyOf, encode, type Encoded, parse, stringify } from "../values/json.js";
import { hashOf } from "../values/leaves.js";
import { isInstance } from "../values/losses.js";
import { type Schema, validate } from "../values/schema.js";
import type { Call } from "./calls.js";
import { asSchema } from "./clock.js";
import type { Identity } from "./items.js";
import type { Workflow } from "./workflow.js";

const itemDigestLength = 12;

/** Returns the delivered value of a call, or throws its error. */
export function valueOf(workflow: Workflow, call: Call): Promise<unknown> {
  return call.schema ? asSchema(() => decode(workflow, call)) : decode(workflow, call);
}

async function decode(workflow: Workflow, { path, schema, outcome }: Call): Promise<unknown> {
  if (outcome?.error) throw new StepError(outcome.path, outcome.error.code, outcome.error.message);
  const stored = outcome?.value;
  if (outcome?.large_value) outcome.value = undefined; // it is read only once, and should not stay in memory
  if (!schema) return copyOf(stored);
  const subject = `the recorded value of "${path}"`;
  const decoded = await validate(schema, copyOf(stored)).catch((error: unknown) =>
    workflow.fail(codes.stepChanged, `${subject} does not match its schema: ${describe(error)}`),
  );
  if (workflow.job.checking) await suspectRenaming(workflow, subject, schema, stored, decoded);
  return withRecordedDefaults(workflow, path, schema, stored, decoded);
}

export async function inputOf(workflow: Workflow, schema: Schema | undefined, stored: unknown): Promise<unknown> {
  if (!schema) return copyOf(stored);
  // The attempt is retried, because a deploy can fix the schema.
  const decoded = await validate(schema, copyOf(stored)).catch((error: unknown) => {
    throw new TypeError(`the input does not match its schema: ${describe(error)}`);
  });
  workflow.conversions = await conversionsOf(schema, stored, decoded);
  return withRecordedDefaults(workflow, "", schema, stored, decoded);
}

/** Encodes a value, and fails the job if it can never be stored. */
export function encodeOrFail(workflow: Workflow, what: string, value: unknown, maxBytes?: number): Encoded {
  try {
    return encode(value, maxBytes);
  } catch (error) {
    return workflow.fail(codes.outputRefused, `${what} cannot be stored: ${describe(error)}`);
  }
}

/** Identifies the input of a step or child. The order of fields does not count, and nor do those that are null. */
export function digestOf(input: unknown): string {
  return hashOf(stringify(normalized(parse(stringify(input)))));
}

export function identityOf(item: unknown): Identity {
  try {
    const kind = isInstance(item) ? "instance" : typeof item === "object" ? "data" : "scalar";
    return { digest: digestOf(item).slice(0, itemDigestLength), kind };
  } catch {
    return { digest: "", kind: "instance" };
  }
}

function normalized(json: unknown): unknown {
  if (Array.isArray(json)) return json.map(normalized);
  if (!isRecord(json)) return json;
  const names = Object.keys(json).filter((name) => json[name] !== null);
  return Object.fromEntries(names.sort().map((name) => [name, normalized(json[name])]));
}
