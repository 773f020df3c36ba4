// The warnings of an attempt that also appear on its job.
import { allowsChanges } from "../jobs/attempt.js";
import { displayPath } from "../jobs/path.js";
import type { Unhandled } from "../jobs/rejections.js";
import { Parked } from "../runtime/aborts.js";
import { type Code, codes } from "../values/codes.js";
import { Snooze, StepError } from "../values/errors.js";
import { describe, hasOtherErrors, ifUndone } from "../values/failure.js";
import type { Change } from "../values/round-trip.js";
import type { Context, Frame } from "./context.js";
import type { Ticket } from "./order.js";
import type { AttemptState } from "./state.js";

/** A loop must not fill the journal. */
const maxPlacesPerCode = 5;
const stopAdvice = "pass its signal on, and give the job an attempt_timeout (attemptTimeoutMs) to free its slot";

export class Warnings {
  readonly #attempt: AttemptState;
  readonly #places = new Map<Code, Set<string>>();
  readonly unhandled: Unhandled = new Map();

  constructor(attempt: AttemptState) {
    this.#attempt = attempt;
  }

  /** Logs a warning once for each place, and records it if that is still possible. */
  add(code: Code, message: string, place = message): void {
    const attempt = this.#attempt;
    const places = this.#places.get(code) ?? new Set();
    if (places.has(place) || places.size === maxPlacesPerCode) return;
    this.#places.set(code, places.add(place));
    attempt.warn(message, { code });
    if (attempt.recording) void attempt.exchange.record({ warning: { code, message: describe(message) } });
  }

  /** Returns why a value must not be stored. A job that allows changes gets a warning instead. */
  check(what: string, change: Change | undefined): string | undefined {
    if (!change) return undefined;
    const message = `${what} ${change.message}`;
    if (!allowsChanges(this.#attempt.job)) return message;
    this.add(codes.valueChanged, message);
    return undefined;
  }

  /** A getter or proxy in the output of a schema may throw when it is checked. Only a strict job needs the check. */
  async unlessUnreadable<T>(what: string, checked: Promise<T>, fallback: T): Promise<T> {
    try {
      return await checked;
    } catch (error) {
      if (this.#attempt.rules.strict || error instanceof Parked) throw error;
      this.add(codes.valueChanged, `${what} cannot be checked for changes: ${describe(error)}`);
      return fallback;
    }
  }

  /** Warns if the function that has made a call has succeeded without waiting for it. */
  ifDropped(frame: Frame, path: string, what: "did not run" | "failed"): void {
    if (!frame.succeeded || this.#attempt.unwinding.isCause) return;
    const message = `"${displayPath(path)}" ${what} after ${subjectOf(frame)} had returned`;
    this.add(codes.stepDropped, `${message}: await it, unless its branch has lost a race and is not needed`, path);
  }

  /** Warns of a new step of a canceled job, which may have been meant to clean up. */
  ifCanceled({ cleanup }: Context, { path, called }: Ticket): void {
    const { journal } = this.#attempt;
    if (cleanup || called || journal.get(path) || journal.enclosing.has(path)) return;
    const message = `step "${displayPath(path)}" did not start, because the job is canceled`;
    this.add(codes.stepDropped, `${message}: if it is part of a cleanup, call it inside run.cleanup`, path);
  }

  /**
   * A replay has no time to wait for a native timer that may have won against a call. That stops a strict job,
   * unless it is canceled, because nothing may block a cleanup.
   */
  skipsTimer(path: string, canceled: boolean): void {
    const problem = `the replay has no time for the native timer that began with "${displayPath(path)}"`;
    const advice = "use the call's timeoutMs instead, or move the timer into a step";
    if (this.#attempt.rules.strict && !canceled) {
      const message = `${problem}: ${advice}, and run \`holdfast job release --lenient\` for this job. ${ifUndone}`;
      this.#attempt.fault({ code: codes.replayDiverged, message: describe(message) });
    } else {
      this.add(codes.replayTimeout, `${problem}, and may take another path: ${advice}`);
    }
  }

  /** Logs the errors that a function has thrown together with a snooze, which stores none. */
  besideSnooze(error: unknown): void {
    if (hasOtherErrors(error, (each) => each instanceof Snooze))
      this.#attempt.warn("ignoring an error that was thrown together with a snooze", { error });
  }

  /** The job was suspended inside the step of this frame, and the function has done more than wait. */
  repeatsWork({ path }: Frame): void {
    const { host, job } = this.#attempt;
    host.kind.warnOnce("step contains a wait, so its own work runs again; move that work into an inner step", {
      job: job.lease.job_id,
      step: displayPath(path),
    });
  }

  /** A canceled job stores no failure, so nothing else shows why its cleanup has ended. */
  cleanupFailed({ code, message }: { code: string; message: string }): void {
    this.add(codes.cleanupFailed, `the cleanup may be incomplete: ${code}: ${message}`);
  }

  /** Warns of the failures in branches that the handler has never awaited. */
  reportUnhandled(): void {
    for (const error of this.unhandled.values()) {
      if (!(error instanceof StepError) || this.#attempt.journal.isInterruption(error)) continue;
      const message = `"${displayPath(error.path)}" failed in a branch that the handler did not wait for: await it`;
      this.add(codes.stepDropped, message, error.path);
    }
  }

  /** Warns later if a function that should have stopped is still running. Its job holds a slot meanwhile. */
  expectStop(frame: Frame, after: string, advice = stopAdvice): void {
    const attempt = this.#attempt;
    const { graceMs } = attempt.host.delays;
    const { callsMade } = frame;
    if (!attempt.recording) return;
    const check = () => {
      attempt.timeouts.delete(cancel);
      if (frame.returned || !frame.inFlight || frame.callsMade > callsMade || !attempt.held) return;
      this.add(codes.stepHung, `${subjectOf(frame)} is still running ${graceMs / 1000} s after ${after}: ${advice}`);
    };
    const timer = setTimeout(check, graceMs).unref();
    const cancel = () => clearTimeout(timer);
    attempt.timeouts.add(cancel);
  }
}

function subjectOf({ parent, path }: Frame): string {
  return parent ? `step "${displayPath(path)}"` : "the handler";
}
