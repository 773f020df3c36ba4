// Moves the clock of a cluster that was started with `holdfast dev --time-skipping`.
import { resolveConnection } from "./connection.js";
import { Encoded } from "./json.js";
import { duration } from "./time.js";
import { Transport } from "./transport.js";

const msPerUnit = { weeks: 604_800_000, days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 };
const maxWaitMs = 60_000;

/** A number of milliseconds, or a sum of units such as `{ days: 3 }`. */
export type TimeSpan = number | { weeks?: number; days?: number; hours?: number; minutes?: number; seconds?: number };

export interface AdvanceOptions {
  /** With false, time is skipped although jobs are ready or running. The default is true. */
  wait?: boolean;
  /** How long jobs may keep the clock from moving, in real time. The default is 45 seconds, and the limit 60. */
  timeoutMs?: number;
}

interface Progress {
  now_ms: number;
  skipped_ms: number;
  done: boolean;
  blocked_by: string;
}

/** @internal */
export class SkippingClock {
  readonly #transport: Transport;
  readonly #declarations: Promise<unknown>[] = [];

  constructor(nodes: string[]) {
    this.#transport = new Transport(resolveConnection({ nodes, env: {} }, console), console);
  }

  async now(): Promise<Date> {
    return new Date((await this.#skip({})).now_ms);
  }

  async advance(by: TimeSpan, { wait = true, timeoutMs = 45_000 }: AdvanceOptions = {}): Promise<void> {
    const ms = millisecondsOf(by);
    if (!(timeoutMs > 0 && timeoutMs <= maxWaitMs)) {
      throw new RangeError(`timeoutMs must be more than 0 and at most ${maxWaitMs}, got ${timeoutMs}`);
    }
    await Promise.all(this.#declarations);
    const { skipped_ms } = await this.#skip({});
    const request = { total_ms: skipped_ms + ms, force: !wait, wait_ms: Math.ceil(timeoutMs) };
    for (;;) {
      const { done, blocked_by } = await this.#skip(request, timeoutMs);
      if (done) return;
      if (blocked_by) {
        const advice = "start a worker for it, or pass { wait: false }";
        throw new Error(`cannot advance, because job ${blocked_by} is still ready or running: ${advice}`);
      }
    }
  }

  /** Does what a starting worker is about to do, so that an `advance` cannot come first. */
  declare(schedules: readonly string[]): void {
    if (schedules.length === 0) return;
    const request = { worker_id: "test", schedules: schedules.map((text) => new Encoded(text)) };
    // The worker reports a schedule that is rejected.
    this.#declarations.push(this.#transport.call("ScheduleJobs", request).catch(() => undefined));
  }

  #skip(request: object, waitMs = 0): Promise<Progress> {
    return this.#transport.call("SkipTime", request, undefined, waitMs);
  }
}

function millisecondsOf(span: TimeSpan): number {
  if (typeof span !== "object") return duration("the time to advance", span);
  let ms = 0;
  for (const [unit, count = 0] of Object.entries(span)) {
    if (!Object.hasOwn(msPerUnit, unit)) {
      throw new TypeError(`unknown unit "${unit}": use ${Object.keys(msPerUnit).join(", ")}`);
    }
    ms += count * msPerUnit[unit as keyof typeof msPerUnit];
  }
  return duration("the time to advance", ms);
}
