import { codes } from "../values/codes.js";
import { stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { scopesOf } from "./path.js";

const longCalls = 1000;
const longBytes = 2 << 20;

/** What is known about the steps and waits of a job, by their paths. */
export class Journal {
  readonly #calls = new Map<string, wire.Call>();
  /** The paths of the outcomes that `#bytes` counts, and of those that it has yet to count. */
  readonly #measured = new Set<string>();
  readonly #unmeasured: string[] = [];
  #bytes = 0;
  /** The paths of earlier attempts that a replay is expected to reach, and has not reached yet. */
  readonly unreached = new Set<string>();
  /** For a deploy check: a value whose field seems to have been renamed. */
  renamed: string | undefined;
  /** The outcomes of those paths, in the order of the journal. */
  readonly inherited: wire.Call[];
  /** The steps and scopes around those paths, whether or not the replay has reached them. */
  readonly enclosing = new Set<string>();
  /** The generated defaults that this run of the handler has recorded, which may not be stored yet. */
  readonly defaults = new Map<string, unknown>();
  lastFailure: wire.Call | undefined;
  /** Combines those of the signals and answers that waits have taken. Spec 14.4. */
  fingerprint = 0n;

  constructor(entries: wire.Call[]) {
    for (const entry of entries) this.merge(entry);
    // A replay does not enter a step that is done, and enters only the last round of a question.
    const skipped = (scope: string) => this.outcome(scope) !== undefined || this.get(scope)?.type === "question";
    // Names that start with "work." belong to groups, which the handler does not name, or to package work.
    const expected = [...this.#calls.values()].filter(
      ({ path }) => !/(^|\/)work\.[^/]*$/.test(path) && ![...scopesOf(path)].some(skipped),
    );
    for (const { path } of expected) {
      this.unreached.add(path);
      for (const scope of scopesOf(path)) this.enclosing.add(scope);
    }
    this.inherited = expected.filter((call) => call.done).sort((a, b) => a.sequence - b.sequence);
  }

  get calls(): wire.Call[] {
    return [...this.#calls.values()];
  }

  get(path: string): wire.Call | undefined {
    return this.#calls.get(path);
  }

  outcome(path: string): wire.Call | undefined {
    const call = this.#calls.get(path);
    return call?.done ? call : undefined;
  }

  /** The code alone does not tell an interruption, because a step or child can fail with any code. */
  isInterruption({ path, code }: { path: string; code: string }): boolean {
    const outcome = this.outcome(path);
    return code === codes.interrupted && (outcome?.error?.code !== code || outcome.interrupted === true);
  }

  /** Adds to a step's path the number of the question that it sends. Spec 9.3. */
  keyPath(step: string): string {
    for (const scope of scopesOf(step)) {
      const call = this.get(scope);
      if (call?.numbers_keys) return `${step}\n${call.number}`;
    }
    return step;
  }

  /** Returns the encoded size of the values of all outcomes. */
  valueBytes(): number {
    for (const path of this.#unmeasured.splice(0)) {
      const outcome = this.outcome(path);
      if (!outcome || this.#measured.has(path)) continue;
      this.#measured.add(path);
      this.#bytes += outcome.large_value?.size ?? Buffer.byteLength(stringify(outcome.value));
    }
    return this.#bytes;
  }

  /** Reports whether the job should continue as new. */
  isLong(): boolean {
    return this.valueBytes() >= longBytes || this.#measured.size >= longCalls;
  }

  merge(news: wire.Call): wire.Call {
    if (news.fingerprint && !this.get(news.path)?.fingerprint) this.fingerprint ^= BigInt(news.fingerprint);
    // The error of a run that was retried is not part of a later outcome.
    const call = { ...this.#calls.get(news.path), ...news, error: news.error };
    if (news.error && news.type === undefined) call.interrupted = true;
    this.#calls.set(call.path, call);
    if (call.done) this.#unmeasured.push(call.path);
    if (call.done && call.error && call.sequence > (this.lastFailure?.sequence ?? 0)) this.lastFailure = call;
    return call;
  }
}
