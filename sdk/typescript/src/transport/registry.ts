// Calls the Registry service, for the operations that the job API lacks.
import { HoldfastError } from "../values/errors.js";
import type { Transport } from "./transport.js";

const closeTimeoutMs = 1000;

/**
 * Applies a write once, however often the transport has to send it. Each write gets its own client session, because
 * these writes are rare, and a shared session would need renewing.
 */
export async function writeOnce<T>(
  transport: Transport,
  method: string,
  request: object,
  signal: AbortSignal | undefined,
): Promise<T> {
  const opened = await transport.call<{ session_id: string }>("OpenSession", {}, signal).catch((cause: unknown) => {
    if (!(cause instanceof HoldfastError)) throw cause;
    // The write itself has not been sent.
    throw new HoldfastError(cause.code, cause.message, { definite: true, cause });
  });
  const session = { id: opened.session_id, sequence: 1, floor: 1 };
  try {
    return await transport.call<T>(method, { ...request, session }, signal);
  } finally {
    // A session that stays open expires by itself.
    await transport.send("CloseSession", opened, closeTimeoutMs, signal).catch(() => undefined);
  }
}

/** Yields the items of a paginated list, which each page has in `field`. */
export async function* listed<T>(
  transport: Transport,
  method: string,
  request: object,
  field: string,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, void, undefined> {
  let token = "";
  do {
    const page = await transport.call<Record<string, unknown>>(method, { ...request, page: { token } }, signal);
    for (const item of page[field] as T[]) {
      signal?.throwIfAborted();
      yield item;
    }
    token = page.next_page_token as string;
  } while (token);
}

/** Rejects a misspelled option, which would otherwise select or change more than the caller means to. */
export function checkNames(call: string, options: object, known: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => name !== "signal" && !known.includes(name));
  if (unknown !== undefined) throw new TypeError(`${call} has no option "${unknown}": use ${known.join(", ")}`);
}
