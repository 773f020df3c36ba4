// Warns of a wait for a signal that has lost a Promise.race, and still takes a signal.
//
// JavaScript does not tell a promise whether anything still needs its value, and a handler may await the loser of a
// race later. So the wait cannot be withdrawn, and only its circumstances show that it was left behind.
import { displayPath, nameOf } from "../jobs/path.js";
import { afterMicrotasks } from "../runtime/time.js";
import { codes } from "../values/codes.js";
import type { Frame } from "./context.js";
import type { Ticket } from "./order.js";
import type { Warnings } from "./warnings.js";

/** The waits for signals in one run of the handler. */
export class Listeners {
  readonly #warnings: Warnings;
  /** By the path of a future, its latest wait, unless that has a recorded outcome. */
  readonly #open = new Map<string, Ticket>();
  /** By the name of a signal, its latest wait. */
  readonly #latest = new Map<string, { path: string; ticket: Ticket }>();

  constructor(warnings: Warnings) {
    this.#warnings = warnings;
  }

  /** A wait for these futures has begun. */
  add(futures: readonly { type: string; path: string }[], ticket: Ticket, recorded: boolean): void {
    for (const { type, path } of futures) {
      if (type !== "signal") continue;
      this.#latest.set(nameOf(path), { path, ticket });
      if (recorded) this.#open.delete(path);
      else this.#open.set(path, ticket);
    }
  }

  /** A wait has got the value of a future, and its function is about to react. */
  took(frame: Frame, path: string, ticket: Ticket): void {
    if (this.#open.get(path) !== ticket) return;
    this.#open.delete(path);
    const latest = this.#latest.get(nameOf(path));
    if (!latest || !supersedes(latest.ticket, ticket)) return;
    const { callsMade } = frame;
    afterMicrotasks(() => {
      // Branches that share the signals of one name each act on theirs.
      if (frame.returned || frame.callsMade > callsMade) return;
      const fact = `"${displayPath(path)}" took a signal after "${displayPath(latest.path)}" had begun, and no call followed`;
      const advice = "if it had lost a Promise.race, that signal is lost: use run.select, or the timeoutMs of waitFor";
      this.#warnings.add(codes.signalDropped, `${fact}; ${advice}`, path);
    });
  }
}

/** Reports whether a wait follows from the outcome of a call that began together with an earlier wait. */
function supersedes(later: Ticket, earlier: Ticket): boolean {
  return later.reaction !== earlier.reaction && later.reaction.continues(earlier.reaction);
}
