// What the runs of steps have asked for and used, and how each is settled exactly once. Spec 13.6.
import { inspect } from "node:util";
import { Item } from "../transport/large.js";
import { type Amounts, checkAmounts, checkLimitKeys, maxUnits } from "../values/amounts.js";
import { fitting } from "../values/json.js";
import type * as wire from "../values/wire.js";

const maxReleasesOnSuspend = 25_000;
/** More releases than this may be too large for one request. */
const manyReleases = 1000;

/** What a step needs a permit for. */
export type Needs = Pick<wire.Permit, "limit_keys" | "estimate" | "once">;

/** @internal Checks the options of a step, and returns what it needs a permit for, if anything. */
export function needsOf(
  options: Partial<Record<"limitKeys" | "estimate" | "once" | "attempts", unknown>>,
): Needs | undefined {
  const { once = false, attempts = 1 } = options;
  if (typeof once !== "boolean") throw new TypeError(`once must be true or false, got ${inspect(once)}`);
  if (once && attempts !== 1) throw new RangeError("a step with once has one attempt: remove the option attempts");
  const limit_keys = checkLimitKeys(options.limitKeys);
  const estimate = checkAmounts("estimate", options.estimate);
  return limit_keys || estimate || once ? { limit_keys, estimate, once: once || undefined } : undefined;
}

/** The permits of a lease. They outlast a restart of the handler, as a function that it has given up may. */
export class Permits {
  /** The runs that have asked for a permit or reported usage, and are not settled. */
  readonly open = new Set<Meter>();
  #lastRun = 0;
  #releases: wire.JobRecord[] = [];
  /** Is called when there is a release to send. */
  onRelease: (() => void) | undefined;

  nextRun(): number {
    return ++this.#lastRun;
  }

  queue(release: wire.JobRecord): void {
    this.#releases.push(release);
    this.onRelease?.();
  }

  takeReleases(): wire.JobRecord[] {
    return this.#releases.splice(0);
  }

  /** A run that is still waiting is not released, so that it keeps its place in the queue. */
  get #started(): Meter[] {
    return [...this.open].filter((meter) => meter.started);
  }

  /** If a suspension may have no room for all its releases, the runs without a permit are charged before it. */
  releaseExcess(): void {
    const started = this.#started;
    if (started.length <= manyReleases) return;
    for (const meter of started) if (!meter.asked) meter.release();
  }

  /** Returns the releases for a suspension. That charges the estimates of the runs that are left out. */
  onSuspend(): object[] {
    const started = this.#started.sort((a, b) => Number(b.hasReported) - Number(a.hasReported));
    const releases = started.map((meter) => new Item(meter.releaseRecord()));
    return releases.slice(0, fitting(releases, maxReleasesOnSuspend));
  }
}

/** The permit and the usage of one run of a step. */
export class Meter {
  readonly #permits: Permits;
  readonly #path: string;
  readonly #reported = new Map<string, number>();
  /** The number of its request, from when that is first sent until it is settled. */
  #run = 0;
  readonly needs: Needs | undefined;
  granted = false;
  /** Its function has been called. */
  started = false;

  constructor(permits: Permits, path: string, needs: Needs | undefined) {
    this.#permits = permits;
    this.#path = path;
    this.needs = needs;
  }

  /** The node may have granted a permit. */
  get asked(): boolean {
    return this.#run > 0;
  }

  get hasReported(): boolean {
    return this.#reported.size > 0;
  }

  /** Returns the request. It is numbered only now, because it is stale if a later number is settled first. */
  request(): wire.Permit {
    this.#run ||= this.#permits.nextRun();
    this.#permits.open.add(this);
    return { run: this.#run, ...this.needs };
  }

  /** Adds the units that fit, and returns an error message for each of the others. */
  report(usage: Amounts): string[] {
    const faults: string[] = [];
    for (const [unit, value] of Object.entries(usage)) {
      if (!this.#reported.has(unit) && this.#reported.size === maxUnits) {
        faults.push(`a run of a step can report ${maxUnits} units: leave out ${unit}`);
        continue;
      }
      const sum = (this.#reported.get(unit) ?? 0) + value;
      this.#reported.set(unit, Math.min(sum, Number.MAX_SAFE_INTEGER));
    }
    this.#permits.open.add(this);
    return faults;
  }

  get #usage(): Amounts {
    const estimate = this.asked ? this.needs?.estimate : undefined;
    return { ...estimate, ...Object.fromEntries(this.#reported) };
  }

  /** Ends the run, and returns the settlement for its result or failure, if that needs one. */
  settle(): wire.Settlement | undefined {
    const once = this.needs?.once;
    if (!this.#permits.open.has(this) && !once) return undefined;
    const settlement = { run: this.#run, usage: this.#usage, once };
    this.clear();
    return settlement;
  }

  /** Ends a run that has no result or failure, unless nothing is left to settle. */
  release(): void {
    if (!this.#permits.open.has(this)) return;
    const record = this.releaseRecord();
    this.clear();
    this.#permits.queue(record);
  }

  releaseRecord(): wire.JobRecord {
    const run = this.#run || this.#permits.nextRun();
    return this.started ? releaseOf(this.#path, { run, usage: this.#usage }) : unusedRelease(this.#path, run);
  }

  /** The node has nothing left to settle. A further request gets a new number, and further usage counts from 0. */
  clear(): void {
    this.#run = 0;
    this.#reported.clear();
    this.#permits.open.delete(this);
  }
}

function releaseOf(path: string, settlement: wire.Settlement): wire.JobRecord {
  return { path, release: {}, settlement };
}

export function unusedRelease(
  path: string,
  run: number,
): { path: string; release: object; settlement: wire.Settlement } {
  return { path, release: { unused: true }, settlement: { run } };
}
