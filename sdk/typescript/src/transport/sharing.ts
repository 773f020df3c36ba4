// Lets concurrent submits, and concurrent awaits, share a request. A shared request is one try within each
// caller's own retry loop, so every caller keeps its signal, its deadline and its `definite`.
import { clearTimeout, hasRealTimers, setImmediate, setTimeout } from "../runtime/real-timers.js";
import { neutralContext } from "../runtime/timers.js";
import { codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";
import { Encoded, maxInlineBytes, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { copyError, errorOf, isTransient, requestGuard, requestTimeoutMs, type Transport } from "./transport.js";

/** Short enough for the idle timeouts of common proxies. */
export const longPollMs = 25_000;
/** A request that takes longer no longer delays the next ones. */
const stalledMs = 100;
/** While all requests are older than this, as with a distant quorum, a call needs no free slot. */
const slowMs = 10;
const maxSlowRequests = 16;
/** How long calls go alone after a proxy, or a cluster that skips time, has rejected a shared request. */
const pauseMs = 60_000;
/** Later tries go alone, in case the shared request itself causes the failure. */
const maxSharedTries = 3;

/** Polls end on whole seconds, so waits that began apart share their next one. */
function alignedPollMs(): number {
  return longPollMs - Math.floor(performance.now() % 1000);
}

interface Method {
  name: string;
  maxItems: number;
  slots: number;
  waitMs: number;
  body: (items: Encoded[]) => object;
}

const submitJobs: Method = {
  name: "SubmitJobs",
  maxItems: 256,
  slots: 2,
  waitMs: 0,
  body: (jobs) => ({ jobs, independent: true }),
};

const awaitJobs: Method = {
  name: "AwaitJobs",
  maxItems: 64,
  slots: Infinity,
  waitMs: longPollMs,
  body: (ids) => ({ job_ids: ids, wait_ms: alignedPollMs() }),
};

/** Without an outcome or a failure of the whole request, the caller is alone, and sends its own request. */
interface Share {
  outcome?: wire.JobOutcome;
  failure?: HoldfastError;
  freeSlot?: () => void;
}

interface Caller {
  item: Encoded;
  resolve: (share: Share) => void;
  /** Tells the request in flight that the caller has given up. */
  leave?: () => void;
}

type SendAlone = (tries: number, freeSlot?: () => void) => Promise<wire.JobOutcome>;

class Batcher {
  readonly #transport: Transport;
  readonly #method: Method;
  readonly #queue = new Set<Caller>();
  #takenSlots = 0;
  /** Unlike the slots, this counts stalled requests. */
  #inFlight = 0;
  #sentAt = 0;
  #scheduled = false;
  #pausedUntil = -Infinity;

  constructor(transport: Transport, method: Method) {
    this.#transport = transport;
    this.#method = method;
  }

  call(item: Encoded, signal: AbortSignal | undefined, sendAlone: SendAlone): Promise<wire.JobOutcome> {
    let shares = hasRealTimers && !this.#transport.connection.checking;
    return this.#transport.retry({ signal }, async (tries) => {
      if (!shares || tries >= maxSharedTries || performance.now() < this.#pausedUntil) return sendAlone(tries);
      const { outcome, failure, freeSlot } = await this.#join(item, signal);
      if (failure && isTransient(failure) && !failure.proxyFault) throw copyError(failure);
      // A rejection may be due to another caller's job, and only the error of a whole request causes a failover.
      shares = !failure && !outcome?.error;
      if (outcome?.error) throw errorOf(outcome.error);
      try {
        return outcome ?? (await sendAlone(tries, freeSlot));
      } catch (error) {
        if (failure?.definite === false) throwIndefinite(error);
        throw error;
      } finally {
        freeSlot?.();
      }
    });
  }

  #join(item: Encoded, signal: AbortSignal | undefined): Promise<Share> {
    return new Promise((resolve, reject) => {
      if (requestGuard.blocks?.()) return;
      signal?.throwIfAborted();
      const abort = () => {
        this.#queue.delete(caller);
        caller.leave?.();
        reject(signal?.reason as Error);
      };
      const caller: Caller = {
        item,
        resolve(share) {
          signal?.removeEventListener("abort", abort);
          resolve(share);
        },
      };
      signal?.addEventListener("abort", abort, { once: true });
      this.#queue.add(caller);
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#scheduled || this.#queue.size === 0) return;
    this.#scheduled = true;
    neutralContext.runInAsyncScope(() => setImmediate(() => this.#flush()));
  }

  #flush(): void {
    this.#scheduled = false;
    while (this.#queue.size > 0 && (this.#takenSlots < this.#method.slots || this.#mayOvertake())) {
      const callers = this.#takeBatch();
      const freeSlot = this.#takeSlot();
      if (callers.length === 1) callers[0]?.resolve({ freeSlot });
      else void this.#send(callers).finally(freeSlot);
    }
  }

  #mayOvertake(): boolean {
    return this.#inFlight < maxSlowRequests && performance.now() - this.#sentAt > slowMs;
  }

  #takeBatch(): Caller[] {
    const callers: Caller[] = [];
    let bytes = 0;
    for (const caller of this.#queue) {
      bytes += Buffer.byteLength(caller.item.text);
      if (callers.length === this.#method.maxItems || (callers.length > 0 && bytes > maxInlineBytes)) break;
      callers.push(caller);
      this.#queue.delete(caller);
    }
    return callers;
  }

  /** Returns a function that frees the slot, and may be called again. */
  #takeSlot(): () => void {
    let held = true;
    let inFlight = true;
    const free = () => {
      if (held) this.#takenSlots--;
      held = false;
      clearTimeout(timer);
      this.#schedule();
    };
    const timer = setTimeout(free, stalledMs);
    this.#takenSlots++;
    this.#inFlight++;
    this.#sentAt = performance.now();
    return () => {
      if (inFlight) this.#inFlight--;
      inFlight = false;
      free();
    };
  }

  async #send(callers: Caller[]): Promise<void> {
    const { name, body, waitMs } = this.#method;
    const abandoned = new AbortController();
    let remaining = callers.length;
    const leave = () => {
      if (--remaining === 0) abandoned.abort();
    };
    for (const caller of callers) caller.leave = leave;
    try {
      const request = body(callers.map(({ item }) => item));
      const timeoutMs = requestTimeoutMs + waitMs;
      const { outcomes } = await this.#transport.send<wire.JobOutcomes>(name, request, timeoutMs, abandoned.signal);
      // A poll omits the jobs that are still running.
      const byIndex = new Map(outcomes.map((outcome) => [outcome.index ?? 0, outcome]));
      callers.forEach((caller, i) => caller.resolve({ outcome: byIndex.get(i) ?? {} }));
    } catch (error) {
      const failure = error instanceof HoldfastError ? error : missingOutcome();
      const rejected = failure.code === "Unsupported" || failure.proxyFault === codes.requestRefused;
      if (rejected) this.#pausedUntil = performance.now() + pauseMs;
      for (const caller of callers) caller.resolve({ failure });
    }
  }
}

