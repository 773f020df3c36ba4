import { postponement } from "../jobs/attempt.js";
import { Journal } from "../jobs/journal.js";
import type { Observation } from "../jobs/observation.js";
import { Output } from "../jobs/output.js";
import { displayPath, endPath, idempotencyKey } from "../jobs/path.js";
import { Permits, unusedRelease } from "../jobs/permits.js";
import { filterRejections, own } from "../jobs/rejections.js";
import { tracebackOf } from "../jobs/traceback.js";
import { Transfers } from "../jobs/transfers.js";
import { handled, LazyController, Parked, sharedController } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { maxTimerMs, type Trust } from "../runtime/time.js";
import { lost, type Method, type Reply } from "../transport/channel.js";
import { Item, Upload } from "../transport/large.js";
import { type Code, codes } from "../values/codes.js";
import { describe, type Ending, endingOf, failureFor, failureOf, isCancellation, isFinal } from "../values/failure.js";
import { encode, type Encoded, parse } from "../values/json.js";
import type { Change } from "../values/round-trip.js";
import type * as wire from "../values/wire.js";
import { Cancellation } from "./cancellation.js";
import { type Context, contexts, Frame } from "./context.js";
import { Continuation } from "./continuation.js";
import { Delivery } from "./delivery.js";
import { Exchange, joinStatuses, maxRecordsPerRequest, type Request, splitAdvance } from "./exchange.js";
import { type Late, Linger, unnamedCall } from "./linger.js";
import { Listeners } from "./listeners.js";
import { itemsAround } from "./map-slots.js";
import { Order, type Rules } from "./order.js";
import { Reactions } from "./reactions.js";
import { Replay, rulesFor } from "./replay.js";
import { Restarts } from "./restarts.js";
import type { AttemptState, Host } from "./state.js";
import { Stay } from "./stay.js";
import { Streams } from "./stream.js";
import { unwatchTimers, watchTimers } from "./timer-watch.js";
import { Trace } from "./trace.js";
import { undeliveredTo } from "./undelivered.js";
import { Unwinding } from "./unwinding.js";
import { Warnings } from "./warnings.js";
import { hasWaited, heldBytes, mayYield } from "./yielding.js";

const release: wire.Outcome = { release: true };
const maxUnreached = 20;
const maxBlockedMs = 60_000;
const blockedShare = 2 / 5;

/** The error with which the handler has ended. */
interface Thrown {
  error: unknown;
  failure: wire.Failure;
}

/**
 * One attempt at a job. It decides when to suspend the job, and how the attempt ends. If the handler has to
 * restart, a successor takes over the lease, so the old handler can do no more than after any other end.
 */
export class Attempt implements AttemptState {
  readonly job: wire.Attempt;
  readonly host: Host;
  /** When the first run of the handler began. */
  readonly beganAt: number;
  readonly journal: Journal;
  readonly rules: Rules;
  readonly reactions = new Reactions();
  readonly unwinding: Unwinding;
  readonly permits: Permits;
  readonly exchange: Exchange;
  readonly output: Output;
  readonly streams: Streams;
  readonly transfers: Transfers;
  readonly warnings: Warnings;
  readonly listeners: Listeners;
  readonly cancellation: Cancellation;
  readonly continuation = new Continuation(this);
  readonly delivery: Delivery;
  readonly restarts: Restarts;
  readonly replay: Replay;
  readonly root: Context;
  readonly steps = new Set<Frame>();
  readonly timeouts = new Set<() => void>();
  /** The runs of steps that the hooks have seen start. Those that are left over end as the attempt does. */
  readonly observations = new Set<Observation>();
  /** Is aborted when the attempt halts. The root context's signal is also aborted by a cancellation. */
  readonly #stop = new LazyController();
  readonly #interrupt = sharedController();
  readonly #trust: Trust;
  readonly #linger: Linger;
  readonly #stay: Stay | undefined;
  readonly #watchers = new Set<() => void>();

  progressReports: number;
  /** The handler knows of the cancellation, so the job cannot complete. */
  toldOfCancel = false;
  /** Two calls of one function have overlapped. */
  concurrent = false;
  /** A deploy check has stopped the handler at its last recorded call. */
  checked = false;
  /** Set once no further call may proceed, to the outcome that replaces the handler's. */
  #halt: wire.Outcome | undefined;
  #haltedAt = -Infinity;
  /** The halt has kept a call from settling. */
  #parked = false;
  #state: wire.Status["state"] = "running";
  #endedWith: wire.JobError | undefined;
  #finishing = false;
  /** It is finishing, and the handler will not restart. */
  #storesOutcome = false;
  /** The attempt is giving up its slot, and stores nothing more. */
  #yielded = false;
  /** The replay no longer waits for the steps in flight. */
  #stepsGivenUp = false;
  /** The handler has ended without a cancellation, which it would receive in another attempt. */
  #missedCancel = false;
  #thrown: Thrown | undefined;

