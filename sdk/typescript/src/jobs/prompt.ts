// What a person sees of a question. Spec 16.1.
import { inspect } from "node:util";
import { codes } from "../values/codes.js";
import { difference } from "../values/difference.js";
import { describe } from "../values/failure.js";
import { Encoded, maxDepth, parse, stringify, unstorable } from "../values/json.js";
import { changeOf } from "../values/round-trip.js";
import { checkedJsonSchemaOf, isSchema, jsonSchemaOf, type Schema } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { ValueChecker } from "./attempt.js";
import type { Step } from "./steps.js";

export interface AskOptions {
  /** After this time, the cluster rejects answers, and the call throws a StepError with the code `no_answer`. */
  withinMs: number;
  /** One line of at most 1 KiB. */
  title?: string;
  /**
   * What the question is about, as JSON of at most 256 KiB. Compute it from the job's input and the results of
   * steps: a replay that passes another one fails the attempt with `step_changed`.
   */
  payload?: unknown;
  /** The JSON Schema of the answer, from which the console draws a form. By default it is derived from `schema`. */
  jsonSchema?: object;
  /** Makes the cluster reject an answer that does not match the JSON Schema. */
  validate?: boolean;
  /**
   * Only these people, groups or credentials may answer: 1 to 32 full names, such as `group/corp/finance`. It needs
   * TLS or a test cluster with `answerAs`.
   */
  approvers?: readonly string[];
  /** Runs as a step, and passes on the `number` that `Holdfast.answer` takes, for example in a mail. */
  send?: (question: Step & { readonly number: number }) => unknown;
}

const maxApprovers = 32;
const fullName = /^(token|certificate|session|(oidc|group)\/[^/]+)\/./;
const maxTitleBytes = 1 << 10;
const maxPayloadBytes = 256 << 10;
const maxSchemaBytes = 64 << 10;
/** The journal's entry and its prompt add a level each. */
const maxLevels = maxDepth - 2;

/** @internal Returns the prompt to record with a new question, if it has one. */
export function promptOf(
  attempt: ValueChecker,
  path: string,
  options: AskOptions,
  schema: Schema | undefined,
): wire.Prompt | undefined {
  const { title, payload, jsonSchema, validate } = options;
  if (!schema && !validate) {
    const advice = 'pass `schema: Boolean` or a validator, or the answer "no" would pass for an approval';
    attempt.warnings.add(codes.answerUnchecked, `a question has no schema: ${advice}`);
  }
  const given = Boolean(title) || payload !== undefined || jsonSchema !== undefined || Boolean(validate);
  const prompt = orInvalid(attempt, path, () => encodePrompt(options, schema));
  if (prompt.payload) attempt.accept(`the payload of question "${path}"`, changeOf(payload));
  return given || prompt.schema || prompt.approvers ? prompt : undefined;
}

/** @internal Returns the prompt for the round after a rejected answer, which a deploy may have changed. */
export function nextPromptOf(
  attempt: ValueChecker,
  path: string,
  { jsonSchema, validate, approvers }: AskOptions,
  schema: Schema | undefined,
): wire.Prompt {
  // An empty one is sent too, because it replaces the schema of the first round.
  return orInvalid(attempt, path, () => encodePrompt({ jsonSchema, validate, approvers }, schema));
}

/** @internal Fails the job for a schema that would reject every answer. */
export function checkSchema(attempt: ValueChecker, path: string, schema: unknown): void {
  if (schema === undefined || isSchema(schema)) return;
  const advice = "use one such as z.string(), or pass a JSON Schema as the option jsonSchema";
  attempt.fail(codes.invalidStep, `question "${path}": its schema is neither Boolean nor a validator: ${advice}`);
}

/** @internal Fails the attempt if a question was asked about something else, because its answer does not apply. */
export function checkPayload(attempt: ValueChecker, path: string, payload: unknown, moreAdvice = ""): void {
  const recorded = attempt.journal.get(path)?.payload;
  if (recorded === undefined || payload === undefined) return;
  const text = orInvalid(attempt, path, () => jsonOf("payload", payload).text);
  const where = difference("payload", recorded, parse(text));
  if (!where) return;
  const advice = "deploy the code that asked it, and keep the payload the same in every replay";
  attempt.fail(
    codes.stepChanged,
    `question "${path}" was asked with another ${where}, so its answer does not apply: ${advice}${moreAdvice}`,
  );
}

