// Compares the payload of a question with the recorded one. Spec 16.1.

/**
 * Returns the path of the first difference between two JSON values, if there is one. A field that only one has
 * does not count if it is empty, so that a deploy can add an optional field to a type.
 */
export function difference(path: string, a: unknown, b: unknown): string | undefined {
  if (isObject(a) && isObject(b)) return fieldDifference(path, a, b);
  if (Array.isArray(a) && Array.isArray(b) && a.length === b.length) return itemDifference(path, a, b);
  return a === b ? undefined : path;
}

function fieldDifference(path: string, a: object, b: object): string | undefined {
  // A map has no inherited fields, such as "constructor".
  const ofA = new Map<string, unknown>(Object.entries(a));
  const ofB = new Map<string, unknown>(Object.entries(b));
  const all = new Map([...ofA, ...ofB]);
  for (const name of [...all.keys()].sort()) {
    if (ofA.has(name) !== ofB.has(name) && isEmpty(all.get(name))) continue;
    const where = difference(`${path}.${name}`, ofA.get(name), ofB.get(name));
    if (where) return where;
  }
  return undefined;
}

function itemDifference(path: string, a: unknown[], b: unknown[]): string | undefined {
  for (const [i, item] of a.entries()) {
    const where = difference(`${path}[${i}]`, item, b[i]);
    if (where) return where;
  }
  return undefined;
}

function isEmpty(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  return isObject(value) ? Object.values(value).every(isEmpty) : !value;
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
