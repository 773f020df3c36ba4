// The signals that a wait has taken, and that never got to the handler's code. Spec 15.4.
import type { Journal } from "../jobs/journal.js";
import type * as wire from "../values/wire.js";
import type { Frame } from "./context.js";

/** Reports whether a call is a wait that has taken a signal. */
export function isReceipt(call: wire.Call | undefined): boolean {
  return call?.type === "signal" && call.done && !call.error;
}

/** A function gets the values of these futures. */
export function noteDelivery(frame: Frame, futures: readonly { type: string; path: string }[]): void {
  if (frame.returned) return;
  for (const { type, path } of futures) if (type === "signal") frame.delivered.add(path);
}

/** Returns the fields for the record of a step. A receipt may be in flight, so the node picks the waits that have one. */
export function deliveriesOf({ signalWaits, delivered }: Frame): { undelivered?: string[]; delivered?: string[] } {
  const missed = without(signalWaits, delivered);
  const outer = without(delivered, signalWaits);
  return { ...(missed.length > 0 && { undelivered: missed }), ...(outer.length > 0 && { delivered: outer }) };
}

/** Returns the waits of the handler that have taken a signal which it has not got. */
export function undeliveredTo({ signalWaits, delivered }: Frame, journal: Journal): string[] {
  return without(signalWaits, delivered).filter((path) => isReceipt(journal.get(path)));
}

function without(paths: Set<string>, excluded: Set<string>): string[] {
  return [...paths].filter((path) => !excluded.has(path));
}
