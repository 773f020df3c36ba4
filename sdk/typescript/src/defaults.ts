// Records what a schema generates, such as a random or time-based default, so that replays get it too. Spec 9.1.
import { createHash } from "node:crypto";
import { isDeepStrictEqual, types } from "node:util";
import type { Attempt } from "./attempt.js";
import { handled } from "./context.js";
import { copyOf, Encoded, parse, stringify, unstorable } from "./json.js";
import { isInstance } from "./losses.js";
import { displayPath } from "./path.js";
import { hasParts, leavesOf, partAt, type Place, subjectAt, textOf, withParts } from "./places.js";
import { type Schema, validate } from "./schema.js";

/** A generated part of a value, as it is recorded. */
type Pin = readonly [place: Place, value: unknown, type?: "date"];

interface Differences {
  generated: Place[];
  /** The place of an object that may hold a copy of a generated part, where it cannot be replaced. */
  hidden?: Place | undefined;
}

const maxRecordBytes = 1000 << 10;
/** Smaller numbers are no Unix times. */
const minTimestamp = 1e9;

/**
 * Returns `decoded`, the schema's output for `stored`, with the generated parts that the job saw first.
 * `path` is that of the call that has the value, or empty for the input.
 * A transform may have derived one part from another, so it restores either all parts or none.
 */
export async function withRecordedDefaults(
  attempt: Attempt,
  path: string,
  schema: Schema,
  stored: unknown,
  decoded: unknown,
): Promise<unknown> {
  const { generated, hidden } = await generatedIn(schema, stored, decoded);
  const { pins, nextPath } = recordedFor(attempt, path);
  const known = new Set(pins.map(([place]) => JSON.stringify(place)));
  const news = generated.filter((place) => !known.has(JSON.stringify(place)));
  if (pins.length + news.length === 0) return decoded;
  const unrecorded = hidden ?? (news.length > 0 ? record(attempt, nextPath, news, decoded) : undefined);
  if (unrecorded) {
    const problem = "is different each time that its schema reads it, and cannot be recorded: compute it in a step";
    const what = path ? `the value of "${displayPath(path)}"` : "the input";
    attempt.accept(what, { kind: "lost", message: subjectAt(unrecorded) + problem });
    return decoded;
  }
  const parts = pins.map(([place, value, type]) => [place, type ? new Date(value as string) : copyOf(value)] as const);
  // A deploy may have given a field another type.
  const fitting = parts.filter(([place, part]) => isSameType(part, partAt(decoded, place)));
  return withParts(decoded, fitting);
}

/** Constants are left out. They are common, each record costs a write, and one may be a secret. */
async function generatedIn(schema: Schema, stored: unknown, decoded: unknown): Promise<Differences> {
  if (isUnchanged(stored, decoded)) return { generated: [] };
  const again = await validate(schema, copyOf(stored)).catch(() => decoded);
  const places: Place[] = [];
  const seen = new Set<object>();
  let hidden: Place | undefined;
  let given: Set<unknown> | undefined;
  // A transform may only have moved a time to another place.
  function isGiven(time: unknown): boolean {
    given ??= new Set(Array.from(leavesOf(stored), ([, part]) => instantOf(part)));
    return given.has(instantOf(time));
  }
  function visit(place: Place, first: unknown, second: unknown): void {
    if (mayHideDifference(first, second)) hidden ??= place;
    if (hasParts(first) && hasParts(second) && !isFlatList(first, second)) {
      if (seen.has(first)) return;
      seen.add(first);
      for (const key of Object.keys(first)) visit([...place, key], first[key], second[key]);
    } else if (first !== second && textOf(first) !== textOf(second)) {
      places.push(place);
    } else if (isTime(first) && partAt(stored, place) == null && !isGiven(first)) {
      places.push(place); // the clock need not have advanced between the two
    }
  }
  visit([], decoded, again);
  return { generated: places, hidden };
}

/** Closures and private fields cannot be inspected, and no place leads to a key or into a collection. */
function mayHideDifference(first: unknown, second: unknown): boolean {
  if (first === second) return false;
  if (typeof first === "function") return true;
  if (!hasParts(first) || !hasParts(second) || isFlatList(first, second)) return false;
  if (types.isMap(first) || types.isSet(first) || types.isTypedArray(first)) return !isDeepStrictEqual(first, second);
  return isInstance(first) || !isDeepStrictEqual(Object.keys(first), Object.keys(second));
}

function isUnchanged(stored: unknown, decoded: unknown): boolean {
  for (const [place, part] of leavesOf(decoded)) {
    if (part !== partAt(stored, place)) return false;
  }
  return true;
}

/** Such a list is recorded as a whole, because its length may vary too. */
function isFlatList(...values: unknown[]): boolean {
  return values.every((value) => Array.isArray(value) && value.every(isScalar));
}

function isScalar(value: unknown): boolean {
  return value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
}

function isTime(value: unknown): boolean {
  if (typeof value === "string") return /^\d{4}-\d\d-\d\d/.test(value);
  return types.isDate(value) || (typeof value === "number" && value >= minTimestamp);
}

function instantOf(value: unknown): unknown {
  return isTime(value) ? new Date(value as string).getTime() : value;
}

function isSameType(recorded: unknown, current: unknown): boolean {
  return recorded === null || current === null || typeof recorded === typeof current;
}

/** A value has further records if a deploy has added defaults. */
function recordedFor({ journal }: Attempt, path: string): { pins: Pin[]; nextPath: string } {
  const hash = createHash("sha256").update(path).digest("hex").slice(0, 16);
  let pins: Pin[] = [];
  for (let number = 1; ; number++) {
    const nextPath = `holdfast.defaults/work.${hash} ${number}`;
    const recorded = (journal.outcome(nextPath)?.value ?? journal.defaults.get(nextPath)) as Pin[] | undefined;
    if (!recorded) return { pins, nextPath };
    pins = pins.concat(recorded);
  }
}

/** Records all places, or else returns one that cannot be recorded. */
function record(attempt: Attempt, path: string, places: Place[], decoded: unknown): Place | undefined {
  const pins: Pin[] = [];
  for (const place of places) {
    const part = partAt(decoded, place);
    if (types.isDate(part) && part.toJSON()) pins.push([place, part, "date"]);
    else if (isScalar(part) || isFlatList(part)) pins.push([place, part]);
    else return place;
  }
  const result = new Encoded(stringify(pins));
  if (!attempt.job.traced || Buffer.byteLength(result.text) > maxRecordBytes || unstorable(result)) return places[0];
  if (attempt.recording && !attempt.checking) {
    const value = parse(result.text);
    attempt.journal.defaults.set(path, value);
    // No step starts before it is stored. The node does not echo the value, which a restart needs.
    void handled(attempt.exchange.record({ path, result }).then((call) => (call.value ??= value)));
  }
  return undefined;
}
