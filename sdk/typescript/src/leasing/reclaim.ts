import { setTimeout as sleep } from "node:timers/promises";
import { isDead, type Liveness } from "../runtime/liveness.js";
import { retryDelay } from "../runtime/time.js";
import { isTransient, requestTimeoutMs } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import type { Link } from "./link.js";

/** A predecessor may not have been reaped at the time of the first sweep. */
const secondSweepMs = 1000;
const sweepIntervalMs = 10_000;

/** Recovers the jobs of the dead workers on this host, if this worker sends its liveness. */
export async function reclaimJobs(link: Link, stop: AbortSignal): Promise<void> {
  for (let sweeps = 0, failures = 0; link.liveness && !stop.aborted;) {
    let delayMs = sweepIntervalMs * (0.5 + Math.random());
    try {
      await sweep(link);
      failures = 0;
      if (++sweeps === 1) delayMs = secondSweepMs;
    } catch (error) {
      const known = error instanceof HoldfastError ? error : undefined;
      if (known && isTransient(known)) delayMs = retryDelay(failures++, known.retryAfterMs);
      else link.retrying("ReclaimJobs", error);
    }
    await sleep(delayMs);
  }
}

async function sweep(link: Link): Promise<void> {
  let dead: Liveness[] = [];
  do {
    const request = { worker: link.worker, dead };
    const response = await link.send<{ holders: Liveness[]; reclaimed: number }>(
      "ReclaimJobs",
      request,
      requestTimeoutMs,
    );
    // The remaining leases are not this worker's to take.
    if (dead.length > 0 && response.reclaimed === 0) return;
    dead = response.holders.filter((holder) => isDead(holder, link.liveness));
  } while (dead.length > 0);
}
