// Counts effects outside the engine. It sees what workflow code sees, the runs of functions, the database and the node.
import { inspect } from "node:util";
import { type Entry, isFromCall, type Start } from "./journal.js";
import type { Finish, Permits } from "./node.js";
import type { Trial } from "./trial.js";
import { type Effect, type Event, type Span, stepKinds } from "./world.js";

export const hungMs = 10_000;
const kindsWithEffects: string[] = [...stepKinds, "question"];

/** How often each thing has happened, which shows what the trials cover. */
export class Counts extends Map<string, number> {
  add(name: string): void {
    this.set(name, (this.get(name) ?? 0) + 1);
  }
}

/** Checks what has to hold at every moment of an attempt. */
export class AttemptWatch {
  readonly events: Event[] = [];
  readonly running = new Set<{ path: string; abortedAt: number }>();
  readonly awaited = new Map<string, Span>();
  /** For each call with an outcome, the calls that were still awaited when that arrived. */
  readonly losers = new Map<string, string[]>();
  knowsOfCancellation = false;
  readonly #trial: Trial;
  readonly #called = new Map<string, Event["kind"]>();
  readonly #givenUpAt = new Map<string, number>();
  readonly #returned = new Set<string>();

  constructor(trial: Trial) {
    this.#trial = trial;
  }

  observe(event: Event, halted: boolean): void {
    this.#trial.oracle.expect(!halted, "workflow code ran after the end of its attempt", event);
    this.events.push(event);
    if (event.what === "called") this.#called.set(event.path, event.kind);
    if (event.what === "gave up") this.#givenUpAt.set(event.path, this.#trial.clock.now);
    if (event.what !== "called" && this.awaited.delete(event.path)) this.#waitEnds(event);
  }

