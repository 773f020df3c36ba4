// Finds how a value changes when it is stored as JSON and read back, apart from the conversions that `Stored`
// describes. What JSON cannot hold at all is rejected earlier, by `stringify`.
import { types } from "node:util";
import { codes } from "./codes.js";
import { PermanentError } from "./errors.js";
import { encode, type Encoded, maxLargeBytes, parse } from "./json.js";
import { isInstance, lossOf } from "./losses.js";
import { subjectAt, textOf } from "./places.js";
import { type Schema, validate } from "./schema.js";

/** A difference between a value and what its reader gets. */
export interface Change {
  /** What is `wrong` is read as another value. A program may not need what is `lost`. */
  readonly kind: "wrong" | "lost";
  /** It follows the name of the value in a sentence. */
  readonly message: string;
}

/**
 * A part of a value that may have changed. It is `lossy` as JSON, or a schema has `coerced` the null that stands for
 * it, has `rounded` a bigint to a number, or has `revived` it as an object of the same class with other content.
 * A `boxed` number is not finite.
 */
interface Suspect {
  readonly how: "lossy" | "coerced" | "rounded" | "revived" | "boxed";
  readonly path: readonly string[];
  readonly problem: string;
}

/** Stands for the output of a schema, if there is none. */
const none = Symbol();

/** Returns the first thing that a value loses. With `keepsBytes`, the caller stores a Uint8Array in its own way. */
export function changeOf(value: unknown, { keepsBytes = false } = {}): Change | undefined {
  const [suspect] = suspectsOf(value, none, keepsBytes);
  return suspect && changeFor(suspect);
}

/** Like `changeOf`, for the reader that has a schema. It throws if the schema rejects the stored value. */
export async function changeThrough(schema: Schema, value: unknown, encoded: Encoded): Promise<Change | undefined> {
  const decoded = await validate(schema, parse(encoded.text));
  const suspects = suspectsOf(value, decoded);
  if (suspects.length === 0) return undefined;
  const text = textOf(decoded);
  const direct = await outputOf(schema, value);
  const again = text === undefined ? none : await outputOf(schema, parse(text));
  const confirmed = suspects.filter((suspect) => isConfirmed(suspect, decoded, direct, again));
  const worst = confirmed.find(({ how }) => isWrong(how)) ?? confirmed[0];
  return worst && changeFor(worst);
}

/** Encodes the result or the next input of a job. */
export async function encodeResult(what: string, value: unknown, schema: Schema | undefined) {
  try {
    const encoded = encode(value, maxLargeBytes);
    return { encoded, change: schema ? await changeThrough(schema, value, encoded) : changeOf(value) };
  } catch (cause) {
    throw new PermanentError(codes.outputRefused, `${what} cannot be stored`, { cause });
  }
}

/** Throws for the change of a value that a client is about to send. */
export function rejectChange(what: string, change: Change | undefined): void {
  if (change) throw new TypeError(`${what} ${change.message}`);
}

/** `direct` is the schema's output for the value itself, and `again` that for its own stored output. */
function isConfirmed({ how, path }: Suspect, decoded: unknown, direct: unknown, again: unknown): boolean {
  const [got, expected] = [partOf(decoded, path), partOf(direct, path)];
  switch (how) {
    case "lossy":
      // A schema may leave out what is lost anyway.
      return expected !== none && (isInstance(expected) || textOf(expected) !== textOf(got));
    case "coerced":
      // A default is the same with and without JSON.
      return expected === none ? types.isDate(got) && got.getTime() === 0 : (expected ?? null) === null;
    case "rounded":
    case "boxed":
      return true;
    case "revived":
      // To strip, sort or normalize a second time does no harm.
      return again !== none && textOf(partOf(again, path)) !== textOf(got);
  }
}

