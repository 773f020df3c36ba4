// Continue-as-new: when a handler should start a new generation, and whether it may. Spec 15.3.
import { displayPath, scopesOf } from "../jobs/path.js";
import { Parked } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { afterMicrotasks } from "../runtime/time.js";
import { codes } from "../values/codes.js";
import type { Conversion } from "../values/conversions.js";
import { hasOtherErrors } from "../values/failure.js";
import type { Context } from "./context.js";
import type { AttemptState } from "./state.js";
import { isReceipt } from "./undelivered.js";
import { AttemptEnded } from "./unwinding.js";

/** Older calls may belong to steps that a deploy has removed, and would keep a job from ever continuing. */
const recentCalls = 100;

export class Continuation {
  readonly #attempt: AttemptState;
  /** Is set until the handler has ended, in either way. */
  #end: ((input: unknown) => void) | undefined;
  /** How many calls the handler had made when it asked to continue. */
  #callsMade: number | undefined;
  /** What the input's schema has converted for the handler. */
  conversions: readonly Conversion[] = [];

  constructor(attempt: AttemptState) {
    this.#attempt = attempt;
  }

  get requested(): boolean {
    return this.#callsMade !== undefined;
  }

  get caughtUp(): boolean {
    const { calls, unreached } = this.#attempt.journal;
    return !calls.slice(-recentCalls).some(({ path }) => unreached.has(path));
  }

  get due(): boolean {
    return this.caughtUp && this.#attempt.journal.isLong();
  }

  /** Resolves with the handler's result or, once that is `requested`, with the next input. */
  run(handler: () => unknown): Promise<unknown> {
    return new Promise((resolve, reject) => {
      let settled = false;
      const succeed = (value: unknown) => {
        settled = true;
        this.#end = undefined;
        resolve(value);
      };
      this.#end = shortLived((input) => {
        this.#end = undefined;
        // A handler that has not awaited the call may be about to throw, as from a finally block.
        afterMicrotasks(() => succeed(input));
      });
      const returned = (result: unknown) => {
        if (!this.requested) succeed(result);
      };
      const threw = (error: unknown) => {
        if (settled || this.#attempt.unwinding.started) this.#logIgnored(error);
        this.#end = undefined;
        // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- it is the handler's
        reject(error);
      };
      Promise.resolve(handler()).then(returned, threw);
    });
  }

  #logIgnored(error: unknown): void {
    const isExpected = (each: unknown) => each instanceof AttemptEnded || each instanceof Parked;
    if (hasOtherErrors(error, isExpected))
      this.#attempt.warn("ignoring an error that the handler threw after its attempt had ended", { error });
  }

  /** Ends the handler. `alone` means that it was in no other call. */
  request({ frame, item }: Context, input: unknown, alone: boolean): void {
    if (!this.#end) throw new Parked();
    if (frame.parent) this.#reject(`the call is inside step "${displayPath(frame.path)}": make it in the handler`);
    if (item) this.#reject("the call is inside an item of run.map: make it after the map has returned");
    if (!alone) this.#reject("a step or wait is still in progress: await it first, or use run.select for a race");
    this.#callsMade = frame.callsMade;
    this.#end(input);
  }

  /** Checks the handler again after its input has been validated, and returns the `unreached` for the node. */
  conclude(): string[] {
    const { journal, root } = this.#attempt;
    if (root.frame.callsMade !== this.#callsMade)
      this.#reject("a step or wait has begun since the call: await all branches first, and then the call");
    // The node looks only for the latest wait that has taken a signal, and the steps around it.
    const receipt = journal.calls.filter(isReceipt).sort((a, b) => b.sequence - a.sequence)[0];
    return receipt ? [receipt.path, ...scopesOf(receipt.path)].filter((path) => journal.unreached.has(path)) : [];
  }

  #reject(problem: string): never {
    return this.#attempt.fail(codes.invalidStep, `cannot continue as new: ${problem}`);
  }
}
