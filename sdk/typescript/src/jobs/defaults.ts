// Records what a schema generates, such as a random or time-based default, so that replays get it too. Spec 9.1.
// What to restore is partly a guess. Only the recorded digests decide whether a replay's value is right.
import { types } from "node:util";
import { codes } from "../values/codes.js";
import { copyOf, Encoded, stringify, unstorable } from "../values/json.js";
import { compare, digestsOf, groupBy, hashOf, isDerived, isFlatList, isScalar, type Leaf } from "../values/leaves.js";
import { isInstance } from "../values/losses.js";
import { hasParts, leavesOf, partAt, type Place, subjectAt, textOf, withParts } from "../values/places.js";
import { findRenamed } from "../values/renames.js";
import { type Schema, validate } from "../values/schema.js";
import type { ValueChecker } from "./attempt.js";
import { displayPath } from "./path.js";

/** A generated part of a value, as it is recorded. */
type Pin = readonly [place: Place, value: unknown, type?: "date"];

interface Recorded {
  parts: Pin[];
  /** The digests of the fields. Another language decodes the value differently, and has its own. */
  typescript?: Record<string, string>;
}

const maxRecordBytes = 1000 << 10;
const maxGuessedTimes = 1000;
/** Smaller numbers are no Unix times. */
const minTimestamp = 1e9;
const daySeconds = 86_400;

/**
 * Returns `decoded`, the schema's output for `stored`, with the generated parts that the job saw first.
 * `path` is that of the call that has the value, or empty for the input.
 * A transform may have derived one part from another, so it restores either all parts or none.
 */
export async function withRecordedDefaults(
  attempt: ValueChecker,
  path: string,
  schema: Schema,
  stored: unknown,
  decoded: unknown,
): Promise<unknown> {
  const { parts, sums, nextPath } = recordedFor(attempt, path);
  // A shuffle may have left a list in its order this time.
  const guardsOrder = (attempt.job.strict === true || !path) && hasList(stored);
  if (sums.size + parts.length === 0 && !guardsOrder && isUnchanged(stored, decoded)) return decoded;
  const again = await validate(schema, copyOf(stored)).catch(() => decoded);
  const restored = restore(decoded, parts);
  const { leaves, hidden } = compare(restored, again, stored);
  const digests = [...digestsOf(leaves)];
  const what = path ? `the value of "${displayPath(path)}"` : "the input";

  const changed = digests.filter(([name, { sum }]) => (sums.get(name) ?? sum) !== sum);
  if (changed[0]) {
    const fields = new Set(changed[0][1].leaves.map(({ field }) => field));
    const [field = ""] = fields.size === 1 ? fields : [];
    const problem = "has changed since the job first read it: undo a change of its schema, or compute it in a step";
    const message = `${what} ${subjectAt(field.split(".").slice(1))}${problem}`;
    if (attempt.job.strict) attempt.fail(codes.stepChanged, message);
    attempt.warnings.add(codes.valueChanged, message);
    // If the items of a list may have moved, a recorded part could go to another item.
    const mayHaveMoved = ({ given }: Leaf) => given !== undefined;
    if (hasList(stored) && changed.some(([, digest]) => digest.leaves.some(mayHaveMoved))) return again;
    return (await decodeWith(schema, stored, parts)) ?? again;
  }

  const news = digests.filter(([name]) => !sums.has(name));
  // A job that has recorded the defaults of its input has accepted them.
  const renamed = !path && news.length > 0 && (await findRenamed(schema, stored, decoded));
  if (renamed) attempt.fail(codes.handlerFailed, `the input ${renamed}, or allow unknown ones, as z.looseObject does`);
  const unchecked = news.flatMap(([, digest]) => digest.leaves);
  if (!unchecked.some((leaf) => leaf.varies || isDerived(leaf)) && !(guardsOrder && sums.size === 0)) return restored;
  const varying = unchecked.filter(({ varies }) => varies);
  const typescript = Object.fromEntries(news.map(([name, { sum }]) => [name, sum]));
  const tryRecord = (chosen: Leaf[]) => record(attempt, nextPath, { parts: chosen.map(pinOf), typescript });
  const unrecordable = varying.find((leaf) => !isRecordable(leaf))?.place;
  const obstacle = leaves.some(({ varies }) => varies) ? (hidden ?? unrecordable) : undefined;
  if (!obstacle) {
    const guessed = hidden ? [] : guessGenerated(unchecked, stored).filter(isRecordable);
    if (tryRecord([...varying, ...guessed]) || tryRecord(varying)) return restored;
  }
  const generated = leaves.find(({ varies }) => varies)?.place;
  const place = obstacle ? (unrecordable ?? generated) : varying[0]?.place;
  if (!place) return restored;
  const holder = hidden?.join(".");
  const reason = holder && holder !== place.join(".") ? `, because "${holder}" may hold a copy` : "";
  const problem = `is different each time that its schema reads it, and cannot be recorded${reason}`;
  const message = `${subjectAt(place)}${problem}: compute it in a step`;
  // It is too late to stop a lenient job that has proceeded with the value.
  const hasProceeded = attempt.journal.calls.some(
    ({ sequence }) => sequence > (attempt.journal.get(path)?.sequence ?? 0),
  );
  if (attempt.job.strict || !hasProceeded) attempt.accept(what, { kind: "lost", message });
  else attempt.warnings.add(codes.valueChanged, `${what} ${message}`);
  return again;
}