/** The calls that can share the requests of one transport. */
export class Sharing {
  readonly transport: Transport;
  readonly #submits: Batcher;
  readonly #awaits: Batcher;

  constructor(transport: Transport) {
    this.transport = transport;
    this.#submits = new Batcher(transport, submitJobs);
    this.#awaits = new Batcher(transport, awaitJobs);
  }

  /** Submits a job. If the first try is alone in its request, it waits up to `waitMs` for the job to finish. */
  async submit(spec: Encoded, signal: AbortSignal | undefined, waitMs?: number): Promise<wire.Job> {
    const { job, result_omitted } = await this.#submits.call(spec, signal, async (tries, freeSlot) => {
      const request = { jobs: [spec], wait_ms: tries === 0 ? waitMs : undefined };
      if (request.wait_ms) freeSlot?.();
      const timeoutMs = requestTimeoutMs + (request.wait_ms ?? 0);
      const { jobs } = await this.transport.send<{ jobs: wire.Job[] }>("SubmitJobs", request, timeoutMs, signal);
      return { job: jobs[0] };
    });
    if (!job) throw missingOutcome();
    if (!result_omitted) return job;
    const whole = await this.transport.call<wire.Job>("AwaitJob", { job_id: job.id }, signal).catch(throwIndefinite);
    return { ...whole, duplicate: job.duplicate };
  }

  /** Makes one long poll, and returns the job if it has finished. */
  async poll(id: string, signal: AbortSignal | undefined): Promise<wire.Job | undefined> {
    const { job } = await this.#awaits.call(new Encoded(stringify(id)), signal, async () => {
      const request = { job_id: id, wait_ms: alignedPollMs() };
      return { job: await this.transport.send<wire.Job>("AwaitJob", request, requestTimeoutMs + longPollMs, signal) };
    });
    return job?.state === "running" ? undefined : job;
  }
}

/** Rethrows the error of a call whose job is or may be stored, so that repeating the call could run the job twice. */
export function throwIndefinite(error: unknown): never {
  throw error instanceof HoldfastError ? copyError(error, false) : error;
}

function missingOutcome(): HoldfastError {
  const message = "the response has no outcome for the job: repeat the call with the same ID";
  return new HoldfastError("OutcomeUnknown", message, { definite: false });
}
