import { hostname } from "node:os";
import { inspect } from "node:util";
import { Worker as Thread } from "node:worker_threads";
import type { Hooks } from "../client/hooks.js";
import { Attempt } from "../engine/attempt.js";
import { contexts } from "../engine/context.js";
import { type Delays, delaysOf } from "../engine/delays.js";
import { PlainRun } from "../engine/run.js";
import type { Host } from "../engine/state.js";
import { Suspensions } from "../engine/suspension.js";
import { reportTimer } from "../engine/timer-watch.js";
import { prepareUnwinding } from "../engine/unwinding.js";
import { heldBytes } from "../engine/yielding.js";
import type { Registration, WorkerServices } from "../jobs/attempt.js";
import { withRecordedDefaults } from "../jobs/defaults.js";
import { readFailedJob } from "../jobs/failure-handler.js";
import { Kind } from "../jobs/kind.js";
import { Observation } from "../jobs/observation.js";
import { Outbox } from "../jobs/output.js";
import { displayPath } from "../jobs/path.js";
import type { Run } from "../jobs/run.js";
import { Slots } from "../jobs/slots.js";
import { BoxedMap, shortLived } from "../runtime/garbage.js";
import type { Logger } from "../runtime/logger.js";
import { setDeadline, setImmediate } from "../runtime/real-timers.js";
import { runtime } from "../runtime/runtime.js";
import { duration, maxTimerMs, Trust } from "../runtime/time.js";
import { trackTimers } from "../runtime/timers.js";
import { defaultCertificates, watchCertificates } from "../transport/certificates.js";
import { type FromThread, lost, perTurn, type Reply, type ThreadConfig, type ToThread } from "../transport/channel.js";
import { Receipts } from "../transport/large.js";
import type { Transport } from "../transport/transport.js";
import { codes } from "../values/codes.js";
import { changeOfNextInput, conversionsOf } from "../values/conversions.js";
import { HoldfastError, PermanentError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { copyOf, type Encoded, stringify } from "../values/json.js";
import { encodeResult } from "../values/round-trip.js";
import { type Schema, validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import { Attempt as WorkflowAttempt } from "../workflow/attempt.js";
import { installGuards } from "../workflow/guards.js";
import { Host as WorkflowHost } from "../workflow/host.js";
import type { Replay } from "../workflow/replay.js";
import { watchStores } from "../workflow/stores.js";
import { runAttempt } from "../workflow/worker-host.js";
import { chaosReporter } from "./chaos.js";
import { HungHandlers } from "./hung.js";
import { Shutdown } from "./shutdown.js";
import { threadSource } from "./thread-source.js";

export interface WorkerOptions {
  /** The maximum number of handlers that run at once. The default is 10. */
  concurrency?: number;
  /**
   * How long the jobs of a dead worker wait before another takes them over, and the longest cluster outage
   * that running handlers survive. The default is 30 seconds.
   */
  leaseTtlMs?: number;
  /** How long handlers have to finish in a shutdown, before their signals are aborted. The default is 10 seconds. */
  drainTimeoutMs?: number;
  /** Starts a graceful shutdown. Without it, SIGTERM and SIGINT do. */
  signal?: AbortSignal;
  /**
   * Ends the process after the shutdown that SIGTERM or SIGINT has started, as that signal would have. Use it
   * beside a server. If it is not set, a process that keeps running gets a warning. It excludes `signal`.
   */
  exit?: boolean;
  /**
   * How many hung handlers give up their slots. A handler is hung if it is still running 10 seconds after its
   * attempt has timed out or lost its lease. The default is the concurrency, but none if that is 1. If you set it to
   * 0, a blocked handler never lends its slot either, even to the jobs that it is waiting for.
   */
  maxHung?: number;
  /**
   * With a backlog of short jobs, leases about 20 ms of work ahead, and starts the next job while a result is being
   * stored. If the worker dies, up to 400 more jobs count a failed attempt. It needs a concurrency of 2 and a lease
   * TTL of a second, or more. The default is false.
   */
  prefetch?: boolean;
  /**
   * Recovers the jobs of dead workers on this host without waiting for their leases to expire, so that a restarted
   * worker resumes its jobs at once. The dead worker must have had this option too, or be written in Go. Its child
   * processes may still be running. It has no effect outside Linux or in a restarted container. The default is false.
   */
  reclaim?: boolean;
  /**
   * Stores the stack of an error with the failure of its step or handler, where whoever may read the job, except
   * with a session token, can see its function names and file paths. The default is true.
   */
  tracebacks?: boolean;
  /**
   * The memory for the journals of suspended jobs, and for workflows with `keepInMemory`, whose local variables are
   * not counted. The default is 64 MiB, and 0 disables the cache.
   */
  journalCacheBytes?: number;
  /** Shown by `holdfast worker list`. The default ID is `hostname:pid`. */
  id?: string;
  version?: string;
  /** @internal Replays each workflow once more before it completes. */
  verifies?: boolean;
  /** @internal Lets a test evict workflows sooner. */
  cacheLimits?: Partial<ThreadConfig["cacheLimits"]>;
}

type Services = WorkerServices & { delays: Delays; noteRun: () => void };

/** The boot clock of Bun and Deno has whole seconds. */
const minLeaseTtlMs = runtime === "Node.js" ? 200 : 2000;
const minPrefetchTtlMs = 1000;
/** With the default drain timeout, it stays below the 30 s grace period of most process supervisors. */
const stopTimeoutMs = 10_000;
const replayWarning =
  "a worker has replayed over 10,000 calls of this job: " +
  "set keepInMemory: true on the workflow if its waits take under a minute, or continue as new";

/** @internal Runs handlers for the jobs that its thread leases. */
export class Worker {
  readonly #transport: Transport;
  readonly #outbox: Outbox;
  readonly #logger: Logger;
  readonly #hooks: readonly Hooks[];
  readonly #handlers: Map<string, Registration>;
  readonly #workflows: Map<string, Registration>;
  readonly #verifies: boolean;
  readonly #kinds = new Map<string, Kind>();
  readonly #delays: Delays = delaysOf(process.env);
  readonly #signal: AbortSignal | undefined;
  readonly #exit: boolean | undefined;
  readonly #leaseMs: number;
  readonly #drainTimeoutMs: number;
  readonly #prefetch: boolean;
  readonly #tracebacks: boolean;
  readonly #hung: HungHandlers;
  readonly #slots: Slots;
  readonly #receipts = new Receipts();
  readonly #suspensions: Suspensions;
  readonly #report: ReturnType<typeof chaosReporter>;
  readonly #thread: Thread;
  readonly #post = perTurn<ToThread | "lent">((items) => {
    const messages = items.filter((item) => item !== "lent");
    // One report covers all loans of a turn. It comes first, or a freed slot would also count as lent.
    if (messages.length < items.length) messages.unshift({ type: "lent", lending: this.#slots.lending });
    this.#thread.postMessage(messages);
  });
  readonly #attempts = new BoxedMap<Attempt | WorkflowHost>();
  /** By the ID of a job, the key of its latest attempt, until that ends. */
  readonly #latest = new Map<string, number>();
  readonly #replies = new BoxedMap<(reply: Reply) => void>();
  /** The suspended workflows, by the keys of their last attempts. The thread says when to resume or close them. */
  readonly #kept = new Map<number, Replay>();
  #draining = false;
  #polling = true;
  #stopped = false;
  #failure: Error | undefined;
  #cancelDeadline: (() => void) | undefined;

  constructor(
    transport: Transport,
    logger: Logger,
    hooks: readonly Hooks[],
    handlers: Map<string, Registration>,
    workflows: Map<string, Registration>,
    schedules: string[],
    options: WorkerOptions,
  ) {
    const { concurrency: slots = 10, id = `${hostname()}:${process.pid}`, version, tracebacks = true } = options;
    // Programs use a single slot as a lock.
    const { maxHung = slots === 1 ? 0 : slots, journalCacheBytes = 64 << 20, reclaim = false } = options;
    const leaseMs = duration("leaseTtlMs", options.leaseTtlMs ?? 30_000);
    if (handlers.size + workflows.size === 0)
      throw new TypeError("a worker needs at least one job kind with a handler");
    if (!Number.isInteger(slots) || slots < 1)
      throw new RangeError(`concurrency must be at least 1, got ${inspect(slots)}`);
    if (leaseMs < minLeaseTtlMs)
      throw new RangeError(`leaseTtlMs must be at least ${minLeaseTtlMs} on ${runtime}, got ${leaseMs}`);
    if (!(maxHung >= 0) || Math.floor(maxHung) !== maxHung)
      throw new RangeError(`maxHung must be at least 0, got ${inspect(maxHung)}`);
    if (!Number.isSafeInteger(journalCacheBytes) || journalCacheBytes < 0)
      throw new RangeError(`journalCacheBytes must be an integer of at least 0, got ${inspect(journalCacheBytes)}`);
    if (options.exit && options.signal) throw new TypeError("exit acts on SIGTERM and SIGINT, so it excludes signal");
    // The string "false" from the environment must not leave them on.
    if (typeof tracebacks !== "boolean") throw new TypeError("tracebacks must be true or false");
    if (typeof reclaim !== "boolean") throw new TypeError("reclaim must be true or false");
    this.#transport = transport;
    this.#outbox = new Outbox(transport, leaseMs);
    this.#leaseMs = leaseMs;
    // With one slot, programs can rely on the order of the queue, which released jobs would disturb.
    const prefetch = options.prefetch === true && slots > 1 && leaseMs >= minPrefetchTtlMs;
    this.#prefetch = prefetch;
    this.#tracebacks = tracebacks;
    this.#logger = logger;
    this.#hooks = hooks;
    this.#handlers = handlers;
    this.#workflows = workflows;
    this.#verifies = options.verifies === true;
    this.#signal = options.signal;
    this.#exit = options.exit;
    this.#hung = new HungHandlers(logger, slots, maxHung, (count) => this.#post({ type: "hung", count }));
    this.#slots = new Slots(slots, options.maxHung, () => this.#post("lent"));
    this.#drainTimeoutMs = Math.min(duration("drainTimeoutMs", options.drainTimeoutMs ?? 10_000), maxTimerMs);
    this.#suspensions = new Suspensions(transport, logger, this.#delays);
    this.#report = chaosReporter(logger);

    for (const kind of workflows.keys()) this.#kinds.set(kind, new Kind(kind, undefined, logger));
    const declared = [];
    for (const [kind, registration] of handlers) {
      this.#kinds.set(kind, new Kind(kind, registration.version, logger));
      if (registration.version !== undefined) declared.push({ kind, version: registration.version });
    }
    const listed = Array.from(workflows, ([kind, each]) => ({ kind, language: "typescript", version: each.version }));
    const handled = { kinds: [...handlers.keys()], handler_versions: declared, workflows: listed };
    const worker = { id, host: hostname(), version, slots, ...handled };
    const { connection } = transport;
    const certificates = defaultCertificates(connection);
    const keptKinds = [...workflows.keys()].filter((kind) => this.#keeps(kind));
    const config = { connection, worker, leaseMs, maxHung, prefetch, certificates, schedules };
    const cacheLimits = { maxBytes: journalCacheBytes, ...options.cacheLimits };
    const workerData: ThreadConfig = { ...config, keptKinds, cacheLimits, reclaim: reclaim && !connection.checking };
    // The application's flags, such as loaders and --input-type, are not meant for this script.
    this.#thread = new Thread(threadSource, { eval: true, execArgv: [], workerData });
  }

  async run(): Promise<void> {
    const shutdown = new Shutdown(this.#signal, () => this.#drain());
    const stopWatching = watchCertificates(this.#transport.connection, (certificates) =>
      this.#post({ type: "trust", certificates }),
    );

    this.#thread.on("message", (messages: FromThread[]) => {
      for (const message of messages) this.#receive(message);
    });
    this.#thread.on("error", (error: Error) => (this.#failure ??= error));
    if (this.#workflows.size > 0) installGuards();
    const strict = [...this.#kinds.values()].some((kind) => kind.version !== undefined);
    if (strict || this.#transport.connection.checking) prepareUnwinding();
    if (strict && runtime !== "Node.js") {
      const unseen = "node:timers/promises, AbortSignal.timeout or Bun.sleep";
      this.#logger.warn(`on ${runtime}, a replay cannot repeat a race against ${unseen}: use run.timer instead`, {});
    }
    const stopTracking = trackTimers((timer) => {
      const frame = contexts.getStore()?.frame;
      if (!frame) return;
      frame.timers.add(timer);
      frame.rivals.add(timer);
      reportTimer(frame, timer);
    });
    await new Promise((resolve) => this.#thread.once("exit", resolve));

    this.#stopped = true;
    stopTracking();
    this.#suspensions.stop();
    this.#cancelDeadline?.();
    stopWatching();
    for (const attempt of this.#attempts.values()) attempt.gone(lost);
    for (const reply of this.#replies.values()) reply(lost);
    for (const key of this.#kept.keys()) this.#takeKept(key)?.workflow.close();
    this.#hung.stop();
    // The caller may exit next, so the handlers that are still suspended unwind first.
    await new Promise((resolve) => setImmediate(resolve));
    shutdown.end(this.#exit, this.#logger, this.#delays.graceMs);
    if (this.#failure) throw this.#failure;
  }

  #receive(message: FromThread): void {
    switch (message.type) {
      case "attempt":
        if (message.job.workflow) void this.#runWorkflow(message.key, message.job, new Trust(message.trust));
        else void this.#attempt(message.key, message.job, new Trust(message.trust));
        break;
      case "reply":
        this.#replies.get(message.key)?.(message.reply);
        this.#replies.delete(message.key);
        break;
      case "blocked":
        if (this.#attempts.get(message.key)?.tryYield(message.waitedMs, message.needsStore))
          this.#post({ type: "yielded", key: message.key });
        break;
      case "cancel": {
        const attempt = this.#attempts.get(message.key);
        if (attempt instanceof WorkflowHost) attempt.cancel(message.reason);
        else attempt?.cancellation.request(message.reason);
        break;
      }
      case "gone":
        this.#attempts.get(message.key)?.gone(message.status);
        break;
      case "evict":
        this.#takeKept(message.key)?.workflow.close();
        break;
      case "warn":
        this.#logger.warn(message.message, message.fields);
        break;
      case "cluster":
        this.#transport.connection.cluster ??= message.id;
        break;
      case "fatal":
        this.#failure ??= new HoldfastError(message.code, message.message, { definite: true });
        this.#drain();
        break;
      case "drained":
        this.#polling = false;
        this.#stopIfDrained();
    }
  }

  #servicesFor(key: number, job: wire.Attempt, run: () => Run, held: () => number): Services {
    const beganAt = performance.now();
    let timed = this.#prefetch;
    const noteRun = () => {
      if (timed) this.#post({ type: "ran", ms: performance.now() - beganAt });
      timed = false;
    };
    return shortLived<Services>({
      noteRun,
      transport: this.#transport,
      outbox: this.#outbox,
      logger: this.#logger,
      kind: this.#kinds.get(job.kind) as Kind,
      delays: this.#delays,
      leaseMs: this.#leaseMs,
      tracebacks: this.#tracebacks,
      slots: this.#slots,
      receipts: this.#receipts,
      key,
      draining: () => this.#draining,
      report: (event, step) => this.#report?.(job.lease, event, step),
      observeStep: (path) =>
        Observation.begin(this.#hooks, this.#logger, (hooks) => hooks.step?.(run(), displayPath(path))),
      observeChild: (child) => Observation.begin(this.#hooks, this.#logger, (hooks) => hooks.submit?.(child)),
      request: (method, fields) => {
        if (this.#stopped) return Promise.resolve(lost);
        const body = stringify(fields);
        this.#post({ type: "request", key, method, body });
        if (method === "FinishJobs") {
          noteRun();
          if (this.#prefetch && "result" in fields) this.#slots.holdResult(key, job, held() + body.length);
        }
        return new Promise((resolve) => this.#replies.set(key, resolve));
      },
    });
  }

  async #runWorkflow(key: number, job: wire.Attempt, trust: Trust): Promise<void> {
    job.checking = this.#transport.connection.checking;
    // A workflow with a hung step keeps its slot.
    const held = (): number => (host.functions.size > 0 ? Infinity : host.heldBytes());
    const services = this.#servicesFor(key, job, (): Run => attempt.replay.run, held);
    const registration = this.#workflows.get(job.kind) as Registration;
    const kept = job.resumes === undefined ? undefined : this.#takeKept(job.resumes);
    const host = new WorkflowHost(job, trust, services, registration, kept?.host);
    const attempt = new WorkflowAttempt(host, kept);
    host.verifies = this.#verifies;
    host.keeps = this.#keeps(job.kind);
    this.#attempts.set(key, host);
    // Without its workflow, the attempt would take the end of the journal for all of it.
    if (this.#draining || (job.resumes !== undefined && !kept)) host.halt();
    if (job.warns_of_replays && !registration.keepInMemory && !job.checking)
      host.warnings.add(codes.workflowReplays, replayWarning);
    const endWatch = host.keeps && this.#hooks.length > 0 ? watchStores() : undefined;
    const observation = Observation.begin(this.#hooks, this.#logger, (hooks) => hooks.attempt?.(attempt.replay.run));
    const ending = await observation.around(() => {
      if (endWatch) host.setStores(endWatch());
      return runAttempt(host, attempt);
    });
    observation.end(ending);
    if (host.keeps) this.#keep(key, attempt.replay);
    services.noteRun();
    if (job.checking) await this.#endReplay(host, true);
    this.#slots.free(key);
    if (host.functions.size > 0 && !this.#stopped) this.#hung.watch(key, host, observation);
    while (host.functions.size > 0) await host.awaitNews(Infinity);
    this.#hung.remove(key);
    this.#free(key);
  }

  /** Tests and the deploy check always replay, so that they find nondeterminism before production does. */
  #keeps(kind: string): boolean {
    return this.#workflows.get(kind)?.keepInMemory === true && !this.#verifies && !this.#transport.connection.checking;
  }

  #keep(key: number, replay: Replay): void {
    const { host, workflow } = replay;
    if (this.#draining || this.#stopped) workflow.close();
    if (!workflow.closed) this.#kept.set(key, replay);
    this.#post({ type: "ended", key, jobId: host.job.lease.job_id, bytes: workflow.closed ? undefined : replay.bytes });
  }

  #takeKept(key: number): Replay | undefined {
    const replay = this.#kept.get(key);
    this.#kept.delete(key);
    return replay;
  }

  async #attempt(key: number, job: wire.Attempt, trust: Trust): Promise<void> {
    this.#latest.set(job.lease.job_id, key);
    this.#suspensions.forget(job.lease.job_id);
    job.late_call = this.#suspensions.takeLateCall(job);
    const held = () => heldBytes(attempt);
    const services = this.#servicesFor(key, job, () => run, held);
    const host: Host = {
      ...services,
      lingerMs: this.#suspensions.lingerMs(job),
      disturbed: this.#suspensions.hasDisturbed(job.lease.job_id),
      handles: (kind) => this.#kinds.has(kind),
      wake: (late) => void this.#suspensions.wake(job, late),
      gone: () => {
        this.#slots.free(key);
        this.#hung.watch(key, attempt, observation);
      },
    };
    let attempt = new Attempt(job, trust, host);
    let run: Run = new PlainRun(attempt);
    const runToEnd = async () => {
      for (;;) {
        this.#attempts.set(key, attempt);
        if (this.#draining) attempt.halt();
        const ending = await attempt.run(() => this.#handle(attempt, run));
        if (ending) return ending;
        attempt = new Attempt(job, trust, host, attempt);
        run = new PlainRun(attempt);
      }
    };
    const observation = Observation.begin(this.#hooks, this.#logger, (hooks) => hooks.attempt?.(run));
    observation.end(await observation.around(runToEnd));
    services.noteRun();
    this.#hung.remove(key);
    // The next attempt can overtake the response to the suspension, and may need a lock that this handler holds.
    const resumed = this.#latest.get(job.lease.job_id) !== key;
    if (!resumed) this.#latest.delete(job.lease.job_id);
    if (attempt.suspended) this.#afterSuspension(attempt, resumed);
    if (attempt.checking) {
      // The handler may hold what the next job needs, such as the slot of a limiter around a step.
      if (job.strict || job.stop_at_last_call) attempt.unwinding.start();
      await this.#endReplay(attempt, attempt.checked);
    }
    this.#free(key);
  }

  #free(key: number): void {
    this.#attempts.delete(key);
    this.#slots.free(key);
    this.#post({ type: "free", key });
    this.#stopIfDrained();
  }

  /** Reports to `holdfast job check`, which has seen the rest in the attempt's requests. */
  async #endReplay({ job, journal }: Attempt | WorkflowHost, stopped: boolean): Promise<void> {
    const report = { job_id: job.lease.job_id, unreached: [...journal.unreached], stopped, renamed: journal.renamed };
    try {
      await this.#transport.call("EndReplay", report);
    } catch (error) {
      this.#logger.warn("failed to report to the check", { job: report.job_id, error: describe(error) });
    }
  }

  #afterSuspension(attempt: Attempt, resumed: boolean): void {
    const { job, staysSuspended, unwinding } = attempt;
    const waits = staysSuspended && !resumed && !this.#stopped;
    if (waits) this.#suspensions.confirmLater(job.lease);
    if (waits && job.strict) this.#suspensions.unwindLater(attempt);
    else if (job.strict) unwinding.start();
    else if (waits) this.#suspensions.confirmEarly(job);
  }

  async #handle(attempt: Attempt, run: Run): Promise<Encoded> {
    const { kind, large_input } = attempt.job;
    const { handler, input, result, failure } = this.#handlers.get(kind) as Registration;
    const failed = failure && (await readFailedJob(attempt, failure.input));
    // The handler may change its input, and then restart.
    const stored = large_input ? await attempt.transfers.download("the input", large_input) : copyOf(attempt.job.input);
    attempt.enter(attempt.root.frame);
    const decoded = failed ?? (await (input ? decodeInput(attempt, input, stored) : stored));
    const { continuation } = attempt;
    const value = await continuation.run(() => handler(run as never, decoded as never));
    const [what, schema] = continuation.requested ? ["the next input", input] : ["the handler's result", result];
    const { encoded, change } = await encodeResult(what, value, schema);
    const twice =
      continuation.requested && input ? await changeOfNextInput(input, encoded, continuation.conversions) : undefined;
    const worst = twice ?? change;
    // A wrong input would be passed on to every later generation, so it fails even a job without a version.
    if (continuation.requested && worst?.kind === "wrong")
      throw new PermanentError(codes.outputRefused, `${what} ${worst.message}`);
    const refusal = attempt.warnings.check(what, worst);
    if (refusal) throw new PermanentError(codes.outputRefused, refusal);
    return encoded;
  }

  #drain(): void {
    if (this.#draining) return;
    this.#draining = true;
    this.#post({ type: "drain" });
    for (const attempt of this.#attempts.values()) attempt.changed();
    this.#cancelDeadline = setDeadline(() => {
      this.#post({ type: "hurry" });
      for (const attempt of this.#attempts.values()) attempt.halt(undefined, "the worker is shutting down");
      this.#cancelDeadline = setDeadline(() => {
        for (const attempt of this.#attempts.values())
          attempt.warn("handler did not stop, or the cluster did not respond; leaving the lease to expire", {
            steps: attempt.runningSteps,
          });
        void this.#thread.terminate();
      }, stopTimeoutMs);
    }, this.#drainTimeoutMs);
  }

  #stopIfDrained(): void {
    if (!this.#polling && this.#attempts.size === 0) void this.#thread.terminate();
  }
}

async function decodeInput(attempt: Attempt, schema: Schema, stored: unknown): Promise<unknown> {
  // As in Go, the attempt fails and is retried: in a rolling deploy, a newer worker may accept the input.
  const decoded = await validate(schema, copyOf(stored)).catch((error: unknown) => {
    throw new TypeError(`the input does not match its schema: ${describe(error)}`);
  });
  const conversions = conversionsOf(schema, stored, decoded);
  attempt.continuation.conversions = await attempt.warnings.unlessUnreadable("the input", conversions, []);
  const restored = withRecordedDefaults(attempt, "", schema, stored, decoded);
  return attempt.warnings.unlessUnreadable("the input", restored, decoded);
}