  #tickScheduled = false;
  /** What the handler did during or after a suspension. */
  #late: Late | undefined;

  constructor(job: wire.Attempt, trust: Trust, host: Host, previous?: Attempt) {
    this.job = job;
    this.host = host;
    this.#trust = trust;
    this.beganAt = previous?.beganAt ?? performance.now();
    const trace = previous?.rules.trace ?? new Trace(job.trace ?? []);
    const rules = rulesFor(job, host, trace, this.beganAt);
    this.rules = rules;
    this.journal = new Journal(previous?.journal.calls ?? job.journal);
    const frame = new Frame(undefined, "", new Order(rules, "", undefined, performance.now()), this.reactions);
    this.root = { frame, scope: "", signal: this.#interrupt.signal, cleanup: false };
    this.progressReports = previous?.progressReports ?? 0;
    this.#linger = new Linger(host.lingerMs, () => this.changed());
    if (job.late_call) this.#linger.expect(job.late_call, rules.delays.timeoutMs);
    this.#stay = Stay.of(this);

    this.unwinding = new Unwinding(frame, host.delays);
    this.permits = previous?.permits ?? new Permits();
    this.permits.onRelease = shortLived(() => this.#recordReleases());
    this.exchange = new Exchange(
      this.journal,
      trace,
      this.permits,
      (request) => this.#advance(request),
      () => this.changed(),
    );
    this.output = new Output(this, host.outbox, previous?.output);
    this.streams = new Streams(this, this.output);
    frame.log = shortLived((source, text) => this.streams.log(source, text));
    frame.holdLine = shortLived((emit) => this.streams.holdLine(emit));
    this.transfers = new Transfers(this, previous?.transfers);
    this.warnings = new Warnings(this);
    this.listeners = new Listeners(this.warnings);
    this.cancellation = new Cancellation(this, this.#interrupt, () => this.delivery.schedule());
    this.delivery = new Delivery(this, this.cancellation, {
      paceOf: (ticket) => this.restarts.paceOf(ticket),
      isPunctual: (ticket) => this.restarts.isPunctual(ticket),
      isHurried: () => this.restarts.hurried,
      restarting: () => this.restarts.next !== undefined,
      received: (...outcome) => this.replay.received(...outcome),
      expired: (...expiry) => this.replay.expired(...expiry),
      skipsTimer: (ticket) => this.warnings.skipsTimer(ticket.path, this.cancellation.requested !== undefined),
    });
    this.restarts = new Restarts(this, this.cancellation, this.delivery, previous?.restarts.next);
    this.replay = new Replay(this, this.cancellation, this.delivery, this.restarts, this.streams);

    const cancelReason = previous?.cancellation.requested ?? job.cancel_reason;
    if (cancelReason !== undefined) this.cancellation.request(cancelReason, previous?.cancellation.deadline);
    this.toldOfCancel = job.cancel_reason !== undefined;
  }

  get context(): Context {
    const context = contexts.getStore();
    if (context?.frame.root === this.root.frame) return context;
    // A queue passes it on to the next task, which may belong to its owner again.
    if (context && !context.leaked) contexts.enterWith({ ...context, leaked: true });
    return { ...this.root, foreign: true };
  }

  /** The worker is under `holdfast job check`, or in a replay test. See docs/design/deploy-check.md. */
  get checking(): boolean {
    return this.host.transport.connection.checking === true;
  }

  /** Stops a handler that has made all recorded calls, because the job may never have run what follows. */
  #stopIfChecked(): boolean {
    if (!this.job.stop_at_last_call || this.halted || this.journal.unreached.size > 0) return false;
    if (this.root.frame.order.behind || !this.delivery.empty) return false;
    this.checked = true;
    this.#pause();
    return true;
  }

  get halted(): boolean {
    return this.#halt !== undefined;
  }

  /** The handler is about to be replayed, and its steps in flight are left to finish first. */
  get #awaitsSteps(): boolean {
    return this.halted && this.held && this.recording && !this.#stepsGivenUp && !this.#stop.aborted;
  }

  /**
   * A step may report progress in spite of the halt. After the drain timeout that lasts only briefly, so that
   * a long step stops at a report while its job can still be released.
   */
  get acceptsProgress(): boolean {
    const inGrace = this.host.draining() && performance.now() < this.#haltedAt + this.host.delays.graceMs / 5;
    return this.#awaitsSteps || (inGrace && this.held && this.recording);
  }

  get suspended(): boolean {
    return this.#state === "suspended";
  }

  /** The job is suspended, and no late call has woken it. */
  get staysSuspended(): boolean {
    return this.suspended && !this.#late;
  }

  /** The job was woken for a call that has not come again, so that may have been a reaction to the unwinding. */
  get wokenInVain(): boolean {
    return this.#linger.expected !== undefined;
  }

  get cleanupSignal(): AbortSignal {
    return this.#stop.signal;
  }

  get held(): boolean {
    return this.#state === "running" && this.#trust.valid;
  }

  get recording(): boolean {
    return this.#state === "running" && !this.#finishing && !this.#yielded;
  }

  persists(tries: number): boolean {
    return this.held && (!this.#halt || tries < this.host.transport.connection.nodes.length);
  }

  tryYield(waitedMs: number, needsStore: boolean): boolean {
    // Records are sent in the background, while the handler may be working outside of any step.
    if (this.#yielded || [this.root.frame, ...this.steps].some((frame) => frame.working)) return this.#yielded;
    const due = hasWaited(this, this.transfers, waitedMs);
    // A step is observed from the start of its function until its outcome is stored.
    const busy = this.observations.size > 0 || this.cancellation.requested !== undefined;
    if (busy || !mayYield(this, this.delivery)) {
      const { slots, key } = this.host;
      if (this.held && (due || needsStore) && (this.#storesOutcome || !slots.exclusive))
        slots.stall(key, this.job, () => heldBytes(this), needsStore);
    } else if (due) {
      this.#yielded = true;
      // As in a suspension, the signals of a handler that does not unwind stay as they are.
      if (this.rules.strict) this.halt(postponement(this.job), "the job was postponed");
      else this.#pause(postponement(this.job));
    }
    return this.#yielded;
  }

  /** Notes the start of a function, for which the attempt takes back a slot that another branch has lent. */
  enter(frame: Frame): void {
    const { slots, key } = this.host;
    frame.entered = true;
    if (slots.owes(key)) slots.take(key);
  }

  /** Runs the handler and ends the attempt. It never rejects, and returns nothing if the handler has to restart. */
  async run(handler: () => Promise<Encoded>): Promise<Ending | undefined> {
    let outcome = release;
    await this.reclaimSlot(); // a lender may have returned during the poll
    if (this.job.confirm_start && this.#proceeds()) {
      await this.#advance({ records: [] });
      const message = this.cancellation.requested;
      if (message !== undefined) this.halt({ failure: { code: codes.cancelled, message } });
    }
    await this.host.report("handler_began");
    if (this.#proceeds()) {
      const { frame } = this.root;
      if (this.rules.trace.mayWithhold) watchTimers(frame, ({ order }, ms) => this.restarts.timerStarts(order, ms));
      void this.#outcomeOf(handler).then(async (returned) => {
        outcome = returned;
        const canceled = this.toldOfCancel || ("failure" in returned && this.cancellation.reason !== undefined);
        const cleansUp = canceled && !this.halted;
        if (cleansUp) await this.awaitBranches(frame);
        if (this.#thrown && this.#cleansUp && !this.halted) this.#checkCleanup(this.#thrown);
        frame.end("result" in returned && !this.unwinding.started);
        for (const step of this.halted ? [] : this.steps)
          this.warnings.expectStop(step, "the handler returned", "abort it with its option signal, or set timeoutMs");
        this.delivery.schedule();
        // A suspension during the cleanup came after the return, which thus is no late call.
        if (cleansUp) this.changed();
        else this.active(endPath(frame.path));
      });
      const blocked = () => this.#halt !== undefined && frame.calls > 0 && this.delivery.empty;
      await this.until(() => {
        if (this.#stepsGivenUp) {
          this.exchange.recordDeferred();
          return this.exchange.flushed;
        }
        if (!(frame.returned || blocked()) || this.stepInFlight(frame)) return false;
        if (frame.succeeded) this.warnings.reportUnhandled();
        if (this.recording && (!frame.succeeded || this.halted)) this.exchange.recordDeferred();
        // The end of the lease would charge the estimates of the runs that are left, and lose their usage.
        if (!this.restarts.next) for (const meter of this.permits.open) meter.release();
        return this.exchange.flushed;
      });
    }
    this.#finishing = true;
    this.#stay?.stop();
    unwatchTimers(this.root.frame);
    for (const cancel of this.timeouts) cancel();
    for (const step of this.steps) await this.host.report("step_returned", step.path);
    await this.host.report("handler_returned");
    // A handler that has succeeded in spite of a drain has nothing to repeat.
    const succeeded = "result" in outcome && this.#halt === release && !this.#parked;
    const restarts = this.restarts.next !== undefined && (await this.#handOver());
    this.#storesOutcome = !restarts;
    const ending = restarts ? undefined : await this.#finish(succeeded ? outcome : (this.#halt ?? outcome));
    this.#close(ending ?? { outcome: "released" });
    return ending;
  }

  /** Lets the branches of a canceled function clean up: Promise.all has rejected after the first of them. */
  awaitBranches(frame: Frame): Promise<void> {
    this.active(endPath(frame.path));
    return this.until(() => this.halted || frame.abandoned || !frame.busy);
  }

  async #outcomeOf(handler: () => Promise<Encoded>): Promise<wire.Outcome> {
    const { frame, signal } = this.root;
    try {
      this.reactions.begin();
      const result = await contexts.run(this.root, handler);
      frame.resultBytes = result.text.length;
      const continues = this.continuation.requested;
      // A canceled job may complete, but it does not continue, and so has yet to clean up.
      this.#missedCancel = continues || this.cancellation.requested === undefined;
      if (!this.replay.returned(frame)) return release;
      // Only success ends the replay: a handler that fails may hold a part of the text that is already stored.
      this.streams.advance();
      if (this.toldOfCancel) return { failure: { code: codes.cancelled, message: "" } };
      if (continues) return { result, unreached: this.continuation.conclude(), continues };
      return { result, unreached: [...this.journal.unreached].slice(0, maxUnreached) };
    } catch (error) {
      this.streams.releaseLines();
      const failure = this.failureOf(error);
      this.#missedCancel =
        this.cancellation.requested === undefined || (this.cancellation.pending && !isFinal(failure));
      if (this.unwinding.started || !this.replay.returned(frame, failure)) return release;
      if (!failure.snooze && !signal.aborted) this.warn("job attempt failed", { code: failure.code, error });
      if (failure.snooze) this.warnings.besideSnooze(error);
      if (failure.causes?.length) this.recordInterruptions(frame);
      this.#thrown = { failure, error };
      return { failure: this.withTraceback(failure, error) };
    }
  }

  get #cleansUp(): boolean {
    return Boolean(this.job.cleanup_ms) && this.cancellation.reason !== undefined;
  }

  /** Decides what the error of a canceled handler means for its cleanup. Spec 9.15. */
  #checkCleanup({ failure, error }: Thrown): void {
    const unreached = [...this.journal.unreached].slice(0, maxUnreached);
    if (isCancellation(error)) {
      const message = `the handler stopped before its recorded steps ${JSON.stringify(unreached)}`;
      if (unreached.length > 0) this.warnings.cleanupFailed({ code: codes.interrupted, message });
    } else if (unreached.length > 0 && !isFinal(failure)) {
      this.#missedCancel = true;
      this.warn("job attempt failed", { code: failure.code, error });
    } else {
      // A handler that has caught up may have cleaned up, and report that with an error of its own.
      this.warnings.cleanupFailed(failure);
    }
  }

  /** Completes what a successor builds on, and reports whether there can be one. */
  async #handOver(): Promise<boolean> {
    await this.transfers.keep();
    await this.output.flush();
    return this.held && !this.output.abandoned && !this.#stop.aborted;
  }

  #close(ending: Ending): void {
    // A connection that a step has opened retains its meter and frame, which must not lead to the attempt.
    this.permits.onRelease = undefined;
    this.streams.releaseLines();
    this.root.frame.log = undefined;
    this.root.frame.holdLine = undefined;
    this.transfers.abort();
    this.replay.end();
    const succeeded = ending.outcome === "completed" || ending.outcome === "continued";
    for (const step of this.observations) step.end(succeeded ? { outcome: "cancelled" } : ending);
    if (this.suspended) {
      for (const step of this.steps) if (step.hasWorked) this.warnings.repeatsWork(step);
      return;
    }
    if (this.#state === "running") this.#state = "ended";
    this.#pause();
    if (this.restarts.next || this.#stepsGivenUp) this.halt(release, "the handler is restarting");
    // Only now can a catch block no longer affect what is recorded. A restarted handler needs its own locks back.
    if (this.rules.strict || this.restarts.next) this.unwinding.start();
  }

  async #finish(outcome: wire.Outcome): Promise<Ending> {
    if (this.#state === "suspended") return { outcome: "waiting" };
    if (this.#state === "ended") return this.#endedByNode(this.#endedWith);
    if (!this.output.empty) await this.output.flush();
    let fields: object = outcome;
    if ("result" in outcome) {
      if (this.output.abandoned) return this.#finish(this.#halt ?? release);
      const upload = Upload.of(outcome.result);
      const [field, what] = outcome.continues ? ["next_input", "the next input"] : ["result", "the handler's result"];
      if (upload && !(await this.#store(what, [upload]))) return this.#finish(this.#halt ?? release);
      fields = { [upload ? `large_${field}` : field]: upload ?? outcome.result, unreached: outcome.unreached };
      const undelivered = undeliveredTo(this.root.frame, this.journal);
      if (undelivered.length > 0) fields = { ...fields, undelivered };
    }
    const { held } = this;
    const reply = await this.#request("FinishJobs", held ? fields : release);
    if ("rejected" in reply) {
      // A firewall may object to the paths in a traceback, and the failure matters more.
      if ("failure" in outcome && outcome.failure.traceback)
        return this.#finish({ failure: { ...outcome.failure, traceback: undefined } });
      this.warn("failed to finish job attempt", { error: reply.rejected });
      const failure = failureFor(reply.proxyFault ?? codes.outputRefused, reply.rejected);
      // A proxy may accept a failure with another message.
      const replaceable = reply.proxyFault && "failure" in outcome && outcome.failure.code !== failure.code;
      if ("result" in outcome || replaceable) return this.#finish({ failure });
      return { outcome: "lost" };
    }
    if (reply.upload_expired) return this.#finish(outcome);
    if (!held) return { outcome: "lost" };
    if ("release" in outcome) return { outcome: "released" };
    if (reply.state === "lost") {
      this.warn("lease lost; the outcome of the attempt may not have been stored");
      return { outcome: "lost" };
    }
    if ("failure" in outcome) {
      const retriesCleanup = this.#cleanupUnfinished && this.job.cleanup_ms;
      if (this.cancellation.requested === undefined) return endingOf(outcome.failure);
      return retriesCleanup ? endingOf(outcome.failure, false) : { outcome: "cancelled" };
    }
    if (!reply.error) return { outcome: outcome.continues ? "continued" : "completed" };
    this.warn("the node ended the job attempt", { ...reply.error });
    return this.#endedByNode(reply.error);
  }

  #endedByNode(error: wire.JobError | undefined): Ending {
    if (this.cancellation.requested !== undefined || error?.code === codes.cancelled) return { outcome: "cancelled" };
    return error ? { outcome: "failed", error } : { outcome: "released" };
  }

  get #cleanupUnfinished(): boolean {
    const fault = this.#halt && "failure" in this.#halt ? this.#halt.failure : undefined;
    return this.#missedCancel || this.#yielded || fault?.final === false;
  }

  #request(method: Method, fields: object): Promise<Reply> {
    const { reason, requested } = this.cancellation;
    const missed = this.#cleanupUnfinished;
    const cleaning_up = method === "FinishJobs" ? requested !== undefined && !missed : reason !== undefined;
    return this.host.request(method, { lease: this.job.lease, cleaning_up, ...fields });
  }

  /** Reports whether all the uploads are stored. Otherwise the attempt has halted. */
  async #store(what: string, uploads: Upload[]): Promise<boolean> {
    try {
      for (const upload of uploads) await this.transfers.upload(what, upload);
      return true;
    } catch {
      return false;
    }
  }

  async #advance(request: Request): Promise<wire.Status | undefined> {
    const uploads = this.#yielded ? [] : request.records.flatMap(({ upload }) => upload ?? []);
    const uploaded = uploads.length === 0 || (await this.#store("a child's input or a step's result", uploads));
    // A replay does not write the text again that came before a record.
    if (!this.output.empty) await this.output.flush();
    if (!uploaded || this.output.abandoned) {
      this.#parked = true;
      if (!this.#yielded) this.halt();
      return undefined;
    }
    if (!this.recording) return undefined;
    const waits = request.suspend ? [] : this.cancellation.catchingUp(request.waits);
    const reply = await this.#request(
      "AdvanceJobs",
      waits.length > 0 ? { ...request, waits, cleaning_up: true } : request,
    );
    if (this.#yielded) {
      for (const upload of uploads) this.host.receipts.keep(this.job.lease.job_id, upload);
      return undefined;
    }
    if ("rejected" in reply) {
      const parts = reply.proxyFault ? splitAdvance(request) : undefined;
      if (parts) return this.#advanceInParts(...parts);
      this.fault(failureFor(reply.proxyFault ?? codes.invalidStep, reply.rejected));
    } else if (reply.upload_expired) {
      for (const upload of uploads) upload.expire();
      return this.#advance(request);
    } else if (reply.state !== "running") {
      this.gone(reply);
    } else {
      this.#late = undefined;
      if (reply.cancel_reason !== undefined) this.cancellation.request(reply.cancel_reason);
      return this.host.slots.owes(this.host.key) ? this.#resume(request, reply) : reply;
    }
    return undefined;
  }

  /** Returns a status when the handler may act on it, after the attempt has lent its slot. */
  async #resume({ records, waits = [] }: Request, status: wire.Status): Promise<wire.Status | undefined> {
    const { slots, key } = this.host;
    const { resolved, granted = [], stale = [] } = status;
    if (records.length + resolved.length + granted.length === 0 || this.root.frame.returned) return status;
    if (granted.length === 0 || this.halted || slots.tryTake(key, () => this.changed())) {
      await this.reclaimSlot();
      return status;
    }
    // A rate has counted these steps as starting now, so they ask again once the attempt has a slot.
    const paths = new Set(granted);
    const unused = waits.flatMap(({ path, permit }) =>
      permit && paths.has(path) ? unusedRelease(path, permit.run) : [],
    );
    while (unused.length > 0) {
      const releases = unused.splice(0, maxRecordsPerRequest).map((release) => new Item(release));
      if (!(await this.#advance({ records: releases }))) return undefined;
    }
    return { ...status, granted: [], stale: [...stale, ...granted] };
  }

  /** Releases that come between two runs of the handler are left for the second. */
  #recordReleases(): void {
    if (!this.recording || !this.root.frame.entered) return;
    for (const release of this.permits.takeReleases()) void this.exchange.record(release);
  }

  /** Ends the runs of the steps whose functions cannot proceed. */
  #releaseParked(): void {
    for (const step of this.steps)
      if (step.parked && !step.inFlight && !step.working && !this.stepInFlight(step)) step.meter?.release();
  }

