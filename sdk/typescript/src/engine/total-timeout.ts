// Keeps a step from beginning after the total timeout of its job. Spec A28.
import { setTimeout as sleep } from "node:timers/promises";
import { Parked } from "../runtime/aborts.js";
import { retryDelay } from "../runtime/time.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import type { Context } from "./context.js";

const requestTimeoutMs = 2000;

/** @internal Throws `Parked` if the job has timed out, once no other step is running. */
export async function stopIfTimedOut(attempt: Attempt, { frame }: Context): Promise<void> {
  if (!(await hasTimedOut(attempt))) return;
  const isRunning = () => [...attempt.steps].some((step) => step.working);
  await attempt.until(() => attempt.halted || frame.abandoned || !isRunning());
  if (!attempt.halted && !frame.abandoned) {
    attempt.warn("the job timed out; stopping the handler");
    // The leader fails the job once the lease is released.
    attempt.halt(undefined, "the job timed out");
  }
  throw new Parked();
}

async function hasTimedOut(attempt: Attempt): Promise<boolean> {
  const { job_id, fencing_token } = attempt.job.lease;
  const request = { process_id: job_id, fencing_token };
  for (let tries = 0; ; tries++) {
    attempt.proceed();
    const asking = attempt.host.transport.send<wire.FenceStatus>("CheckFence", request, requestTimeoutMs);
    // An error that lasts also costs the lease.
    const status = await asking.catch(() => sleep(retryDelay(tries), undefined));
    if (status) return status.timed_out === true;
  }
}
