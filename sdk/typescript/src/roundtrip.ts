// Finds what a value loses when it is stored as JSON and read back, apart from the conversions that `Stored`
// describes. What JSON cannot hold at all is rejected earlier, by `stringify`.
import { types } from "node:util";
import { type Encoded, parse, stringify } from "./json.js";
import { isError } from "./realm.js";
import { type Schema, validate } from "./schema.js";

/** A difference between a value and what its reader gets. */
export interface Change {
  /** `wrong` is never right. A program may not need what is `lost`, and may not mind an `unstable` schema. */
  readonly kind: "wrong" | "lost" | "unstable";
  /** It follows the name of the value in a sentence. */
  readonly message: string;
}

interface Difference {
  readonly kind: Change["kind"];
  readonly path: string[];
  readonly problem: string;
}

/** Stands for the output of a schema, if there is none. */
const unchecked = Symbol();
const plainData = "convert it to plain data, or give it a toJSON method";

/** Returns the first thing that a value loses. */
export function changeOf(value: unknown, decoded: unknown = unchecked): Change | undefined {
  let found: Difference | undefined;
  try {
    found = compare(value, decoded);
  } catch {
    // A getter or proxy that fails now has not kept the value from being encoded.
  }
  if (!found) return undefined;
  const where = found.path.length > 0 ? `has a field "${found.path.join(".")}" that ` : "";
  return { kind: found.kind, message: where + found.problem };
}

/** Like `changeOf`, for the reader that has a schema. It throws if the schema rejects the stored value. */
export async function changeThrough(schema: Schema, value: unknown, encoded: Encoded): Promise<Change | undefined> {
  const decoded = await validate(schema, parse(encoded.text));
  const change = changeOf(value, decoded);
  const text = textOf(decoded);
  if (change || text === encoded.text) return change;
  if (text === textOf(await validate(schema, parse(encoded.text)))) return undefined;
  const message = "is different each time that its schema reads it: set random and time-based defaults yourself";
  return { kind: "unstable", message };
}

function compare(value: unknown, decoded: unknown): Difference | undefined {
  if (typeof value === "function" || typeof value === "symbol")
    return lost(`is a ${typeof value}, and becomes null: use data instead`);
  if (typeof value !== "object" || value === null) return undefined;
  if (types.isDate(value)) return compareDate(value, decoded);

  const prototype = Reflect.getPrototypeOf(value);
  const revived = isInstance(decoded) && Reflect.getPrototypeOf(decoded) === prototype;
  if (revived && textOf(decoded) !== textOf(value)) {
    return lost(`is ${nameOf(value)} that its schema changes again: use the schema's input instead of its output`);
  }
  // The JSON of a Buffer is long, and has only numbers.
  if (revived || Buffer.isBuffer(value)) return undefined;
  if ("toJSON" in value && typeof value.toJSON === "function") {
    const json = (value as { toJSON(): unknown }).toJSON();
    return typeof json === "object" && json !== null ? compareContent(json, decoded) : undefined;
  }
  return compareContent(value, decoded);
}

function compareDate(date: Date, decoded: unknown): Difference | undefined {
  if (!Number.isNaN(date.getTime())) return undefined;
  if (!types.isDate(decoded)) return lost("is an invalid Date, and becomes null: use a valid one, or null");
  return { kind: "wrong", path: [], problem: "is an invalid Date, which its schema reads as a valid one" };
}

function compareContent(value: object, decoded: unknown): Difference | undefined {
  const isArray = Array.isArray(value);
  const keys = Object.keys(value);
  const loss = isArray ? lossOfArray(keys) : lossOfObject(value);
  if (loss) return lost(`is ${nameOf(value)}, and loses ${loss}: ${plainData}`);

  const fields = typeof decoded === "object" && decoded !== null ? decoded : undefined;
  for (const key of keys) {
    const field = (value as Record<string, unknown>)[key];
    // `Stored` omits methods, and a schema leaves out what its reader does not need.
    if ((typeof field === "function" && !isArray) || (fields && !(key in fields))) continue;
    const found = compare(field, fields ? Reflect.get(fields, key) : unchecked);
    found?.path.unshift(key);
    if (found) return found;
  }
  return undefined;
}

/** The indexes of an array come before its other keys. */
function lossOfArray(keys: string[]): string | undefined {
  const last = keys.at(-1);
  return last === undefined || /^\d+$/.test(last) ? undefined : `its property "${last}"`;
}

function lossOfObject(value: object): string | undefined {
  if (Symbol.iterator in value || Symbol.asyncIterator in value) {
    if (types.isStringObject(value)) return undefined;
    return types.isTypedArray(value) ? "its type and length" : "its items";
  }
  if (!isInstance(value)) return undefined;
  if (isError(value)) return Object.keys(value).includes("message") ? undefined : "its message";
  if (types.isRegExp(value)) return "its pattern";
  return lossOfClass(Reflect.getPrototypeOf(value));
}

const lossesByClass = new WeakMap<object, string | undefined>();

function lossOfClass(prototype: object | null): string | undefined {
  if (!prototype || !Reflect.getPrototypeOf(prototype)) return undefined;
  if (!lossesByClass.has(prototype)) {
    lossesByClass.set(prototype, lossOfMembers(prototype) ?? lossOfClass(Reflect.getPrototypeOf(prototype)));
  }
  return lossesByClass.get(prototype);
}

function lossOfMembers(prototype: object): string | undefined {
  for (const [key, member] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
    if (member.get) return `its getter "${key}"`;
  }
  // Only the source of a class shows its private fields.
  const field = /\bthis\.(#\w+)\b(?!\()/.exec(String(prototype.constructor));
  return field ? `its private field "${field[1] ?? ""}"` : undefined;
}

/** Reports whether a value is an object of a class. It also knows the plain objects of other realms. */
function isInstance(value: unknown): value is object {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return false;
  const prototype = Reflect.getPrototypeOf(value);
  return prototype !== null && Reflect.getPrototypeOf(prototype) !== null;
}

function nameOf(value: object): string {
  const name = (value as { constructor?: { name?: string } }).constructor?.name;
  return name ? `an instance of ${name}` : "an object";
}

function lost(problem: string): Difference {
  return { kind: "lost", path: [], problem };
}

/** The output of a schema need not have a JSON form. */
function textOf(value: unknown): string | undefined {
  try {
    return stringify(value);
  } catch {
    return undefined;
  }
}
