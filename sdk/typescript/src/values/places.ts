// Compares the input and the outputs of a schema, place by place.
import { types } from "node:util";
import { stringify } from "./json.js";
import { isInstance } from "./losses.js";

/** The keys that lead to a part of a value. */
export type Place = readonly string[];

/** Returns undefined if the value has no such part. */
export function partAt(value: unknown, place: Place): unknown {
  let part = value;
  for (const key of place) part = hasParts(part) && Object.hasOwn(part, key) ? part[key] : undefined;
  return part;
}

/** An object that writes its own JSON, such as a Date, counts as one value. */
export function hasParts(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && typeof Reflect.get(value, "toJSON") !== "function";
}

/** Yields the places that have no parts, with their values. */
export function* leavesOf(value: unknown, place: Place = [], seen = new Set<object>()): Generator<[Place, unknown]> {
  if (!hasParts(value)) {
    yield [place, value];
  } else if (!seen.has(value) && !types.isTypedArray(value)) {
    seen.add(value);
    for (const [key, part] of Object.entries(value)) yield* leavesOf(part, [...place, key], seen);
  }
}

/** Returns a value with other parts. It copies plain data, which may be frozen or be a schema's shared default. */
export function withParts(root: unknown, parts: Iterable<readonly [Place, unknown]>): unknown {
  const copies = new Set<object>();
  function replace(value: unknown, [key, ...rest]: Place, part: unknown): unknown {
    if (key === undefined) return part;
    if (!hasParts(value) || !Object.hasOwn(value, key)) return value;
    const copy = isInstance(value) || copies.has(value) ? value : shallowCopyOf(value);
    copies.add(copy);
    Reflect.set(copy, key, replace(value[key], rest, part));
    return copy;
  }
  let result = root;
  for (const [place, part] of parts) result = replace(result, place, part);
  return result;
}

function shallowCopyOf(value: object): object {
  return Array.isArray(value) ? Array.from(value) : { ...value };
}

/** Returns the start of what a message says about a place. It follows the name of the whole value. */
export function subjectAt(place: Place): string {
  return place.length > 0 ? `has a field "${place.join(".")}" that ` : "";
}

/** The output of a schema need not have a JSON form. */
export function textOf(value: unknown): string | undefined {
  try {
    return stringify(value);
  } catch {
    return undefined;
  }
}
