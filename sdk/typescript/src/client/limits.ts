// Manages concurrency limits, rate limits, shares and pauses.
import { inspect } from "node:util";
import type { CallOptions } from "../jobs/options.js";
import { checkNames, listed, writeOnce } from "../transport/registry.js";
import type { Transport } from "../transport/transport.js";
import { isRecord } from "../values/amounts.js";

/** At most `count` in any period of `perMs`. */
export interface Rate {
  count: number;
  perMs: number;
}

/** The limits of a key. One that is omitted is unchanged, and null removes it. */
export interface LimitOptions {
  /** How many jobs and steps run at once. */
  concurrency?: number | null;
  /** How many start. */
  rate?: Rate | null;
  /** How much of each unit the steps use. It replaces the rates of all units. */
  unitRates?: Readonly<Record<string, Rate>> | null;
  /** The key's share: caps on the number and the size of its unfinished jobs. */
  unfinished?: number | null;
  bytes?: number | null;
  /** The kinds whose steps may pause the key with a token that is restricted to kinds. */
  pausableBy?: readonly string[] | null;
}

interface KeyOptions extends CallOptions {
  /** The key is a prefix, whose limits apply separately to each key that starts with it. */
  each?: boolean;
}

/** Who has paused a limit key or a schedule, and why. */
export interface Pause {
  by: string;
  reason: string;
  since: Date;
  /** Only the pause that a step sets ends by itself. */
  until?: Date;
}

/** The limits of a key or prefix, and its usage. A prefix has no usage of its own. */
export interface LimitStatus {
  key: string;
  each: boolean;
  concurrency?: number;
  rate?: Rate;
  unitRates: Record<string, Rate>;
  unfinished?: number;
  bytes?: number;
  pausableBy: string[];
  paused?: Pause;
  /** The slots that jobs and steps hold. */
  running: number;
  /** The starts in the current period of the rate. */
  starts: number;
  /** The jobs that are due while the key is at its limit or paused. */
  throttled: number;
  /** What counts against the share. */
  usedUnfinished: number;
  usedBytes: number;
}

interface Target {
  key: string;
  each: boolean;
}

interface Limit {
  running?: number;
  starts?: number;
  per_ms?: number;
  unfinished?: number;
  bytes?: number;
  unit_rates?: { rates: { unit: string; amount: number; per_ms: number }[] };
  pausable_by?: { kinds: string[] };
  keep_running?: boolean;
  keep_rate?: boolean;
}

/** @internal */
export interface PauseRecord {
  by?: { name: string };
  reason: string;
  at_ms: number;
  until_ms?: number;
}

interface LimitRecord extends Target {
  limit?: Limit;
  paused?: PauseRecord;
  running: number;
  starts: number;
  held_back: number;
  unfinished?: number;
  bytes?: number;
}

const limitNames = ["concurrency", "rate", "unitRates", "unfinished", "bytes", "pausableBy", "each"];

/** The limits of a cluster. Changing them needs the role `operator`. Every job has the key `kind/KIND`. */
export class Limits {
  readonly #transport: () => Transport;

  /** @internal */
  constructor(transport: () => Transport) {
    this.#transport = transport;
  }

