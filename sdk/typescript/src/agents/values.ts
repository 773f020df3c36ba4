// Stores the dates, URLs and bytes in a model's response or a tool's output, which JSON alone would change.
import { types } from "node:util";

const tag = "$holdfast";

type Tagged = ["date" | "url" | "bytes" | "buffer", string] | ["object", [string, unknown][]];

/** @internal Anything else becomes the JSON that a model would get. A cycle is left for the step to reject. */
export function pack(value: unknown, outer: readonly object[] = []): unknown {
  if (typeof value === "string") return wellFormed(value);
  if (value instanceof Date && !Number.isNaN(value.getTime())) return { [tag]: ["date", value.toISOString()] };
  if (value instanceof URL) return { [tag]: ["url", value.href] };
  if (value instanceof Uint8Array)
    return { [tag]: [Buffer.isBuffer(value) ? "buffer" : "bytes", Buffer.from(value).toString("base64")] };
  if (value === undefined || typeof value === "function") return undefined;
  if (!Array.isArray(value) && !hasFields(value)) {
    const text = jsonOf(value);
    if (text === undefined) return value;
    const json: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? pack(json) : json;
  }
  if (outer.includes(value)) return value;
  const inner = [...outer, value];
  if (Array.isArray(value)) return value.map((item) => pack(item, inner));
  const entries = Object.entries(value).map(([key, field]) => [wellFormed(key), pack(field, inner)] as const);
  return tag in value ? { [tag]: ["object", entries] } : Object.fromEntries(entries);
}

/** @internal */
export function unpack(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(unpack);
  if (!hasFields(value)) return value;
  const [type, content] = (value[tag] ?? ["object", Object.entries(value)]) as Tagged;
  switch (type) {
    case "date":
      return new Date(content);
    case "url":
      return new URL(content);
    case "bytes":
      return new Uint8Array(Buffer.from(content, "base64"));
    case "buffer":
      return Buffer.from(content, "base64");
    case "object":
      return Object.fromEntries(content.map(([key, field]) => [key, unpack(field)]));
  }
}

/** @internal Returns undefined for a value that JSON cannot hold. */
export function jsonOf(value: unknown): string | undefined {
  try {
    return JSON.stringify(value);
  } catch {
    return undefined;
  }
}

/** A model can end its text with half of a surrogate pair, which a node would reject. */
function wellFormed(text: string): string {
  return Buffer.from(text).toString();
}

/** JSON takes the own fields of an object without `toJSON`, whatever its class, unless it is a boxed primitive. */
function hasFields(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null || types.isBoxedPrimitive(value)) return false;
  return typeof Reflect.get(value, "toJSON") !== "function";
}
