/** A validator that implements Standard Schema, as those of zod, Valibot and ArkType do. */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type Validation<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Returns the schema's output for a value, or throws a TypeError. Without a schema, any value passes. */
export async function validate<T>(schema: Schema<unknown, T> | undefined, value: unknown): Promise<T> {
  if (!schema) return value as T;
  const result = await schema["~standard"].validate(value);
  if (!result.issues) return result.value;
  // JSON has turned undefined into null.
  const absent = value === null ? await schema["~standard"].validate(undefined) : result;
  if (!absent.issues) return absent.value;
  const message = result.issues.map(describe).join("; ");
  // JSON has no Date, so a schema that has received one does coerce. For a bigint, the message does not tell.
  const mayLackCoercion = /expected (date|bigint)(?!, received date)/i.test(message);
  const hint = mayLackCoercion ? " (schemas get stored JSON, and must coerce this type from a valid value)" : "";
  throw new TypeError(message + hint);
}

/** @internal */
export function isSchema(value: unknown): value is Schema {
  return typeof (value as Partial<Schema> | null | undefined)?.["~standard"]?.validate === "function";
}

/** @internal What `schema: Boolean` stands for. */
export const booleanSchema = {
  "~standard": {
    version: 1,
    validate: (value: unknown) =>
      typeof value === "boolean" ? { value } : { issues: [{ message: "expected true or false" }] },
    jsonSchema: { input: () => ({ type: "boolean" }) },
  },
} as const;

/** The part of Standard JSON Schema that describes what a validator accepts. */
interface Convertible {
  readonly jsonSchema?: { readonly input: (options: { target: string }) => Record<string, unknown> };
}

/** @internal Returns the JSON Schema of a validator's input, or throws if it cannot offer one. */
export function jsonSchemaOf(schema: Schema | undefined): object {
  const converter = (schema?.["~standard"] as Convertible | undefined)?.jsonSchema;
  if (!converter) throw new TypeError("there is no schema that implements Standard JSON Schema");
  const { $schema, ...keywords } = converter.input({ target: "draft-2020-12" });
  // Nodes assume this draft, and the other SDKs do not name it either.
  return $schema === "https://json-schema.org/draft/2020-12/schema" ? keywords : { $schema, ...keywords };
}

// The keywords whose values are schemas, lists of them, or maps of them. Others, such as `default`, may hold any
// value. `not` and `if` are missing because a looser schema in them can make the whole stricter.
const nestingKeywords = ["items", "prefixItems", "contains", "additionalProperties", "propertyNames", "allOf", "anyOf"];
const namingKeywords = ["properties", "$defs", "definitions"];
const typeKeywords = ["type", "enum", "const", "anyOf", "allOf", "$ref"];

/** @internal Returns the JSON Schema for a node's check of answers, which must accept what `validate` does. */
export function checkedJsonSchemaOf(schema: Schema | undefined): unknown {
  const loose = loosened(jsonSchemaOf(schema)) as Record<string, unknown>;
  const mayRejectNull = typeKeywords.some((keyword) => keyword in loose);
  if (!schema || !mayRejectNull || !acceptsOnlyAsAbsent(schema)) return loose;
  // References start at the root.
  const { $schema, $defs, definitions, ...keywords } = loose;
  return { $schema, $defs, definitions, anyOf: [keywords, { type: "null" }] };
}

/** Reports whether `validate` may accept null only because it stands for undefined. */
function acceptsOnlyAsAbsent(schema: Schema): boolean {
  const [absent, empty] = [undefined, null].map((value) => verdictOn(schema, value));
  return absent !== "rejected" && empty !== "accepted";
}

function verdictOn(schema: Schema, value: unknown): "accepted" | "rejected" | "unknown" {
  try {
    const result = schema["~standard"].validate(value);
    if (!("then" in result)) return result.issues ? "rejected" : "accepted";
    result.catch(() => undefined);
    return "unknown";
  } catch {
    return "rejected";
  }
}

/**
 * Leaves patterns and fractional multiples to the validator. A node uses RE2, which has no lookahead, does not get a
 * pattern's flags, and divides without a tolerance, so it would reject the schema or valid answers.
 */
function loosened(jsonSchema: unknown): unknown {
  if (Array.isArray(jsonSchema)) return jsonSchema.map(loosened);
  if (typeof jsonSchema !== "object" || jsonSchema === null) return jsonSchema;
  const { oneOf, patternProperties, ...keywords } = jsonSchema as Record<string, unknown>;
  delete keywords.pattern;
  if (!Number.isInteger(keywords.multipleOf)) delete keywords.multipleOf;
  // It would now apply to the fields that have matched a pattern.
  if (patternProperties) delete keywords.additionalProperties;
  // Without their patterns, several alternatives may match.
  if (oneOf) keywords.anyOf ??= oneOf;
  for (const [keyword, value] of Object.entries(keywords)) {
    if (nestingKeywords.includes(keyword)) keywords[keyword] = loosened(value);
    if (namingKeywords.includes(keyword)) {
      const named = Object.entries(value ?? {}).map(([name, inner]) => [name, loosened(inner)]);
      keywords[keyword] = Object.fromEntries(named);
    }
  }
  return keywords;
}

function describe({ message, path = [] }: Issue): string {
  const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
  return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
}