  async #advanceInParts(first: Request, second: Request): Promise<wire.Status | undefined> {
    const before = await this.#advance(first);
    if (before) {
      const after = await this.#advance(second);
      return after && joinStatuses(before, after);
    }
    // The effects of the other records have happened. No entry may be stored before the events that led to it.
    if (first.records.length > 0 && second.records.length > 0) await this.#advance({ records: second.records });
    return undefined;
  }

  pauseForReplay(): void {
    if (this.halted) return;
    this.#pause();
    // A step may end only through code of the handler that this run will not reach.
    this.#after(this.#longestBlockMs(maxBlockedMs), () => {
      if (!this.#awaitsSteps) return;
      this.warn("running steps delay a replay; they are aborted, and will run again");
      this.#interrupt.abort(own(new DOMException("the handler is restarting", "AbortError")));
      this.#after(this.rules.delays.timeoutMs, () => (this.#stepsGivenUp = this.#awaitsSteps));
    });
  }

  /** How long to wait for something that may in turn be waiting for the handler. */
  #longestBlockMs(limitMs: number): number {
    return Math.max(0, Math.min(limitMs, blockedShare * (this.rules.timeoutAt - performance.now())));
  }

  /** Calls `action` later, unless the attempt ends or the returned function is called. */
  #after(ms: number, action: () => void): () => void {
    const timer = setTimeout(() => {
      action();
      this.changed();
    }, ms).unref();
    const cancel = () => {
      clearTimeout(timer);
      this.timeouts.delete(cancel);
    };
    this.timeouts.add(cancel);
    return cancel;
  }

  #pause(outcome = release): void {
    if (!this.#halt) this.#haltedAt = performance.now();
    this.#halt ??= outcome;
    this.delivery.schedule();
    this.changed();
  }

  halt(outcome = release, why = "the attempt has ended"): void {
    this.#pause(outcome);
    for (const controller of [this.#stop, this.#interrupt]) controller.abort(own(new DOMException(why, "AbortError")));
  }

  expectStop(after: string): void {
    const frames = [this.root.frame, ...this.steps];
    const cleansUp = (frame: Frame) => (frame.parent ? frame.cleanup : frame.cleanups > 0);
    for (const frame of frames) if (this.#stop.aborted || !cleansUp(frame)) this.warnings.expectStop(frame, after);
  }

  gone({ state, error }: wire.Status): void {
    if (this.#state !== "running" || this.#finishing) return;
    this.#state = state;
    this.#endedWith = error;
    this.transfers.abort();
    if (state === "suspended" || (state === "ended" && this.checking)) {
      // The signals stay as they are: an abort would stop the branches that are still running.
      this.#pause();
    } else if (state === "lost") {
      const timeout = error?.code === codes.timeout ? error.message : undefined;
      this.warn(`${timeout ?? "lease lost"}; stopping the handler`, { ...error });
      void this.host.report("lease_lost");
      this.halt(release, timeout ?? "the lease was lost");
    } else {
      this.warn("the node ended the job attempt", { ...error });
      this.halt();
    }
    this.host.gone();
    this.#wakeIfLate();
  }

  fault(failure: wire.Failure): void {
    const first = !this.#halt;
    if (first) this.warn("job attempt failed", { code: failure.code, error: failure.message });
    if (first && this.#cleansUp && failure.final) this.warnings.cleanupFailed(failure);
    this.halt({ failure });
    if (first) this.expectStop(`the failure ${failure.code}`);
  }

  fail(code: Code, message: string): never {
    this.fault(failureFor(code, message));
    throw new Parked();
  }

  /** Encodes a value, and fails the job if it can never be stored. */
  encode(what: string, value: unknown, maxBytes?: number): Encoded {
    try {
      return encode(value, maxBytes);
    } catch (error) {
      return this.fail(codes.outputRefused, `${what} cannot be stored: ${describe(error)}`);
    }
  }

  accept(what: string, change: Change | undefined): void {
    const refusal = this.warnings.check(what, change);
    if (refusal) this.fail(codes.outputRefused, refusal);
  }

  recordDefaults(path: string, result: Encoded, precedesSteps: boolean): void {
    if (!this.recording || this.checking) return;
    const value = parse(result.text);
    this.journal.defaults.set(path, value);
    // Digests restore nothing, so they can go with the outcome of the next step.
    const stored = this.exchange.defer({ path, result }, { precedesSteps });
    // The node does not echo the value, which a restart needs.
    void handled(stored.then((call) => (call.value ??= value)));
  }

  keyOf(path: string): string {
    const { lease, key_id, epoch } = this.job;
    return idempotencyKey(key_id || lease.job_id, epoch, this.journal.keyPath(path));
  }

  failureOf(error: unknown): wire.Failure {
    return failureOf(error, (path) => this.journal.outcome(path)?.error !== undefined);
  }

  withTraceback(failure: wire.Failure, error: unknown, site?: Error): wire.Failure {
    if (!this.host.tracebacks || failure.snooze) return failure;
    return { ...failure, traceback: tracebackOf(error, site) };
  }

  warn(message: string, fields?: Record<string, unknown>): void {
    this.host.logger.warn(message, { job: this.job.lease.job_id, ...fields });
  }

  #proceeds(): boolean {
    if (!this.#trust.valid && !this.exchange.suspending) this.gone(lost);
    return !this.#halt;
  }

  proceed(): void {
    if (!this.#proceeds()) throw new Parked();
  }

  /** Runs a call of the handler. If `body` is parked, the promise settles only if the attempt unwinds. */
  call<T>({ frame, item }: Context, body: () => Promise<T>, despiteHalt = false): Promise<T> {
    const items = itemsAround(item);
    for (const each of items) each.calls++;
    frame.calls++;
    const settle = async () => {
      try {
        if (!despiteHalt) this.proceed();
        const last = () => {
          if (frame.calls === 1 && this.#stopIfChecked()) throw new Parked();
        };
        const value = await (this.checking ? body().finally(last) : body());
        frame.calls--;
        return value;
      } catch (error) {
        if (!(error instanceof Parked)) {
          frame.calls--;
          throw error;
        }
        this.#parked ||= this.#halt !== undefined && !frame.abandoned;
        // A call that never settles would keep the transaction open, with its connection and its locks.
        if (frame.transactional && !frame.returned) {
          frame.calls--;
          throw own(new DOMException("the attempt has ended", "AbortError"));
        }
        for (let step: Frame | undefined = frame; step && (this.halted || step.abandoned); step = step.parent)
          step.parked = true;
      } finally {
        for (const each of items) each.calls--;
        this.changed();
      }
      return this.unwinding.park();
    };
    return handled(settle());
  }

  /** Records the calls that a function has given up, because it is about to act on that. */
  recordInterruptions(frame: Frame, { followed = false } = {}): void {
    for (const { path, interrupted } of frame.unsent.splice(0)) {
      const stored = this.exchange.record({ path, interrupted: { ...interrupted, followed } }).then((call) => {
        // The call had got another outcome first, so a replay would not follow the handler.
        if (!call.interrupted) this.pauseForReplay();
      });
      void handled(stored);
    }
  }

  async reclaimSlot(): Promise<void> {
    const { slots, key } = this.host;
    const proceeds = () => {
      if (this.halted) return true;
      if (this.rules.canceled) slots.take(key);
      return slots.tryTake(key, () => this.changed());
    };
    if (proceeds()) return;
    // An attempt that times out counts as a failure.
    const cancel = this.#after(this.#longestBlockMs(maxTimerMs), () => slots.take(key));
    await this.until(proceeds);
    cancel();
  }

  /** The steps in flight, for the log. */
  get runningSteps(): string[] {
    return [...this.steps].filter((step) => step.inFlight).map((step) => displayPath(step.path));
  }

  stepInFlight(inside: Frame): boolean {
    for (const step of this.steps) if (step.inFlight && step.isInside(inside)) return true;
    return false;
  }

  active(path = ""): void {
    if (this.unwinding.isCause) return;
    // A call that has woken the job, and comes again only after the unwinding, would do so for ever.
    if (this.unwinding.hasJustStarted && this.#linger.expected === (path || unnamedCall)) return;
    const late = this.#linger.interrupt(path);
    if (late && this.exchange.suspending) {
      this.#late = late;
      this.#wakeIfLate();
    }
    this.changed();
  }

  #wakeIfLate(): void {
    if (this.#late && (this.#state === "suspended" || this.#state === "lost")) this.host.wake(this.#late);
  }

  until(condition: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const watcher = () => {
        if (condition() && this.#watchers.delete(watcher)) resolve();
      };
      this.#watchers.add(watcher);
      this.changed();
    });
  }

  changed(): void {
    if (this.#tickScheduled) return;
    this.#tickScheduled = true;
    setImmediate(() => this.#tick());
  }

  #tick(): void {
    this.#tickScheduled = false;
    filterRejections();
    // The handler reacts to outcomes, and to waits that have ended, before anything else is decided.
    if (this.delivery.scheduled || this.exchange.sweep(this.#halt !== undefined)) {
      this.changed();
      return;
    }
    if (this.exchange.waiting) this.#stopIfChecked();
    if (this.permits.open.size > 0) this.#releaseParked();
    this.#recordReleases();
    this.exchange.send(this.#hasLingered());
    this.delivery.schedule();
    for (const watcher of this.#watchers) watcher();
  }

  /** Reports whether the handler has done nothing but wait for long enough. Otherwise it arranges to look again. */
  #hasLingered(): boolean {
    if (this.exchange.suspending) return false;
    // A download counts as an outcome that has not been delivered.
    const replaying = !this.delivery.empty || this.cancellation.pending;
    const idle = this.exchange.waiting && !replaying && this.output.empty && !this.stepInFlight(this.root.frame);
    const pins = idle ? [...this.steps].flatMap((step) => (step.abandoned ? [] : (step.pinnedBy ?? []))) : [];
    const needsWorker = (path: string) => this.host.handles(this.journal.get(path)?.child_kind ?? "");
    if (this.recording) this.host.slots.setLent(this.host.key, pins.some(needsWorker));
    if (!this.#linger.check(idle && pins.length === 0)) return false;
    if (this.#stay?.holds()) return false;
    // A step that the handler has given up must not start again in the replay.
    for (const frame of [this.root.frame, ...this.steps]) this.recordInterruptions(frame);
    this.permits.releaseExcess();
    if (!this.exchange.waiting) return false;
    // Nothing would wake the job for a step that has not asked for its permit.
    const handsBack = this.exchange.waiters.some((waiter) => waiter.handsBack?.());
    if (handsBack) this.halt(release, "the worker is shutting down");
    return !handsBack;
  }
}
