// Follows the losers of races, whose calls stay open. They are no missing `await`, but a signal that they take is lost.
// Nothing links the promise of an async function to its calls, so some losers are opaque.
import { displayPath, nameOf } from "../jobs/path.js";
import { runtime } from "../runtime/runtime.js";
import type { Call } from "./calls.js";

/** The call behind the promise of a step or future, or behind the result of a future's `then`. */
export const sources = new WeakMap<object, Call>();

export function linkTo<T extends object>(call: Call, promise: T): T {
  sources.set(promise, call);
  return promise;
}

export function noteAwaited(call: Call | undefined): void {
  if (call?.type === "child") call.awaited = true;
  if (call?.type === "signal") call.lost = undefined;
}

export class Races {
  /** How many races have no winner yet. */
  undecided = 0;
  /** Those that have not settled. */
  readonly #losers = new Set<object>();

  /**
   * Follows the members of `Promise.race`, `Promise.any`, or `Promise.all`, which a failure decides.
   * `suspect` is called if a loser is opaque.
   */
  watch(combinator: string, members: Promise<unknown>[], suspect: () => void): void {
    const pending = new Set(members);
    const count = combinator === "all" ? 0 : 1;
    this.undecided += count;
    const settle = (member: Promise<unknown>, decides: boolean) => {
      this.#losers.delete(member);
      if (!pending.delete(member) || !(decides || pending.size === 0)) return;
      this.undecided -= count;
      if ([...pending].some((loser) => !sources.has(loser))) suspect();
      for (const loser of pending) this.#lose(loser);
      pending.clear();
    };
    for (const member of members) {
      member.then(
        () => settle(member, combinator !== "all"),
        () => settle(member, combinator !== "any"),
      );
    }
  }

  #lose(member: object): void {
    const call = sources.get(member);
    this.#losers.add(member);
    // Another branch may need the signal.
    if (call && (call.type !== "signal" || call.waiters.size === 1)) call.lost = "surely";
  }

  /** Reports whether any call may be that of a loser. With `late`, that includes a reaction to an abort. */
  mayOwn(late: boolean): boolean {
    return [...this.#losers].some((loser) => late || !sources.has(loser) || sources.get(loser)?.outcome);
  }
}

/** Describes how a wait competes with the next one for its signal, which is being made in `turn`. */
export function signalLoss(
  { path, lost, waiters, outcome, turn: endTurn = 0 }: Call,
  turn: number,
): string | undefined {
  // Only Node.js shows whether the workflow has awaited the loser again, and so has read that signal.
  const hasTaken = lost === "surely" && outcome && endTurn < turn && runtime === "Node.js";
  if (!hasTaken && !(lost && !outcome && waiters.size > 0)) return undefined;
  const fate = `${hasTaken ? "has taken" : "would take"} a signal "${nameOf(path)}" that a later wait needs`;
  const advice = "use run.select with run.onSignal, or race inside run.abortable";
  return `the wait "${displayPath(path)}" has lost a race, but ${fate}: ${advice}`;
}