function suspectsOf(root: unknown, decodedRoot: unknown, keepsBytes = false): Suspect[] {
  const suspects: Suspect[] = [];
  const path: string[] = [];
  const suspect = (how: Suspect["how"], problem: string) => suspects.push({ how, path: [...path], problem });

  function visit(value: unknown, decoded: unknown): void {
    const nulled = nameIfNulled(value);
    if (nulled) {
      if (decoded !== none && decoded != null) {
        suspect("coerced", `is ${nulled}, which its schema reads as a value: use null, and a nullable schema`);
      }
      if (value !== undefined) suspect("lossy", `is ${nulled}, and becomes null: use valid data, or null`);
    }
    if (typeof value === "bigint" && decoded === Number(value) && !holdsExactly(decoded, value)) {
      suspect("rounded", "is a bigint that its schema rounds: read it as a bigint or a string");
    }
    if (typeof value !== "object" || value === null || types.isDate(value) || Buffer.isBuffer(value)) return;
    if (keepsBytes && value instanceof Uint8Array) return;
    if (isInstance(decoded) && Reflect.getPrototypeOf(decoded) === Reflect.getPrototypeOf(value)) {
      if (textOf(decoded) === textOf(value)) return;
      suspect("revived", `is ${nameOf(value)} that its schema changes again: use the schema's input, not its output`);
      return;
    }
    const json =
      "toJSON" in value && typeof value.toJSON === "function" ? (value as { toJSON(): unknown }).toJSON() : value;
    if (types.isNumberObject(json) && !Number.isFinite(+json)) suspect("boxed", `is ${+json}, and becomes null`);
    if (typeof json === "object" && json !== null) visitContent(json, decoded);
  }

  function visitContent(value: object, decoded: unknown): void {
    const keys = Object.keys(value);
    const loss = lossOf(value, keys);
    if (loss) suspect("lossy", `is ${nameOf(value)}, and loses ${loss}: use plain data, or add a toJSON method`);
    const isArray = Array.isArray(value);
    const fields = typeof decoded === "object" && decoded !== null ? decoded : undefined;
    for (const key of keys) {
      // Without a schema, the first suspect is the answer.
      if (decodedRoot === none && suspects.length > 0) return;
      const field = (value as Record<string, unknown>)[key];
      const omitted = !isArray && (field === undefined || typeof field === "function");
      if (omitted || (fields && !(key in fields))) continue;
      path.push(key);
      visit(field, fields ? Reflect.get(fields, key) : none);
      path.pop();
    }
  }

  try {
    visit(root, decodedRoot);
  } catch {
    // A getter or proxy that fails now has not kept the value from being encoded.
  }
  return suspects;
}

function holdsExactly(number: number, integer: bigint): boolean {
  return Number.isFinite(number) && BigInt(number) === integer;
}

/** Names a value that is stored as null. */
function nameIfNulled(value: unknown): string | undefined {
  if (value === undefined) return "undefined";
  if (typeof value === "number" && !Number.isFinite(value)) return String(value);
  if (typeof value === "function" || typeof value === "symbol") return `a ${typeof value}`;
  return typeof value === "object" && types.isDate(value) && Number.isNaN(value.getTime())
    ? "an invalid Date"
    : undefined;
}

function nameOf(value: object): string {
  const name = (value as { constructor?: { name?: string } }).constructor?.name;
  return name && name !== "Object" ? `an instance of ${name}` : "an object";
}

function isWrong(how: Suspect["how"]): boolean {
  return how === "coerced" || how === "boxed";
}

function changeFor({ how, path, problem }: Suspect): Change {
  return { kind: isWrong(how) ? "wrong" : "lost", message: subjectAt(path) + problem };
}

function outputOf(schema: Schema, value: unknown): Promise<unknown> {
  return validate(schema, value).catch(() => none);
}

function partOf(value: unknown, path: readonly string[]): unknown {
  let part = value;
  try {
    for (const key of path) part = typeof part === "object" && part !== null ? Reflect.get(part, key) : none;
    return part;
  } catch {
    // A getter in the output of a schema may throw, and the handler need not read it.
    return none;
  }
}
