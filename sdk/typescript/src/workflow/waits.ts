// Sorts the open calls into the steps that can start, and what the node is asked for. Spec 17.4.
import { describe } from "../values/failure.js";
import { validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Call, Waiter } from "./calls.js";
import type { Execution } from "./execution.js";
import type { Host } from "./host.js";
import { RetainedWaits } from "./retained-waits.js";
import type { Steps } from "./steps.js";
import type { Workflow } from "./workflow.js";

/** Every settlement repeats the waits, so a wide job sends only the oldest of those that are alike. */
const maxAlike = 250;

/** Returns undefined if the next request should list all waits. */
function retainedWaits({ fewWaits }: Host, workflow: Workflow): RetainedWaits | undefined {
  const { waitToken, open, heldItems } = workflow;
  if (waitToken === undefined || open.size <= fewWaits || heldItems.size > 0) return undefined;
  workflow.retained ??= new RetainedWaits(open.values());
  return workflow.retained.size > fewWaits ? workflow.retained : undefined;
}

/** It is valid until the next input or response. */
export class Agenda {
  readonly waits: wire.Wait[] = [];
  /** If it is set, it has the timers, signal waits and children instead of `waits`. */
  readonly retained: RetainedWaits | undefined;
  readonly hasWaits: boolean;
  readonly startable: Execution[] = [];
  readonly timeout: ReturnType<Workflow["nextTimeout"]>;
  /** Something other than a wait keeps the job in the worker. */
  busy: boolean;
  /** A step is left to another worker, because a shutdown may cut off its only run. */
  handsBack = false;
  readonly #groups = new Map<Waiter, number>();
  readonly #alike = new Map<string, number>();

  constructor(host: Host, workflow: Workflow, steps: Steps) {
    this.timeout = workflow.nextTimeout();
    this.retained = retainedWaits(host, workflow);
    this.busy = steps.running.size + steps.finished.size + steps.unwinding.size > 0 || steps.undos.holdsSuspension;
    for (const call of this.retained?.others ?? workflow.open.values()) {
      if (call.item?.held) continue;
      const run = steps.nextRun(call);
      if (run?.launched) continue;
      const unwinding = steps.unwinding.size > 0 || steps.undos.holds(call);
      if (run) this.#addRun(host, run, unwinding, workflow.cancelReason !== undefined);
      else if (call.question && workflow.isNew(call)) this.busy = true;
      else this.#addWait(call);
    }
    this.hasWaits = this.waits.length > 0 || this.retained !== undefined;
  }

  #addRun(host: Host, run: Execution, unwinding: boolean, canceled: boolean): void {
    const { needs, madeMs } = run.call;
    // A timeout that has elapsed, as during an outage, may be about to give up the step.
    const followsTimeout = this.timeout.untilMs <= Math.max(madeMs, host.leasedMs);
    if (run.inBackoff) {
      this.waits.push({ path: run.path });
    } else if (unwinding || followsTimeout) {
      this.busy = true;
    } else if (needs?.once && host.host.draining()) {
      this.handsBack = true;
    } else if (needs && !run.meter.granted) {
      this.#addPermit(run, canceled);
    } else {
      this.startable.push(run);
      this.busy = true;
    }
  }

  #addPermit(run: Execution, canceled: boolean): void {
    const { meter, path } = run;
    const lane = JSON.stringify([meter.needs?.limit_keys, Object.keys(meter.needs?.estimate ?? {})]);
    const alike = this.#alike.get(lane) ?? 0;
    this.#alike.set(lane, alike + 1);
    if (alike >= maxAlike && !meter.asked) return;
    if (run.askedInCleanup !== canceled) meter.clear(); // a node ignores the changes in a repeated request
    run.askedInCleanup = canceled;
    this.waits.push({ path, permit: { ...meter.request(), cleanup: canceled || undefined } });
  }

  #addWait({ path, waiters }: Call): void {
    for (const waiter of waiters) {
      if (waiter.remaining > 1 && !this.#groups.has(waiter)) this.#groups.set(waiter, this.#groups.size + 1);
      const group = this.#groups.get(waiter);
      this.waits.push(group ? { path, group, settle: waiter.settle } : { path });
    }
  }
}

/** Returns the fields for the next wait of each call whose schema rejects the value that it is offered. */
export async function rejectionsOf(workflow: Workflow, offers: wire.Offer[]): Promise<Map<string, object>> {
  const rejections = new Map<string, object>();
  for (const { path, offer_id, value, valueless } of offers) {
    const call = workflow.calls.get(path);
    try {
      if (!valueless) await validate(call?.schema, value);
    } catch (error) {
      const rejection = describe(error) || "the value is invalid";
      rejections.set(path, { offer_id, rejection, prompt: call?.question?.nextPrompt() });
    }
  }
  return rejections;
}
