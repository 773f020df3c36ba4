// Finds a field that a deploy may have renamed, which would silently get its default.
// docs/guides/deploying-new-code.md has the rules.
import { copyOf } from "./json.js";
import { hasParts, partAt, type Place, textOf, withParts } from "./places.js";
import { type Schema, validate } from "./schema.js";

/** A field that the schema has dropped from an object, and one that it has filled in. */
interface Candidate {
  place: Place;
  dropped: string;
  filled: string;
}

/** Each candidate costs a validation of the whole value. */
const maxCandidates = 100;

/** Describes the first such field. `decoded` is the schema's output for `stored`. */
export async function findRenamed(schema: Schema, stored: unknown, decoded: unknown): Promise<string | undefined> {
  const tried = new Set<string>();
  for (const candidate of candidatesIn(stored, decoded, [])) {
    const { place, dropped, filled } = candidate;
    // The items of a list are alike.
    const pair = JSON.stringify([place.filter((key) => !/^\d+$/.test(key)), dropped, filled]);
    if (tried.has(pair)) continue;
    if (tried.size === maxCandidates) break;
    tried.add(pair);
    if (await acceptsMove(schema, stored, candidate)) {
      const found = `has the field "${dropped}", which its schema lacks, and lacks the field "${filled}"`;
      return `${found}: if it was renamed, keep the old name; if not, declare both fields`;
    }
  }
  return undefined;
}

function* candidatesIn(stored: unknown, decoded: unknown, place: Place): Generator<Candidate> {
  if (!hasParts(stored) || !hasParts(decoded)) return;
  const added = Object.keys(decoded).filter((key) => !Object.hasOwn(stored, key) && decoded[key] !== undefined);
  for (const [key, part] of Object.entries(stored)) {
    if (Object.hasOwn(decoded, key)) {
      yield* candidatesIn(part, decoded[key], [...place, key]);
    } else if (part !== null) {
      for (const filled of added) yield { place, dropped: key, filled };
    }
  }
}

/** Reports whether the schema reads the value under the other name. It does not if a transform makes that field. */
async function acceptsMove(schema: Schema, stored: unknown, { place, dropped, filled }: Candidate): Promise<boolean> {
  const copy = copyOf(stored);
  const { [dropped]: value, ...others } = partAt(copy, place) as Record<string, unknown>;
  const moved = withParts(copy, [[place, { ...others, [filled]: value }]]);
  const output = await validate(schema, moved).catch(() => undefined);
  return textOf(partAt(output, [...place, filled])) === textOf(partAt(stored, [...place, dropped]));
}
