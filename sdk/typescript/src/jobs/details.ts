// The display name and the arguments of a step, which never fail it. Spec 16.4.
import { stringify } from "../values/json.js";

const maxTitleBytes = 256;
const maxArgumentsBytes = 1 << 10;

/** The fields of a step's record that only help a person to debug the job. */
export interface Details {
  title?: string;
  arguments?: string;
}

export function detailsOf(options: { title?: unknown; arguments?: unknown }): Details {
  const { title, arguments: values } = options;
  const details: Details = {};
  if (title != null) details.title = shorten(typeof title === "string" ? title : jsonOf(title), maxTitleBytes);
  if (values !== undefined) details.arguments = shorten(jsonOf(values), maxArgumentsBytes);
  return details;
}

/** util.inspect would show more, including what a `toJSON` method hides. */
function jsonOf(value: unknown): string {
  try {
    return stringify(value);
  } catch {
    return "<not JSON>";
  }
}

/** Leaves enough for the node to see that it has to cut. Passing through UTF-8 replaces unpaired surrogates. */
function shorten(text: string, maxBytes: number): string {
  return Buffer.from(text.slice(0, maxBytes + 1)).toString();
}