/** @internal Says why a value cannot be the payload of a question, or returns undefined. */
export function payloadFault(payload: unknown): string | undefined {
  try {
    encodeField("payload", payload, maxPayloadBytes);
    return undefined;
  } catch (error) {
    return describe(error);
  }
}

/** @internal Returns a copy. An empty list is an error, because the cluster would let anyone answer. */
export function checkApprovers(names: unknown, option = "approvers"): string[] | undefined {
  if (names === undefined) return undefined;
  if (!Array.isArray(names) || names.length === 0 || names.length > maxApprovers)
    throw new TypeError(`${option} must be an array of 1 to ${maxApprovers} names, got ${inspect(names)}`);
  return Array.from(names, (name: unknown) => {
    if (typeof name === "string" && fullName.test(name)) return name;
    const forms = "oidc/ALIAS/NAME, group/ALIAS/GROUP or token/NAME";
    throw new TypeError(`the approver ${inspect(name)} needs a full name, such as ${forms}`);
  });
}

function orInvalid<T>(attempt: ValueChecker, path: string, encode: () => T): T {
  try {
    return encode();
  } catch (error) {
    return attempt.fail(codes.invalidStep, `question "${path}": ${describe(error)}`);
  }
}

/** A node checks all this too, but it may have to reject the whole request, with the records of other steps. */
function encodePrompt(options: Partial<AskOptions>, schema: Schema | undefined): wire.Prompt {
  const { title, payload, jsonSchema, validate = false } = options;
  if (typeof validate !== "boolean") throw new TypeError(`validate must be true or false, got ${inspect(validate)}`);
  return {
    title: title === undefined ? undefined : encodeTitle(title),
    payload: payload === undefined ? undefined : encodeField("payload", payload, maxPayloadBytes),
    schema: jsonSchema === undefined ? deriveSchema(schema, validate) : encodeSchema(jsonSchema),
    validated: validate || undefined,
    approvers: checkApprovers(options.approvers),
  };
}

function encodeTitle(title: unknown): string {
  if (typeof title !== "string") throw new TypeError(`its title must be a string, not ${typeof title}`);
  const bytes = Buffer.from(title);
  if (bytes.length > maxTitleBytes) {
    const advice = "put the rest into its payload";
    throw new RangeError(`its title has ${bytes.length} bytes, and the limit is ${maxTitleBytes}: ${advice}`);
  }
  // Passing through UTF-8 replaces unpaired surrogates.
  return bytes.toString();
}

/** A schema that only draws a form is not worth failing a job for. */
function deriveSchema(schema: Schema | undefined, validated: boolean): Encoded | undefined {
  try {
    return encodeSchema(validated ? checkedJsonSchemaOf(schema) : jsonSchemaOf(schema));
  } catch (cause) {
    if (!validated) return undefined;
    throw new TypeError("validate needs the option jsonSchema, because none can be derived", { cause });
  }
}

function encodeSchema(jsonSchema: unknown): Encoded {
  const encoded = encodeField("JSON Schema", jsonSchema, maxSchemaBytes);
  if (!encoded.text.startsWith("{")) throw new TypeError("its JSON Schema must be an object");
  // The fields of a validator would pass for a JSON Schema that accepts other values. Zod's output has a hidden one.
  if ("~standard" in (jsonSchema as object) && !("$schema" in (jsonSchema as object)))
    throw new TypeError("its jsonSchema is a validator: pass that as the option schema");
  return encoded;
}

function encodeField(name: string, value: unknown, maxBytes: number): Encoded {
  const encoded = jsonOf(name, value);
  const bytes = Buffer.byteLength(encoded.text);
  const fault = bytes > maxBytes ? `has ${bytes} bytes, and the limit is ${maxBytes}` : unstorable(encoded, maxLevels);
  if (fault) throw new RangeError(`its ${name} ${fault}`);
  return encoded;
}

function jsonOf(name: string, value: unknown): Encoded {
  try {
    return new Encoded(stringify(value));
  } catch (cause) {
    throw new TypeError(`its ${name} is not JSON`, { cause });
  }
}