  /**
   * Sets the limits that are given. An omitted one is unchanged, or follows the prefix that has applied to the key so
   * far. Running jobs are not affected.
   */
  async set(key: string, options: LimitOptions & KeyOptions): Promise<void> {
    checkNames("limits.set", options, limitNames);
    const target = targetOf(key, options);
    const limit = limitOf(options);
    if (options.concurrency === undefined) limit.keep_running = true;
    if (options.rate === undefined) limit.keep_rate = true;
    await writeOnce(this.#transport(), "SetLimit", { target, limit }, options.signal);
  }

  /**
   * Returns undefined if the key is not in use, and has no limit or pause of its own. A key that is in use also
   * reports what it inherits from a prefix.
   */
  async get(key: string, options: KeyOptions = {}): Promise<LimitStatus | undefined> {
    const { each } = targetOf(key, options);
    if (!each) {
      const request = { prefix: key, page: { size: 1 } };
      const { keys } = await this.#transport().call<{ keys: LimitRecord[] }>("ListLimitKeys", request, options.signal);
      if (keys[0]?.key === key) return statusOf(keys[0]);
    }
    for await (const record of this.#configured(options.signal)) {
      if (record.key === key && record.each === each) return statusOf(record);
    }
    return undefined;
  }

  /** Yields all limits and pauses or, with a prefix, the keys in use that start with it. */
  async *list(prefix?: string, { signal }: CallOptions = {}): AsyncGenerator<LimitStatus, void, undefined> {
    const records =
      prefix === undefined
        ? this.#configured(signal)
        : listed<LimitRecord>(this.#transport(), "ListLimitKeys", { prefix }, "keys", signal);
    for await (const record of records) yield statusOf(record);
  }

  /** Stops starting the jobs and steps with a key. Running ones finish. */
  async pause(key: string, options: KeyOptions & { reason?: string } = {}): Promise<void> {
    const request = { target: targetOf(key, options), reason: options.reason };
    await writeOnce(this.#transport(), "PauseLimit", request, options.signal);
  }

  /** Lifts the key's own pause, if it has one. */
  async resume(key: string, options: KeyOptions = {}): Promise<void> {
    await writeOnce(this.#transport(), "ResumeLimit", { target: targetOf(key, options) }, options.signal);
  }

  /** Removes the key's limits, so that those of a prefix apply. A pause stays. */
  async remove(key: string, options: KeyOptions = {}): Promise<void> {
    await writeOnce(this.#transport(), "RemoveLimit", { target: targetOf(key, options) }, options.signal);
  }

  #configured(signal: AbortSignal | undefined): AsyncGenerator<LimitRecord, void, undefined> {
    return listed(this.#transport(), "ListLimits", {}, "limits", signal);
  }
}

function targetOf(key: unknown, { each }: KeyOptions): Target {
  if (typeof key !== "string") throw new TypeError(`a limit key must be a string, got ${inspect(key)}`);
  if (key.endsWith("*") || (key.endsWith("/") && each === undefined)) {
    const prefix = JSON.stringify(key.replace(/\*$/, ""));
    const advice = `pass ${prefix} with each: true to select every key that starts with it`;
    throw new RangeError(`${JSON.stringify(key)} looks like a prefix: ${advice}`);
  }
  return { key, each: each ?? false };
}

function limitOf({ concurrency, rate, unitRates, unfinished, bytes, pausableBy }: LimitOptions): Limit {
  const limit: Limit = {};
  if (concurrency !== undefined) {
    limit.running = concurrency === null ? undefined : checkCount("concurrency", concurrency, 0);
  }
  if (rate !== undefined) {
    const { count, perMs } = rate === null ? { count: 0, perMs: 0 } : checkRate("rate", rate);
    limit.starts = count;
    limit.per_ms = perMs;
  }
  if (unfinished !== undefined) limit.unfinished = unfinished === null ? 0 : checkCount("unfinished", unfinished);
  if (bytes !== undefined) limit.bytes = bytes === null ? 0 : checkCount("bytes", bytes);
  if (unitRates !== undefined) limit.unit_rates = unitRatesOf(unitRates ?? {});
  if (pausableBy !== undefined) limit.pausable_by = { kinds: (pausableBy ?? []) as string[] };
  return limit;
}

function unitRatesOf(unitRates: unknown): Limit["unit_rates"] {
  if (!isRecord(unitRates)) {
    throw new TypeError(`unitRates must be an object from units to rates, got ${inspect(unitRates)}`);
  }
  const units = Object.keys(unitRates).sort();
  const rates = units.map((unit) => {
    const { count, perMs } = checkRate(`unitRates.${unit}`, unitRates[unit]);
    return { unit, amount: count, per_ms: perMs };
  });
  return { rates };
}

function checkRate(name: string, rate: unknown): Rate {
  if (!isRecord(rate)) {
    throw new TypeError(`${name} must be an object such as { count: 600, perMs: 60_000 }, got ${inspect(rate)}`);
  }
  return { count: checkCount(`${name}.count`, rate.count), perMs: checkCount(`${name}.perMs`, rate.perMs) };
}

function checkCount(name: string, count: unknown, least = 1): number {
  if (typeof count === "number" && Number.isSafeInteger(count) && count >= least) return count;
  throw new RangeError(`${name} must be a whole number from ${least} to 2^53 - 1, got ${inspect(count)}`);
}

function statusOf(record: LimitRecord): LimitStatus {
  const { limit = {} } = record;
  const rates = limit.unit_rates?.rates ?? [];
  return {
    key: record.key,
    each: record.each,
    concurrency: limit.running,
    rate: limit.starts && limit.per_ms ? { count: limit.starts, perMs: limit.per_ms } : undefined,
    unitRates: Object.fromEntries(rates.map(({ unit, amount, per_ms }) => [unit, { count: amount, perMs: per_ms }])),
    unfinished: limit.unfinished || undefined,
    bytes: limit.bytes || undefined,
    pausableBy: limit.pausable_by?.kinds ?? [],
    paused: record.paused && pauseOf(record.paused),
    running: record.running,
    starts: record.starts,
    throttled: record.held_back,
    usedUnfinished: record.unfinished ?? 0,
    usedBytes: record.bytes ?? 0,
  };
}

/** @internal */
export function pauseOf({ by, reason, at_ms, until_ms }: PauseRecord): Pause {
  return { by: by?.name ?? "", reason, since: new Date(at_ms), until: until_ms ? new Date(until_ms) : undefined };
}
