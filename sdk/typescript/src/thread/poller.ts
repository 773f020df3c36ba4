import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Lending } from "../channel.js";
import { HoldfastError } from "../errors.js";
import { stringify } from "../json.js";
import { bootClock, retryDelay } from "../time.js";
import type * as wire from "../wire.js";
import type { Journals } from "./journals.js";
import type { HeldLease, Leases } from "./leases.js";
import type { Link } from "./link.js";
import type { Requests } from "./requests.js";

const maxJobsPerPoll = 100;
const maxWaitMs = 20_000;
/** A poll that leaves out kinds is short, because their stall may end at any time. */
const partialWaitMs = 1000;

/** Leases jobs for the worker's free slots. */
export class Poller {
  readonly #link: Link;
  readonly #leases: Leases;
  readonly #finishes: Requests;
  readonly #journals: Journals;
  #busy = 0;
  #lent: Lending = { parents: 0, stalled: 0, stalledKinds: new Set() };
  #wake: () => void = () => undefined;

  constructor(link: Link, leases: Leases, finishes: Requests, journals: Journals) {
    this.#link = link;
    this.#leases = leases;
    this.#finishes = finishes;
    this.#journals = journals;
  }

  get #free(): number {
    const { config, hung } = this.#link;
    const { parents, stalled } = this.#lent;
    // Each lender retains a lease, so the worker borrows only what it needs to make progress.
    return Math.max(config.worker.slots, parents + 1) + stalled + Math.min(hung, config.maxHung) - this.#busy;
  }

  /** The fields of the worker that differ if a poll leaves out kinds. */
  get #partial(): object | undefined {
    const { worker } = this.#link.config;
    const { stalledKinds } = this.#lent;
    if (stalledKinds.size === 0 || stalledKinds.size === worker.kinds.length) return undefined;
    return {
      kinds: worker.kinds.filter((kind) => !stalledKinds.has(kind)),
      handler_versions: worker.handler_versions?.filter(({ kind }) => !stalledKinds.has(kind)),
    };
  }

  setLent(lending: Lending): void {
    this.#lent = lending;
    this.#wake();
  }

  setHung(count: number): void {
    this.#link.hung = count;
    this.#leases.beatSoon();
    this.#wake();
  }

  /** Frees the slot of an attempt that is over. */
  free(key: number): void {
    this.#leases.drop(key);
    this.#busy--;
    this.#wake();
  }

  /** Polls until `stop` is aborted, and returns when every leased job is with the worker or released. */
  async run(stop: AbortSignal): Promise<void> {
    stop.addEventListener("abort", () => this.#wake());
    const handovers = new Set<Promise<void>>();
    while (!stop.aborted) {
      if (this.#free <= 0) {
        await new Promise<void>((resolve) => (this.#wake = resolve));
        continue;
      }
      const { attempts, sentAt } = await this.#poll(stop);
      for (const job of attempts) {
        this.#busy++;
        this.#link.traced = job.traced === true;
        const handover = this.#handOver(this.#leases.add(job.lease, sentAt), job, stop);
        handovers.add(handover);
        void handover.then(() => handovers.delete(handover));
      }
    }
    await Promise.all(handovers);
  }

  async #poll(stop: AbortSignal): Promise<{ attempts: wire.Attempt[]; sentAt: number }> {
    const link = this.#link;
    const { leaseMs, connection } = link.config;
    const poll = { poll_id: randomUUID(), lease_ms: leaseMs };
    const partial = this.#partial;
    const send = async (limit: number, waitMs: number, tries: number, signal?: AbortSignal) => {
      const sentAt = bootClock();
      const request = { ...poll, worker: { ...link.worker, ...partial }, limit, wait_ms: waitMs, repeat: tries > 0 };
      const timeoutMs = waitMs + link.timeoutMs * Math.min(1 + tries, 2);
      return { ...(await link.send<{ attempts: wire.Attempt[] }>("PollJobs", request, timeoutMs, signal)), sentAt };
    };
    // The wait counts against the trust in the leases that the poll returns.
    const waitMs = Math.min(Math.floor(leaseMs / 5), partial ? partialWaitMs : maxWaitMs);
    for (let tries = 0; !stop.aborted; tries++) {
      try {
        // A lender may have returned since the first try.
        return await send(Math.min(Math.max(this.#free, 1), maxJobsPerPoll), waitMs, tries, stop);
      } catch (error) {
        if (error === stop.reason) break;
        link.failed("PollJobs", error);
        const delay = retryDelay(tries, error instanceof HoldfastError ? error.retryAfterMs : 0);
        await sleep(delay, undefined, { signal: stop }).catch(() => undefined);
      }
    }
    // The abandoned poll may have leased jobs, which would otherwise wait for their leases to expire.
    // One response is enough, from whichever node is available.
    for (let left = connection.nodes.length; left > 0; left--) {
      const recovered = await send(0, 0, 1).catch(() => undefined);
      if (recovered) return recovered;
    }
    return { attempts: [], sentAt: 0 };
  }

  async #handOver({ key, lease, trust }: HeldLease, job: wire.Attempt, stop: AbortSignal): Promise<void> {
    this.#journals.restore(job);
    for (let tries = 0; trust.valid && !stop.aborted;) {
      if (job.journal_after === undefined) {
        this.#link.post({ type: "attempt", key, job, trust: trust.memory });
        return;
      }
      try {
        await this.#journals.readPage(job, job.journal_after, stop);
      } catch (error) {
        this.#link.retrying("ReadJournal", error);
        await sleep(retryDelay(tries++));
      }
    }
    await this.#finishes.request(key, stringify({ lease, release: true }));
    this.free(key);
  }
}
