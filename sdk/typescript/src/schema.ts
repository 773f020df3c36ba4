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
  const hint = /expected (date|bigint)/i.test(message) ? " (schemas get stored JSON, and must coerce this type)" : "";
  throw new TypeError(message + hint);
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

function describe({ message, path = [] }: Issue): string {
  const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
  return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
}
