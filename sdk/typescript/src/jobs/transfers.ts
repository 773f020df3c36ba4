import { Parked, sharedController } from "../runtime/aborts.js";
import { download, type Upload } from "../transport/large.js";
import { Refusals } from "../transport/proxies.js";
import type { Retry } from "../transport/transport.js";
import { type Code, codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { copyOf, parse } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { LeasedAttempt } from "./attempt.js";

const finalCodes = new Set([
  "InvalidArgument",
  "TooLarge",
  "PermissionDenied",
  "Unsupported",
  "NotFound",
  "LifeEnded",
  "Corrupt",
]);

/**
 * The uploads and downloads of an attempt. They wait for the value store until the attempt yields or loses its
 * lease. One that fails halts the attempt and parks its caller, so that it never looks like a step's failure.
 */
export class Transfers {
  readonly #attempt: LeasedAttempt;
  #controller: AbortController | undefined;
  /** An upload or download has succeeded. */
  succeeded = false;

  /** The downloads of the outcomes that the handler has not got yet, by their paths. */
  readonly #loading = new Map<string, Promise<unknown>>();
  /** The values whose downloads have made the handler restart. */
  readonly #kept: Map<string, unknown>;

  constructor(attempt: LeasedAttempt, previous?: Transfers) {
    this.#attempt = attempt;
    this.#kept = previous ? previous.#kept : new Map<string, unknown>();
  }

  /** Reads the value of an outcome if it is large. The journal does not retain it, which bounds a job's memory. */
  load(call: wire.Call): Promise<unknown> | undefined {
    const { path, recorded, large_value } = call;
    if (!large_value) return undefined;
    call.recorded = undefined;
    if (recorded) return Promise.resolve(parse(recorded.text));
    if (this.#kept.has(path)) return Promise.resolve(copyOf(this.#kept.get(path)));
    const loading = this.download(`the value of "${path}"`, large_value);
    this.#loading.set(path, loading);
    return loading;
  }

  delivered({ path }: wire.Call): void {
    this.#loading.delete(path);
  }

  /** Completes the downloads, so that the handler gets their values at once after its restart. */
  async keep(): Promise<void> {
    await Promise.allSettled(Array.from(this.#loading, async ([path, value]) => this.#kept.set(path, await value)));
  }

  async upload(what: string, upload: Upload): Promise<void> {
    const { host, job } = this.#attempt;
    if (host.receipts.reuse(job.lease.job_id, upload)) return;
    await this.#run(codes.outputRefused, `${what} cannot be stored`, (retry) => upload.store(host.transport, retry));
  }

  async download(what: string, stored: wire.StoredValue): Promise<unknown> {
    const { transport, slots, key } = this.#attempt.host;
    const value = await this.#run(codes.valueLost, `${what} cannot be read`, (retry) =>
      download(transport, stored, retry),
    );
    if (slots.owes(key)) await this.#attempt.reclaimSlot();
    return value;
  }

  abort(): void {
    this.#controller?.abort();
  }

  async #run<T>(code: Code, what: string, run: (retry: Retry) => Promise<T>): Promise<T> {
    const attempt = this.#attempt;
    const refusals = new Refusals(attempt.host.leaseMs);
    const beganAt = performance.now();
    const isFinal = (error: HoldfastError) => finalCodes.has(error.code) || refusals.outlastLease(error);
    const persists = (tries: number, error: HoldfastError) => {
      if (isFinal(error) || !attempt.persists(tries)) return false;
      // That is about every ten seconds.
      if (tries % 25 === 1) attempt.warn(`${what} yet; will retry`, { error: describe(error) });
      return error.code !== "Overloaded" || !attempt.tryYield(performance.now() - beganAt, true);
    };
    try {
      if (attempt.held) {
        const value = await run({ signal: (this.#controller ??= sharedController()).signal, persists });
        this.succeeded = true;
        return value;
      }
    } catch (error) {
      const known = error instanceof HoldfastError ? error : undefined;
      if ((!known || isFinal(known)) && attempt.held)
        attempt.fail(known?.proxyFault ?? code, `${what}: ${describe(error)}`);
    }
    attempt.proceed();
    attempt.halt();
    throw new Parked();
  }
}