  #waitEnds({ what, kind, path, at }: Event): void {
    if (what === "gave up" || kind === "timeout") return;
    // The inputs of a write share its time, and were chosen before the waits that their turns begin.
    const losers = [...this.awaited].flatMap(([other, { from, to }]) => (from < at && at <= to ? other : []));
    this.losers.set(path, losers);
  }

  /** A SQL step starts before its function does, with the wait for its row. */
  runBegins(path: string): void {
    if (this.#called.get(path) === "sql") this.#stepStarts(path);
  }

  #stepStarts(path: string): void {
    const { oracle, node } = this.#trial;
    oracle.expect(this.#called.has(path), "a step ran without a call", path);
    oracle.expect(!this.#givenUpAt.has(path), "a step started after it was given up", path);
    oracle.expect(
      !this.#busy().some((other) => this.#givenUpAt.has(other)),
      "a step overtook one that was given up",
      path,
    );
    if (this.knowsOfCancellation) oracle.expect(node.journal.has("canceled"), "a step preceded the cancellation", path);
  }

  async runFunction(effect: Effect, signal: AbortSignal, fn: () => Promise<number>): Promise<number> {
    const { oracle, clock } = this.#trial;
    const { kind, path } = effect;
    if (this.#called.get(path) !== "sql") this.#stepStarts(path);
    oracle.countEffect(effect);
    const run = { path, abortedAt: Infinity };
    signal.addEventListener("abort", () => (run.abortedAt = clock.now));
    this.running.add(run);
    const result = await fn().finally(() => this.running.delete(run));
    if (signal.aborted) return result;
    oracle.expect((this.#givenUpAt.get(path) ?? Infinity) >= clock.now, "a step was given up but not aborted", path);
    if (kind !== "sql" && kind !== "question") this.#returned.add(path);
    return result;
  }

  /** Returns the paths of the functions that have neither returned nor hung. */
  #busy(): string[] {
    const { now } = this.#trial.clock;
    return [...this.running].filter(({ abortedAt }) => now < abortedAt + hungMs).map(({ path }) => path);
  }

  suspends(permits: Permits): void {
    this.#trial.counts.add("suspensions");
    this.#leaves([...permits].filter(([path, { granted }]) => granted || this.#givenUpAt.has(path)));
  }

  finishes({ failure, workflow }: Finish): void {
    this.#trial.oracle.expect(!failure || workflow !== undefined, "an attempt failed", failure);
    this.#leaves([...this.#trial.node.permits]);
  }

  #leaves(permits: unknown[]): void {
    const { oracle, node } = this.#trial;
    oracle.expectNone(permits, "a permit was left");
    oracle.expectNone(this.#busy(), "the job left while a function was running");
    const awaited = without(this.#returned, this.#givenUpAt);
    oracle.expectNone(without(awaited, node.journal.outcomes), "the job left without storing a result");
  }
}

/** Checks what has to hold across attempts and continues. */
export class Oracle {
  /** The first violation. */
  problem: string | undefined;
  /** The paths whose functions have run since the latest continue. */
  readonly ran = new Set<string>();
  /** Those of the attempts since then. */
  #watches: AttemptWatch[] = [];
  readonly #trial: Trial;
  readonly #ranOnce = new Set<string>();
  readonly #finished = new Set<string>();
  readonly #deliveredRows = new Set<string>();
  readonly #deliveredSignals = new Set<string>();
  readonly #dueMs = new Map<string, number>();
  /** The calls that have had effects, and their results. A plain continue retains them. */
  readonly #promised = new Set<string>();
  /** After a rerun: the calls whose outcomes neither a name nor the verdict covers, each with those that it beat. */
  readonly #kept = new Map<string, string[]>();
  /** The SQL steps that were named after their commit. Their rows precede any other input, even in a race. */
  readonly #recovered = new Set<string>();

  constructor(trial: Trial) {
    this.#trial = trial;
  }

  report(problem: string, detail: unknown): void {
    this.problem ??= `${problem}: ${inspect(detail, { depth: 4, breakLength: Infinity })}`;
  }

  expect(condition: boolean, problem: string, detail: unknown): void {
    if (!condition) this.report(problem, detail);
  }

  expectNone(offenders: unknown[], problem: string): void {
    this.expect(offenders.length === 0, problem, offenders);
  }

  /** What the latest attempt has seen. */
  get events(): Event[] {
    return this.#watches.at(-1)?.events ?? [];
  }

  /** A workflow that resumes from memory retains its watch. */
  watchAttempt(watch = new AttemptWatch(this.#trial)): AttemptWatch {
    watch.knowsOfCancellation = this.#trial.node.cancelReason !== undefined;
    this.#trial.counts.add("attempts");
    this.#watches.push(watch);
    return watch;
  }

  countEffect({ kind, path, argument }: Effect): void {
    const { counts, node } = this.#trial;
    counts.add(`${kind} functions`);
    this.ran.add(path);
    this.#promised.add(textOf({ what: "called", kind, path, value: argument }));
    this.expect(!this.#kept.has(path), "a rerun repeated a step that it does not name", path);
    this.expect(!this.#isStored(path) && !this.#finished.has(path), "a finished step ran again", path);
    if (kind === "once" || kind === "limited")
      this.expect(node.permits.get(path)?.granted === true, "a step ran without its permit", path);
    if (kind !== "once") return;
    this.expect(!this.#ranOnce.has(path), "an at-most-once step ran again", path);
    this.#ranOnce.add(path);
  }

  #isStored(path: string): boolean {
    const { outcomes } = this.#trial.node.journal;
    return outcomes.has(path) || outcomes.has(`${path}/send`);
  }

  jobEnds(): void {
    const { journal, state } = this.#trial.node;
    this.#trial.counts.add(state);
    this.#checkReplays();
    if (journal.has("canceled")) this.expect(state === "canceled", "the job ignored its cancellation", state);
    this.#checkCalls();
    for (const row of this.#results("sql")) this.#deliveredRows.add(row);
    this.checkDatabase();
    this.#checkSignals();
    this.#checkBlocks();
    this.#checkRaces();
  }

  #losersTo(path: string): string[] {
    return this.#recovered.has(path) ? [] : (this.#watches.at(-1)?.losers.get(path) ?? []);
  }

  #checkRaces(): void {
    for (const [winner, losers] of this.#kept) {
      for (const loser of losers) {
        this.#trial.counts.add("races checked");
        this.expect(!this.#losersTo(loser).includes(winner), "a race has another winner", { winner, loser });
      }
    }
  }

  #checkReplays(): void {
    const last = this.events.map((event) => JSON.stringify(event));
    for (const { events } of this.#watches.slice(0, -1)) {
      const index = events.findIndex((event, i) => JSON.stringify(event) !== last[i]);
      if (index >= 0) this.report("a replay saw something else", [events[index], this.events[index]]);
    }
  }

  #checkCalls(): void {
    this.expectNone(without(this.#promised, new Set(this.events.map(textOf))), "the last replay lacks an effect");
    for (const path of this.ran) this.expect(this.#isStored(path), "the journal does not say how a step ended", path);
    for (const event of this.events) {
      const { what, kind, path } = event;
      if (what === "called" && kind === "child") {
        this.expect(this.#trial.node.journal.starts.has(path), "a child was not spawned", path);
        this.#promised.add(textOf(event));
      } else if (what === "got" && kindsWithEffects.includes(kind)) {
        this.#promised.add(textOf(event));
        this.#finished.add(path);
      }
    }
  }

  checkDatabase(): void {
    const rows = new Set(
      Array.from(this.#trial.database.rows.values(), ({ path, result }) => resultText(path, result)),
    );
    const difference = [...without(rows, this.#deliveredRows), ...without(this.#deliveredRows, rows)];
    this.expectNone(difference, "the SQL rows are not those that were delivered");
  }

  #checkSignals(): void {
    const receipts = this.#trial.node.journal.entries.filter(({ kind }) => kind === "received");
    const taken = new Set(receipts.map(({ path, fields }) => resultText(path, fields.value)));
    const delivered = this.#results("signal");
    this.expectNone(without(delivered, taken), "a signal was delivered but not taken");
    for (const signal of delivered) this.#deliveredSignals.add(signal);
    this.expectNone(without(taken, this.#deliveredSignals), "a signal did not reach its caller");
  }

  #checkBlocks(): void {
    const endings = this.events.filter(({ what }) => what === "got" || what === "failed");
    const endedAt = new Map(endings.map(({ kind, path, at }) => [`${kind} ${path}`, at]));
    for (const { kind, path, value, at } of this.events.filter(({ what }) => what === "called")) {
      const key = `${kind} ${path}`;
      if (kind === "cleanup") this.expect(endedAt.has(key), "a cleanup did not reach its end", path);
      if (kind !== "timer" && kind !== "timeout") continue;
      // A named timer keeps its deadline in a continue.
      const dueMs = this.#dueMs.get(key) ?? at + Number(value);
      this.#dueMs.set(key, dueMs);
      this.expect((endedAt.get(key) ?? Infinity) >= dueMs, "a timer fired early", path);
    }
  }

  #results(kind: Event["kind"]): string[] {
    const results = this.events.filter((event) => event.what === "got" && event.kind === kind);
    return results.map(({ path, value }) => resultText(path, value));
  }

  /** With a starting point or `includeOnce`, the operator asks for some work to be redone. */
  jobContinues(start: Start, includeOnce: boolean, reopened: string[], outsideVerdict: Entry[]): void {
    const { counts, node } = this.#trial;
    this.#kept.clear();
    if (Array.isArray(start)) this.#jobReruns(start, outsideVerdict);
    else counts.add(start ? `continues from ${isFromCall(start) ? "a call" : "the end"}` : "continues plain");
    if (node.life === 3) counts.add("second continues");
    this.#watches = [];
    this.ran.clear();
    if (start) this.#promised.clear();
    for (const path of reopened) {
      if (includeOnce) this.#ranOnce.delete(path);
      if (isFromCall(start)) this.#finished.delete(path);
    }
  }

  #jobReruns(names: string[], outsideVerdict: Entry[]): void {
    const { counts, database } = this.#trial;
    counts.add("continues with names");
    for (const outcome of outsideVerdict) {
      if (names.some((name) => outcome.matches(name))) this.#finished.delete(outcome.path);
      else this.#kept.set(outcome.path, this.#losersTo(outcome.path));
    }
    this.#recovered.clear();
    for (const { path } of database.rows.values()) if (names.includes(path)) this.#recovered.add(path);
  }
}

function textOf({ what, kind, path, value }: Omit<Event, "at">): string {
  return JSON.stringify([what, kind, path, value]);
}

function resultText(path: string, value: unknown): string {
  return `${path} = ${String(value)}`;
}

function without(items: Iterable<string>, others: { has(item: string): boolean }): string[] {
  return [...items].filter((item) => !others.has(item));
}
