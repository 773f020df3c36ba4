// Records what one run of the handler does, and acts when it leaves the record. Spec 9.11 to 9.13.
import { displayPath, nameOf } from "../jobs/path.js";
import { handled, Parked } from "../runtime/aborts.js";
import { codes } from "../values/codes.js";
import { describe, ifUndone, isFinal } from "../values/failure.js";
import type * as wire from "../values/wire.js";
import type { Cancellation } from "./cancellation.js";
import type { Context, Frame } from "./context.js";
import type { Delivery, Waiter } from "./delivery.js";
import { itemsAround } from "./map-slots.js";
import { type Order, replayShare, type Rules, type Ticket } from "./order.js";
import type { Restarts } from "./restarts.js";
import type { AttemptState, Host } from "./state.js";
import type { Streams } from "./stream.js";
import type { Event, Trace } from "./trace.js";

/** A function that has spent this long outside of calls may have taken one of several paths. */
const undecidedAfterMs = 50;
const noticeableWorkMs = 250;
const maxNamesInWarning = 20;

export function rulesFor(job: wire.Attempt, host: Host, trace: Trace, beganAt: number): Rules {
  const strict = job.strict === true;
  // Waiting for a call that never comes must not use up the attempt.
  const attemptMs = job.timeout_ms || Infinity;
  const delays = { ...host.delays, timeoutMs: Math.min(host.delays.timeoutMs, attemptMs / 8) };
  const deadline = beganAt + replayShare * attemptMs;
  return {
    trace,
    delays,
    timeoutAt: beganAt + attemptMs,
    deadline,
    strict,
    waivedNames: host.kind.waivedNames,
    canceled: false,
    unordered: false,
  };
}

export class Replay {
  readonly #attempt: AttemptState;
  readonly #cancellation: Cancellation;
  readonly #delivery: Delivery;
  readonly #restarts: Restarts;
  readonly #streams: Streams;
  /** The calls that were waived, and have not been made since. */
  readonly #removed = new Set<string>();
  /** The calls that something other than the previous event of their function has led to. */
  readonly #undecided = new Set<string>();

  constructor(
    attempt: AttemptState,
    cancellation: Cancellation,
    delivery: Delivery,
    restarts: Restarts,
    streams: Streams,
  ) {
    this.#attempt = attempt;
    this.#cancellation = cancellation;
    this.#delivery = delivery;
    this.#restarts = restarts;
    this.#streams = streams;
  }

