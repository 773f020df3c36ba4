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

function describe({ message, path = [] }: Issue): string {
  const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
  return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
}