/** Only a deploy check does this, because a recorded value may always have had other fields than its schema. */
export async function suspectRenaming(
  attempt: ValueChecker,
  subject: string,
  schema: Schema,
  stored: unknown,
  decoded: unknown,
): Promise<void> {
  const found = await findRenamed(schema, stored, decoded);
  if (found) attempt.journal.renamed = `${subject} ${found}`;
}

/** Gives the recorded parts to the schema as if they had been sent, so that all it derives from them fits. */
async function decodeWith(schema: Schema, stored: unknown, pins: Pin[]): Promise<unknown> {
  const completed = copyOf(stored);
  for (const pin of pins) {
    const [place] = pin;
    const parent = partAt(completed, place.slice(0, -1));
    const key = place.at(-1);
    if (hasParts(parent) && key !== undefined) parent[key] ??= partOf(pin);
  }
  const decoded = await validate(schema, completed).catch(() => undefined);
  return pins.every(([place, value]) => textOf(partAt(decoded, place)) === textOf(value)) ? decoded : undefined;
}

function partOf([, value, type]: Pin): unknown {
  return type ? new Date(value as string) : copyOf(value);
}

function restore(decoded: unknown, pins: Pin[]): unknown {
  const parts = pins.map((pin) => [pin[0], partOf(pin)] as const);
  // A deploy may have given a field another type.
  const fitting = parts.filter(([place, part]) => isSameType(part, partAt(decoded, place)));
  return withParts(decoded, fitting);
}

/** Returns the leaves in which two decodings may have agreed by chance. It avoids constants, which may be secrets. */
function guessGenerated(leaves: Leaf[], stored: unknown): Leaf[] {
  const varying = leaves.filter(({ varies }) => varies);
  const generated = new Set(varying.map(({ field }) => field));
  const moved = new Set(varying.filter(({ given }) => given != null).map(({ field }) => field));
  const isSibling = (leaf: Leaf) => moved.has(leaf.field) || (generated.has(leaf.field) && isDerived(leaf));
  const agreed = leaves.filter(({ varies }) => !varies);
  let times = agreed.filter((leaf) => leaf.given == null && isTime(leaf.value) && !isSibling(leaf));
  if (times.length > 0) {
    // A transform may only have moved or converted a time.
    const given = new Set(Array.from(leavesOf(stored), ([, part]) => instantOf(part)));
    times = times.filter(({ value }) => !given.has(instantOf(value)) && !given.has(Number(instantOf(value)) / 1000));
  }
  const few = [...groupBy(times, ({ field }) => field).values()].filter((group) => group.length <= maxGuessedTimes);
  return agreed.filter(isSibling).concat(few.flat());
}

function isUnchanged(stored: unknown, decoded: unknown): boolean {
  if (!hasParts(decoded)) return decoded === stored;
  if (!hasParts(stored) || isInstance(decoded)) return false;
  return Object.entries(decoded).every(([key, part]) => isUnchanged(partAt(stored, [key]), part));
}

function hasList(json: unknown): boolean {
  return (Array.isArray(json) && json.length > 1) || (hasParts(json) && Object.values(json).some(hasList));
}

function isTime(value: unknown): boolean {
  if (typeof value !== "string") return types.isDate(value) || (typeof value === "number" && value >= minTimestamp);
  const seconds = Number(/\d{10}/.exec(value)?.[0]);
  return /^\d{4}-\d\d-\d\d/.test(value) || Math.abs(seconds - Date.now() / 1000) < daySeconds;
}

function instantOf(value: unknown): unknown {
  return (isTime(value) && new Date(value as string).getTime()) || value;
}

function isSameType(recorded: unknown, current: unknown): boolean {
  return recorded === null || current === null || typeof recorded === typeof current;
}

function isRecordable({ value }: Leaf): boolean {
  return types.isDate(value) ? !Number.isNaN(value.getTime()) : isScalar(value) || isFlatList(value);
}

function pinOf({ place, value }: Leaf): Pin {
  return types.isDate(value) ? [place, value, "date"] : [place, value];
}

/** A value has further records if a deploy has added defaults. */
function recordedFor({ journal }: ValueChecker, path: string) {
  const sums = new Map<string, string>();
  let parts: Pin[] = [];
  for (let number = 1; ; number++) {
    const nextPath = `holdfast.defaults/work.${hashOf(path)} ${number}`;
    const recorded = (journal.outcome(nextPath)?.value ?? journal.defaults.get(nextPath)) as Recorded | undefined;
    if (!recorded) return { parts, sums, nextPath };
    parts = parts.concat(recorded.parts);
    for (const [name, sum] of Object.entries(recorded.typescript ?? {})) sums.set(name, sum);
  }
}

/** Reports whether the cluster can store the record. */
function record(attempt: ValueChecker, path: string, recorded: Recorded): boolean {
  const result = new Encoded(stringify(recorded));
  if (Buffer.byteLength(result.text) > maxRecordBytes || unstorable(result)) return false;
  attempt.recordDefaults(path, result, recorded.parts.length > 0);
  return true;
}
