// Moves the clock of a cluster that was started with `holdfast dev --time-skipping`.
import { duration } from "../runtime/time.js";
import { resolveConnection } from "../transport/connection.js";
import { Transport } from "../transport/transport.js";
import { Encoded } from "../values/json.js";

const msPerUnit = { weeks: 604_800_000, days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 };
const maxWaitMs = 60_000;

/** A number of milliseconds, or a sum of units such as `{ days: 3 }`. */
export type TimeSpan = number | { weeks?: number; days?: number; hours?: number; minutes?: number; seconds?: number };

export interface AdvanceOptions {
  /** With false, time is skipped although jobs are ready or running. The default is true. */
  wait?: boolean;
  /** How long the whole call may take, in real time. The default is 45 seconds. */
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
    if (!(timeoutMs > 0)) throw new RangeError(`timeoutMs must be more than 0, got ${timeoutMs}`);
    const deadline = performance.now() + timeoutMs;
    await Promise.all(this.#declarations);
    const totalMs = (await this.#skip({})).skipped_ms + ms;
    for (let leftMs = timeoutMs; ;) {
      const waitMs = Math.ceil(Math.min(leftMs, maxWaitMs));
      const progress = await this.#skip({ total_ms: totalMs, force: !wait, wait_ms: waitMs }, waitMs);
      if (progress.done) return;
      leftMs = deadline - performance.now();
      if (leftMs <= 0) throw timedOut(progress, totalMs);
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

function timedOut({ blocked_by, skipped_ms }: Progress, totalMs: number): Error {
  if (blocked_by) {
    const advice = "start a worker for it, or pass { wait: false }";
    return new Error(`cannot advance, because job ${blocked_by} is still ready or running: ${advice}`);
  }
  const restMs = Math.max(0, totalMs - skipped_ms);
  const reason = "each timer waits for the jobs and relays: raise timeoutMs, or look for a job that keeps waking";
  return new Error(`advance timed out with ${restMs} ms left to skip, because ${reason}`);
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
