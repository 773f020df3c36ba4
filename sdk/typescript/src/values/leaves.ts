// Takes a schema's output apart, compares it with a second one, and digests its fields. Spec 9.1.
import { createHash } from "node:crypto";
import { isDeepStrictEqual, types } from "node:util";
import { isInstance } from "./losses.js";
import { hasParts, partAt, type Place, textOf } from "./places.js";

/** A part that has no parts, a list of scalars, or the length of another list. */
export interface Leaf {
  readonly place: Place;
  /** Its place without indexes, which the items of a list have in common. */
  readonly field: string;
  readonly value: unknown;
  readonly text: string;
  /** What the stored JSON has at its place. */
  readonly given: unknown;
  /** The second decoding has another value. */
  readonly varies: boolean;
}

export interface Digest {
  readonly leaves: Leaf[];
  readonly sum: string;
}

const maxFields = 100;

/** `hidden` is the place of an object that may hold a copy of a generated part, where it cannot be replaced. */
export function compare(decoded: unknown, again: unknown, stored: unknown): { leaves: Leaf[]; hidden?: Place } {
  const found: { leaves: Leaf[]; hidden?: Place } = { leaves: [] };
  const seen = new Set<object>();
  let cycles = 0;
  function visit(place: Place, field: string, value: unknown, other: unknown, given: unknown): void {
    const content = contentOf(value);
    if (content ? differsInside(value, other) : hasDifferentGetter(value, other)) {
      found.hidden ??= place;
      found.leaves.push({ place, field, value, text: "", given, varies: true });
      return;
    }
    if (!content && mayHideDifference(value, other)) found.hidden ??= place;
    if (!content && (!hasParts(value) || isFlatList(value) || types.isTypedArray(value))) {
      const text = leafText(value);
      found.leaves.push({ place, field, value, text, given, varies: value !== other && text !== leafText(other) });
      return;
    }
    const whole = value as object;
    // Decoding has not made an instance that both have, such as a database client.
    if (value === other && isInstance(value)) return;
    if (seen.has(whole)) {
      found.hidden ??= place;
      cycles++;
      return;
    }
    seen.add(whole);
    const earlierCycles = cycles;
    if (content) visit(place, field, content, contentOf(other), given);
    const isList = Array.isArray(value);
    if (isList) found.leaves.push({ place, field, value, text: String(value.length), given, varies: false });
    for (const [key, part] of content ? [] : Object.entries(whole)) {
      visit([...place, key], isList ? field : `${field}.${key}`, part, partAt(other, [key]), partAt(given, [key]));
    }
    // An object that is in two places has to be restored in both.
    if (cycles === earlierCycles) seen.delete(whole);
  }
  visit([], "", decoded, again, stored);
  return found;
}

/** Reports whether decoding has added or changed it. */
export function isDerived({ value, text, given }: Leaf): boolean {
  if (Array.isArray(value) && !isFlatList(value)) return !Array.isArray(given) || given.length !== value.length;
  return value !== given && text !== leafText(given);
}

/** Each field has a digest, which is named by its places, so that it is compared only for the same ones. */
export function digestsOf(leaves: Leaf[]): Map<string, Digest> {
  // The keys may be data.
  const hasMany = groupBy(leaves, ({ field }) => field).size > maxFields;
  // The depth keeps the length of a list apart from its items.
  const groups = groupBy(leaves, ({ field, place }) => `${place.length}${hasMany ? "" : field}`);
  const digests = new Map<string, Digest>();
  for (const group of groups.values()) {
    const places = group.map(({ place }) => place.join("."));
    const lines = group.map(({ place, text }) => `${place.join(".")} ${text}`);
    digests.set(hashOf(places.sort().join("\n")), { leaves: group, sum: hashOf(lines.sort().join("\n")) });
  }
  return digests;
}

export function groupBy(leaves: Leaf[], keyOf: (leaf: Leaf) => string): Map<string, Leaf[]> {
  const groups = new Map<string, Leaf[]>();
  for (const leaf of leaves) {
    const group = groups.get(keyOf(leaf)) ?? [];
    group.push(leaf);
    groups.set(keyOf(leaf), group);
  }
  return groups;
}

export function hashOf(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 16);
}

/** Such a list is recorded as a whole, because its length may vary too. */
export function isFlatList(value: unknown): boolean {
  return Array.isArray(value) && value.every(isScalar);
}

export function isScalar(value: unknown): boolean {
  return value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
}

/** Returns the parts of a Map, a Set or an object that writes its own JSON. They cannot be replaced. */
function contentOf(value: unknown): object | undefined {
  if (types.isMap(value) && [...value.keys()].every((key) => typeof key === "string")) {
    return Object.fromEntries(value as Map<string, unknown>);
  }
  if (types.isMap(value) || types.isSet(value)) return [...value];
  if (typeof value !== "object" || hasParts(value) || types.isTypedArray(value)) return undefined;
  const json: unknown = JSON.parse(textOf(value) ?? "null");
  return hasParts(json) ? json : undefined;
}

function differsInside(first: unknown, second: unknown): boolean {
  return first !== second && leafText(first) !== leafText(second);
}

/** Only a getter shows a private field. One that differs from itself reads something else, such as the clock. */
function hasDifferentGetter(first: unknown, second: unknown): boolean {
  if (first === second || !isInstance(first) || !hasParts(first) || !isInstance(second)) return false;
  for (let type = Reflect.getPrototypeOf(first); type; type = Reflect.getPrototypeOf(type)) {
    for (const [key, property] of Object.entries(Object.getOwnPropertyDescriptors(type))) {
      if (!("get" in property) || key === "__proto__") continue;
      const before = getterText(first, key);
      if (before !== getterText(second, key) && before === getterText(first, key)) return true;
    }
  }
  return false;
}

function getterText(instance: object, key: string): string | undefined {
  try {
    return leafText(Reflect.get(instance, key));
  } catch {
    return undefined;
  }
}

function leafText(value: unknown): string {
  const isCollection = types.isMap(value) || types.isSet(value) || types.isTypedArray(value);
  return textOf(isCollection ? Array.from(value as Iterable<unknown>) : (value ?? null)) ?? typeof value;
}

/** Closures and private fields cannot be inspected, and no place leads to a key. */
function mayHideDifference(first: unknown, second: unknown): boolean {
  if (first === second) return false;
  if (typeof first === "function") return true;
  if (!hasParts(first) || !hasParts(second) || isFlatList(first)) return false;
  if (types.isTypedArray(first)) return !isDeepStrictEqual(first, second);
  return isInstance(first) || !isDeepStrictEqual(Object.keys(first), Object.keys(second));
}
