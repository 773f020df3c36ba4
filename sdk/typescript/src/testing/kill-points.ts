// Names the writes in a worker's requests, in the same way in every run of a crash test.
import type * as wire from "../values/wire.js";

/** One attempt's part of a request. */
export interface Part {
  lease: wire.Lease;
  records?: { path?: string }[];
  waits?: { path: string; permit?: object }[];
}

/** What each field of a record stores. The others, such as warnings, depend on timing. */
const records = {
  result: "step",
  large_result: "step",
  failure: "the failure of step",
  timer_ms: "timer",
  signal: "the wait for signal",
  question: "question",
  sent_within_ms: "the sending of question",
  spawn: "child",
  version: "version marker",
  progress: "progress",
  take: "the outcome of",
  fired: "the firing of",
  canceled: "the cancellation",
};
const outcomes = {
  result: "the result",
  large_result: "the result",
  next_input: "the next generation",
  large_next_input: "the next generation",
  failure: "the failure",
};

export function writesIn(method: string, part: Part): string[] {
  if (method === "FinishJobs") return stored(part, outcomes);
  const recorded = (part.records ?? []).flatMap((record) =>
    stored(record, records).map((what) => named(what, record.path)),
  );
  const permits = (part.waits ?? []).filter(({ permit }) => permit);
  return [...recorded, ...permits.map(({ path }) => named("the permit of step", path))];
}

/** Returns the writes with which the node has ended waits. Only its response shows them. */
export function outcomesIn(resolved: wire.Call[] = []): string[] {
  return resolved.filter(({ done }) => done).map(({ path }) => named("the outcome of", path));
}

function stored(message: object, names: Record<string, string>): string[] {
  return Object.entries(names).flatMap(([field, what]) => (field in message ? [what] : []));
}

function named(what: string, path = ""): string {
  // The number of a question, a repeated wait or a turn differs between runs.
  return `${what} ${path.replace(/\/work\.[a-z]+ \d+$|^work\.cancel\/\d+$/, "")}`.trimEnd();
}