  /**
   * Returns the recorded call that a call stands for if one of the two has lost its scope, as when a queue
   * that jobs share runs it in another job's async context.
   */
  match(context: Context, path: string): { frame: Frame; path: string } | undefined {
    const lost = hasLostScope(context);
    if (!lost && !this.#attempt.rules.trace.hasForeignCalls) return undefined;
    if (!context.foreign && context.frame.order.eventsOf(path).called) return undefined;
    const { root, steps } = this.#attempt;
    const running = new Map([root.frame, ...steps].map((frame) => [frame.path, frame]));
    const candidates = this.#attempt.rules.trace.callsNamedLike(path).flatMap((event) => {
      const frame = running.get(event.step);
      const fits = (lost || event.foreign) && frame?.order.lacks(event) && !frame.names.has(event.path);
      return frame && fits ? [{ frame, path: event.path }] : [];
    });
    // The scopes that a task has opened after it had lost the outer ones still tell its calls apart.
    const related = candidates.find((call) => endsWith(call.path, path) || endsWith(path, call.path));
    return related ?? (context.foreign && context.scope !== "" ? undefined : candidates[0]);
  }

  /** Takes note of a named call. If it must not start yet, it returns a promise for when it may. */
  admit(context: Context, order: Order, path: string, ticket?: Ticket): Promise<void> | undefined {
    const { journal } = this.#attempt;
    const { called, gave_up } = order.eventsOf(path);
    const isNew = !called && !gave_up;
    const items = itemsAround(context.item);
    for (const item of items) item.position = called?.position ?? Infinity;
    if (order.missing) {
      // The entries of 0.3.0 and earlier have no events.
      if (isNew && !journal.get(path) && !context.signal.aborted) this.#restarts.leaves(order);
      else if (called) this.#restarts.repeats(order, called);
      if (this.#attempt.halted) throw new Parked();
    }
    const overlapped = ticket ? ticket.overlapped : order.busy;
    // Calls that are held start in the order in which they were made.
    if (isNew && (order.holder || this.#cancellation.pending || this.#delivery.firstHeld !== undefined)) {
      context.frame.hasHeld = true;
      for (const item of items) item.slots.hold(item);
      const start = async () => {
        // Later items may have started beyond the limit of a map meanwhile.
        for (const item of items) await item.slots.resume(item);
        if (items.length > 0 && this.#attempt.halted) throw new Parked();
        this.#streams.advance();
        this.#called(context, order, path, overlapped);
      };
      return handled(this.#delivery.hold(context, order, path).then(start));
    }
    // The time of the outcome counts from the ticket, so a later one would shorten the call.
    this.#called(context, order, path, overlapped, ticket?.openedAt);
    return undefined;
  }

  #called(context: Context, order: Order, path: string, overlapped: boolean, now = performance.now()): void {
    const { frame, signal, foreign } = context;
    const { host, reactions, steps } = this.#attempt;
    const pauseMs = now - order.lastEventAt;
    this.#removed.delete(path);
    host.kind.expect(path);
    if (signal.aborted) {
      order.repeat("called", path);
    } else {
      order.happen("called", path, now, {
        overlapped: overlapped || undefined,
        foreign: hasLostScope(context) || undefined,
      });
    }
    // The timer that has led to this call may have been running since long before the previous event.
    const undecided = pauseMs > undecidedAfterMs || (reactions.current.spontaneous && frame.callsMade > 1);
    if (this.#attempt.rules.strict && undecided) this.#undecided.add(path);
    frame.hasWorked ||= !overlapped && pauseMs > noticeableWorkMs;
    // The call may belong to a step, and a replay does not enter that step once it has finished.
    if (foreign && order.eventsOf(path).called?.foreign && steps.size > 0) order.happen("waived", path, now);
    this.#delivery.schedule();
  }

  /** Reports whether the `called` of a step has to be stored before its function starts. */
  storesStart({ order, path }: Ticket): boolean {
    const { strict, trace } = this.#attempt.rules;
    if (!strict || (order.eventsOf(path).called?.position ?? -1) < trace.stored) return false;
    return trace.overlapped || trace.hasUnstoredLoss || this.#undecided.has(path);
  }

  /** Reports whether a call began after the handler had received a cancellation. */
  isCleanup(order: Order, path: string): true | undefined {
    const { canceled = Infinity } = this.#attempt.rules.trace;
    if (!this.#attempt.rules.canceled) return undefined;
    return (order.eventsOf(path).called?.position ?? Infinity) >= canceled || undefined;
  }

  /** Takes note of an outcome, just before the function gets it. */
  received(context: Context, ticket: Ticket, call: wire.Call, now: number): void {
    const { order, path, ended } = ticket;
    const { signal, timeout } = context;
    const first = order.firstLike(ticket);
    order.close(ticket);
    if (this.#attempt.halted) return;
    // The timeout of a step is the worker's own timer, so a replay does not have to wait for it.
    if (ended?.type === "gave_up" && ended.deadline && order.stands(ended)) timeout?.fire?.();
    const gaveUp = (signal.aborted || call.interrupted) && !order.eventsOf(path).received;
    const flags = { overlapped: ticket.overlapped || undefined };
    const lostAt = context.frame.rivals.lostAt(first, now);
    if (gaveUp) order.happen("gave_up", path, now, { ...flags, deadline: timedOut(signal) || undefined });
    else if (ended?.type === "gave_up") return;
    else if (lostAt === undefined) order.receive(ticket, now, flags);
    else order.receive(first, lostAt, { ...flags, deadline: true });
  }

  /** Takes note of a function's return, and reports whether it counts. Otherwise the attempt has halted. */
  returned({ order }: Frame, failure?: wire.Failure): boolean {
    if (!order.missing || this.#cancellation.requested !== undefined) return true;
    this.#restarts.leaves(order);
    const owed = !failure || isFinal(failure) ? order.owedCall : undefined;
    if (owed) this.#diverge(owed, failure ? `failed with ${failure.code}` : "returned");
    return !this.#attempt.halted;
  }

  /** Acts on the expiry of the first missing event of a function. */
  expired(order: Order, waiter: Waiter, now: number): void {
    const { missing } = order;
    if (this.#cancellation.pending) {
      this.#cancellation.receive();
      return;
    }
    if (!missing) return;
    if (order.skippable(missing)) order.happen("waived", missing.path, now);
    else if (order.seemsRemoved(missing)) order.waiveName(missing, now);
    else if (order.strict) this.#diverge(missing, `called "${displayPath(this.#delivery.firstHeld ?? waiter.path)}"`);
    else this.#waive(order, waiter.position, now);
  }

  #diverge(missing: Event, found: string): void {
    this.#restarts.pace();
    if (this.#attempt.halted) return;
    const expected = `${missing.type === "called" ? "call" : "await"} "${displayPath(missing.path)}"`;
    const subject = missing.step ? `step "${displayPath(missing.step)}"` : "the handler";
    const hurried =
      performance.now() >= this.#attempt.rules.deadline ? "; the replay may need a longer attempt timeout" : "";
    const step = this.#skippedStepAround(missing);
    const strayed = step
      ? `. If the finished step "${displayPath(step)}" left that to a queue or listener, wrap the task in ` +
        `AsyncResource.bind, and run \`holdfast job release --lenient\` for this job. ${ifUndone}`
      : "";
    const message = describe(`${subject} did not ${expected} as it had before, but ${found}${hurried}${strayed}`);
    this.#attempt.fault({ code: codes.replayDiverged, message });
  }

  /** Returns a step that was running at an event, and that the replay does not enter. */
  #skippedStepAround(missing: Event): string | undefined {
    const { journal, rules } = this.#attempt;
    const { events } = rules.trace.historyOf(missing.step);
    const earlier = events.filter(({ type, position }) => type === "called" && position < missing.position);
    const begun = new Set(earlier.map(({ path }) => path));
    begun.delete(missing.path);
    const ended = events.filter(({ type, position }) => type === "received" && position > missing.position);
    return ended.find(({ path }) => begun.has(path) && journal.get(path)?.type === "step")?.path;
  }

  #waive(order: Order, before: number, now: number): void {
    const waived = order.waive(before, now);
    for (const { type, path } of waived) if (type === "called") this.#removed.add(path);
    const names = waived.slice(0, maxNamesInWarning).map(({ path }) => `"${displayPath(path)}"`);
    const message = describe(`the replay stopped waiting for the recorded calls ${names.join(", ")}`);
    this.#attempt.warn("replay timed out waiting for recorded calls", { calls: names.join(", ") });
    void this.#attempt.exchange.record({ warning: { code: codes.replayTimeout, message } });
  }

  /** The run of the handler is over. The calls that it never made must not delay the other jobs of its kind. */
  end(): void {
    if (!this.#attempt.rules.strict) for (const path of this.#removed) this.#attempt.host.kind.waive(nameOf(path));
  }
}

export function timedOut({ reason }: AbortSignal): boolean {
  return reason instanceof DOMException && reason.name === "TimeoutError";
}

function hasLostScope({ foreign, leaked }: Context): boolean {
  return foreign === true || leaked === true;
}

function endsWith(path: string, tail: string): boolean {
  return path === tail || path.endsWith(`/${tail}`);
}
