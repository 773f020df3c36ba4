import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { bootClock, retryDelay } from "../runtime/time.js";
import type { Lending } from "../transport/channel.js";
import { HoldfastError } from "../values/errors.js";
import { stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { Journals } from "./journals.js";
import type { HeldLease, Leases } from "./leases.js";
import type { Link } from "./link.js";
import { type Leased, type Plan, Prefetcher } from "./prefetch.js";
import type { Requests } from "./requests.js";

const maxWaitMs = 20_000;
/** A poll that leaves out kinds is short, because their stall may end at any time. */
const partialWaitMs = 1000;

/** Leases jobs for the worker's free slots, and ahead of them if it prefetches. */
export class Poller {
  readonly #link: Link;
  readonly #leases: Leases;
  readonly #finishes: Requests;
  readonly #journals: Journals;
  readonly #prefetcher: Prefetcher;
  readonly #handovers = new Set<Promise<void>>();
  #busy = 0;
  /** The slots that the poll in flight may fill. */
  #reserved = 0;
  #lent: Lending = { parents: 0, stalled: 0, stalledKinds: new Set() };
  #wake: () => void = () => undefined;
  readonly #stop: AbortSignal;

  constructor(link: Link, leases: Leases, finishes: Requests, journals: Journals, stop: AbortSignal) {
    this.#link = link;
    this.#leases = leases;
    this.#finishes = finishes;
    this.#journals = journals;
    this.#stop = stop;
    this.#prefetcher = new Prefetcher(link.config.worker.slots, async ({ key, lease }) => {
      await finishes.request(key, stringify({ lease, unstarted: true }));
      leases.drop(key);
    });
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
    const kinds = new Set([...worker.kinds, ...worker.workflows.map(({ kind }) => kind)]);
    if (stalledKinds.size === 0 || stalledKinds.size === kinds.size) return undefined;
    return {
      kinds: worker.kinds.filter((kind) => !stalledKinds.has(kind)),
      handler_versions: worker.handler_versions.filter(({ kind }) => !stalledKinds.has(kind)),
      workflows: worker.workflows.filter(({ kind }) => !stalledKinds.has(kind)),
    };
  }

  setLent(lending: Lending): void {
    this.#lent = lending;
    this.#changed();
  }

  setHung(count: number): void {
    this.#link.hung = count;
    this.#leases.beatSoon();
    this.#changed();
  }

  noteRun(ms: number): void {
    this.#prefetcher.noteRun(ms);
  }

  /** Frees the slot of an attempt that is over. */
  free(key: number): void {
    this.#leases.drop(key);
    this.#busy--;
    this.#changed();
  }

  #changed(): void {
    // After a stall, prefetched jobs would probably take the remaining slots and stall too.
    if (!this.#stop.aborted && this.#lent.stalledKinds.size === 0)
      this.#start(this.#prefetcher.take(this.#free - this.#reserved));
    this.#wake();
  }

  /** Polls until `stop` is aborted, and returns when every leased job is with the worker or released. */
  async run(): Promise<void> {
    this.#stop.addEventListener("abort", () => this.#wake());
    while (!this.#stop.aborted) {
      const plan = this.#plan();
      if (plan.slots + plan.prefetch === 0) {
        await new Promise<void>((resolve) => (this.#wake = resolve));
        continue;
      }
      this.#reserved = plan.slots;
      const { attempts, sentAt } = await this.#poll(plan);
      this.#reserved = 0;
      for (const job of attempts) {
        if (job.time_left_ms !== undefined) job.may_time_out_at = sentAt + job.time_left_ms;
      }
      const leased = attempts.map((job) => ({ held: this.#leases.add(job, sentAt), job }));
      this.#start(this.#prefetcher.polled(plan, leased));
      this.#changed();
    }
    await Promise.all([...this.#handovers, this.#prefetcher.close()]);
  }

  #plan(): Plan {
    if (!this.#link.config.prefetch) return this.#prefetcher.plan(this.#free, 0, false);
    return this.#prefetcher.plan(this.#free, this.#lent.stalled, this.#lent.stalledKinds.size === 0);
  }

  #start(jobs: Leased[]): void {
    for (const { held, job } of jobs) {
      this.#busy++;
      const handover = this.#handOver(held, job);
      this.#handovers.add(handover);
      void handover.then(() => this.#handovers.delete(handover));
    }
  }

  async #poll(plan: Plan): Promise<{ attempts: wire.Attempt[]; sentAt: number }> {
    const stop = this.#stop;
    const link = this.#link;
    const { leaseMs, connection } = link.config;
    const poll = { poll_id: randomUUID(), lease_ms: leaseMs };
    const partial = this.#partial;
    const send = async ({ slots, prefetch }: Plan, waitMs: number, tries: number, signal?: AbortSignal) => {
      const sentAt = bootClock();
      const size = { limit: slots + prefetch, prefetch: prefetch || undefined };
      const request = { ...poll, worker: { ...link.worker, ...partial }, ...size, wait_ms: waitMs, repeat: tries > 0 };
      const timeoutMs = waitMs + link.timeoutMs * Math.min(1 + tries, 2);
      return { ...(await link.send<{ attempts: wire.Attempt[] }>("PollJobs", request, timeoutMs, signal)), sentAt };
    };
    // The wait counts against the trust in the leases that the poll returns.
    const waitMs = Math.min(Math.floor(leaseMs / 5), partial ? partialWaitMs : maxWaitMs);
    for (let tries = 0; !stop.aborted; tries++) {
      try {
        // A poll that waited would prefetch the jobs that other idle workers could start.
        if (plan.prefetch > 0) return await send(plan, 0, tries, stop);
        // A lender may have returned since the first try.
        this.#reserved = Math.max(this.#plan().slots, 1);
        return await send({ slots: this.#reserved, prefetch: 0 }, waitMs, tries, stop);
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
      const recovered = await send({ slots: 0, prefetch: 0 }, 0, 1).catch(() => undefined);
      if (recovered) return recovered;
    }
    return { attempts: [], sentAt: 0 };
  }

  async #handOver({ key, lease, trust }: HeldLease, job: wire.Attempt): Promise<void> {
    const stop = this.#stop;
    const suspension = this.#journals.awaitReader(job);
    if (suspension) await suspension;
    this.#journals.restore(job);
    for (let tries = 0; trust.valid && !stop.aborted;) {
      if (job.journal_after === undefined) {
        this.#journals.noteStart(key, job);
        this.#link.post({ type: "attempt", key, job, trust: trust.cell });
        return;
      }
      try {
        await this.#journals.readPage(job, job.journal_after, stop);
      } catch (error) {
        this.#link.retrying("ReadJournal", error);
        await sleep(retryDelay(tries++));
      }
    }
    if (job.resumes !== undefined) this.#link.post({ type: "evict", key: job.resumes });
    await this.#finishes.request(key, stringify({ lease, release: true }));
    this.free(key);
  }
}
