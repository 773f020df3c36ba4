// A handler has only the output of its input's schema. If it passes that on as an input, a transform applies twice.
import { copyOf, type Encoded, parse } from "./json.js";
import { leavesOf, partAt, type Place, subjectAt, textOf, withParts } from "./places.js";
import type { Change } from "./round-trip.js";
import { type Schema, validate } from "./schema.js";

/** A part of a value that a schema has changed, although its output looks like an input. */
export interface Conversion {
  readonly place: Place;
  /** Both are JSON. */
  readonly input: string;
  readonly output: string;
  /** The schema is known to change the output again. Otherwise it has rejected one of the outputs. */
  readonly repeats: boolean;
}

/** Returns the conversions that have made `decoded` of `stored`, except those that do no harm a second time. */
export async function conversionsOf(schema: Schema, stored: unknown, decoded: unknown): Promise<Conversion[]> {
  const changed: Omit<Conversion, "repeats">[] = [];
  for (const [place, before] of leavesOf(stored)) {
    const after = partAt(decoded, place);
    if (after === before || after === undefined) continue;
    const [input, output] = [textOf(before), textOf(after)];
    if (!input || !output || input === output || before === null) continue;
    if (typeof parse(output) === typeof before) changed.push({ place, input, output });
  }
  if (changed.length === 0) return [];
  const outputs = changed.map(({ place, output }) => [place, parse(output)] as const);
  try {
    const again = await validate(schema, withParts(copyOf(stored), outputs));
    const repeated = await validate(schema, copyOf(stored));
    const hasOutput = (value: unknown, { place, output }: (typeof changed)[number]) =>
      textOf(partAt(value, place)) === output;
    // A part that differs even for the same input is generated, like a timestamp, and not converted.
    const converted = changed.filter((each) => !hasOutput(again, each) && hasOutput(repeated, each));
    return converted.map((each) => ({ ...each, repeats: true }));
  } catch {
    return changed.map((each) => ({ ...each, repeats: false }));
  }
}

/** Returns the place at which a new input has an output of these conversions. Items may have moved in their array. */
export function passedOn(conversions: readonly Conversion[], text: string): Place | undefined {
  if (conversions.length === 0) return undefined;
  const keyOf = (place: Place, json?: string) => JSON.stringify([place.filter((key) => !/^\d+$/.test(key)), json]);
  const outputs = new Set(conversions.map(({ place, output }) => keyOf(place, output)));
  for (const { place, input } of conversions) outputs.delete(keyOf(place, input));
  for (const [place, part] of leavesOf(parse(text))) {
    if (outputs.has(keyOf(place, textOf(part)))) return place;
  }
  return undefined;
}

/** Returns the message of a change, which follows the name of the value. */
export function convertedTwice(place: Place): string {
  return `${subjectAt(place)}would be converted twice: move that transform from the input's schema into the handler`;
}

/**
 * Rejects a next input whose schema changes its own output. Nothing shows whether the handler has computed such a
 * field from its own input, which is already converted.
 */
export async function changeOfNextInput(
  schema: Schema,
  { text }: Encoded,
  ofInput: readonly Conversion[],
): Promise<Change | undefined> {
  const conversions = await conversionsOf(schema, parse(text), await validate(schema, parse(text)));
  const place = conversions.find(({ repeats }) => repeats)?.place ?? passedOn(ofInput, text);
  return place && { kind: "wrong", message: convertedTwice(place) };
}
