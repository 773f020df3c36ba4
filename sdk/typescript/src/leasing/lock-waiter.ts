// Waits in the queue of a lock. docs/spec/locks.md has the rules.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { isDead, onSameHost, ownLiveness } from "../runtime/liveness.js";
import type { Logger } from "../runtime/logger.js";
import { bootClock, retryDelay } from "../runtime/time.js";
import type { LockRequest } from "../transport/lock-channel.js";
import { isTransient, requestTimeoutMs } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import type * as wire from "../values/wire.js";
import { type LockCluster, maxSessionIdleMs, type Session } from "./lock-cluster.js";
import { Semaphore } from "./semaphore.js";

const maxCallWaitMs = 2000;
/** How often a waiter that reclaims checks the holder. */
const holderCheckMs = 250;
/** How long after the limit of the wait a failed call is repeated. It covers an election. */
const limitGraceMs = 2000;
/** How long the last call of a limited wait may queue for a connection. */
const overtimeMs = 30_000;
/** Spaces the calls of waiters that get no long poll. The leader keeps a place slightly longer. */
const extraPauseMs = 800;
/** How many waiters of one lock keep calling, plus one for each slot. The others get a place, and then pause. */
const maxActiveWaiters = 16;

/** The lease is trusted from `sentAt`. */
export interface Grant {
  lease: wire.ProcessLease;
  sentAt: number;
}

export class LockWaiter {
  readonly #cluster: LockCluster;
  readonly #request: LockRequest;
  readonly #logger: Logger;
  readonly #signal: AbortSignal;
  readonly #responded: () => void;
  readonly #owner: wire.ProcessLease["owner"];
  /** The lock, or its slots. */
  readonly #ids: string[];
  readonly #deadline: number;
  #session: Session | undefined;
  #place = 0;
  #active = false;
  /** The owner may hold a lease that `wait` has not returned, or may get one from a call in flight. */
  #maybeGranted = false;
  /** The leases of the slots at the last check, by their fencing tokens. */
  #slotLeases = new Map<number, wire.ProcessLease>();
  /** The fencing tokens of the leases that the cluster has not let this waiter reclaim. */
  readonly #denied = new Set<number>();

  constructor(cluster: LockCluster, request: LockRequest, logger: Logger, signal: AbortSignal, responded: () => void) {
    const { name, owner, slots, reclaim, maxWaitMs } = request;
    this.#cluster = cluster;
    this.#request = request;
    this.#logger = logger;
    this.#signal = signal;
    this.#responded = responded;
    this.#owner = { owner_id: owner, incarnation_id: randomUUID(), liveness: reclaim ? ownLiveness() : undefined };
    this.#ids = slots ? Array.from({ length: slots }, (_, slot) => `${name}/slot-${slot}`) : [name];
    this.#deadline = performance.now() + maxWaitMs;
  }

  get #leftMs(): number {
    return Math.ceil(this.#deadline - performance.now());
  }

  /** Returns the grant, or the last outcome once the limit has passed. Without a grant, call `abandon`. */
  async wait(): Promise<Grant | wire.LockOutcome> {
    const { name, slots = 0, reclaim } = this.#request;
    const byLock = this.#cluster.activeWaiters;
    const key = JSON.stringify([name, slots, reclaim]);
    const activeWaiters = byLock.get(key) ?? new Semaphore(maxActiveWaiters + slots);
    byLock.set(key, activeWaiters);
    this.#active = activeWaiters.tryAcquire();
    try {
      return await this.#callUntilGranted(activeWaiters);
    } finally {
      if (this.#active) activeWaiters.release();
      if (byLock.get(key)?.idle) byLock.delete(key);
    }
  }

  async #callUntilGranted(activeWaiters: Semaphore): Promise<Grant | wire.LockOutcome> {
    const { longPolls, shortCalls } = this.#cluster;
    for (let failures = 0; ;) {
      let delayMs: number;
      try {
        const mayWait = this.#active && !longPolls.full;
        const calls = mayWait ? longPolls : shortCalls;
        await this.#awaitConnection(calls);
        const { outcome, sentAt, last } = await this.#acquire(mayWait).finally(() => calls.release());
        if (outcome.acquired) return await this.#accept(outcome.acquired, sentAt);
        failures = 0;
        const { holder } = outcome;
        // The next call returns the reclaimed lease, and gives up the place.
        if (this.#owner.liveness && (await shortCalls.run(() => this.#reclaim(holder), this.#signal))) continue;
        if (last && this.#leftMs <= 0) return outcome;
        if (!this.#active) {
          this.#returnSession();
          this.#active = await activeWaiters.acquire(this.#signal, Math.max(0, this.#leftMs));
          continue;
        }
        const extraMs = mayWait ? 0 : Math.min(extraPauseMs, this.#request.ttlMs / 4);
        delayMs = Math.min(outcome.retry_after_ms + extraMs, Math.max(0, this.#leftMs));
      } catch (error) {
        if (!(error instanceof HoldfastError)) throw error;
        if (!isTemporary(error) || this.#leftMs + limitGraceMs <= 0) throw error;
        if (failures === 0 && error.code !== "SessionExpired") {
          // A wrong address or certificate also looks like an outage.
          this.#logger.warn("failed to acquire lock; will retry", { lock: this.#request.name, error: describe(error) });
        }
        delayMs = retryDelay(failures++, error.retryAfterMs);
      }
      await sleep(delayMs, undefined, { signal: this.#signal });
    }
  }

  async #awaitConnection(calls: Semaphore): Promise<void> {
    if (await calls.acquire(this.#signal, Math.max(0, this.#leftMs) + overtimeMs)) return;
    this.#signal.throwIfAborted();
    const message = "earlier calls for locks still occupy this client's connections: try again";
    throw new HoldfastError("NoLeader", message, { definite: true });
  }

  /** If the renewal of a late grant fails, the next call returns the same lease, unless that has expired. */
  async #accept(lease: wire.ProcessLease, sentAt: number): Promise<Grant> {
    const { ttlMs } = this.#request;
    if (bootClock() >= sentAt + ttlMs / 3) sentAt = await this.#cluster.renew(lease, ttlMs, this.#signal);
    this.#maybeGranted = false;
    this.#returnSession();
    return { lease, sentAt };
  }

  async #acquire(mayWait: boolean): Promise<{ outcome: wire.LockOutcome; sentAt: number; last: boolean }> {
    const { name, ttlMs, kind, slots, temporary } = this.#request;
    const session = await this.#freshSession();
    let longestMs = Math.min(Math.floor(ttlMs / 3), this.#owner.liveness ? holderCheckMs : maxCallWaitMs);
    // A call that neither waits nor keeps its place would count as polling, for which the queue leaves gaps.
    if (!mayWait) longestMs = this.#active ? 0 : 1;
    const leftMs = Math.max(0, this.#leftMs);
    const last = leftMs <= longestMs;
    const waitMs = Math.min(leftMs, longestMs);
    const lock = { name, register: true, kind, slots, temporary };
    const request = { ...lock, wait_ms: waitMs, place: this.#place, keep_place: this.#active && !last };
    const sentAt = bootClock();
    const outcome = await this.#claim<wire.LockOutcome>("AcquireLock", request, session, waitMs);
    this.#responded();
    this.#place = outcome.place;
    if (outcome.acquired) {
      this.#maybeGranted = true;
      session.writtenAt = sentAt;
    }
    return { outcome, sentAt, last };
  }

  /** An expired session would be noticed only at the waiter's turn, which it would then miss. */
  async #freshSession(): Promise<Session> {
    for (;;) {
      this.#session ??= await this.#cluster.borrowSession(this.#signal);
      if (bootClock() - this.#session.writtenAt < maxSessionIdleMs) return this.#session;
      await this.#closeSession(this.#signal);
    }
  }

  /** Each call raises the floor of the session, so that no earlier one can take effect after it. */
  async #claim<T>(method: string, fields: object, session: Session, waitMs = 0): Promise<T> {
    const sequence = ++session.sequence;
    const stamp = { id: session.id, sequence, floor: sequence };
    const request = { ...fields, owner: this.#owner, ttl_ms: this.#request.ttlMs, session: stamp };
    try {
      return await this.#cluster.send<T>(method, request, this.#signal, waitMs + requestTimeoutMs);
    } catch (error) {
      const known = error instanceof HoldfastError ? error : undefined;
      if (!known?.definite) this.#maybeGranted = true;
      if (known?.code === "SessionExpired") this.#session = undefined;
      throw error;
    }
  }

  /** Reports whether it has taken the lease of a dead holder. */
  async #reclaim(holder: wire.ProcessLease | undefined): Promise<boolean> {
    const { liveness } = this.#owner;
    // Of a semaphore's holders, the leader reports one on this host if there is any, but that one may be alive.
    if (!holder || !onSameHost(holder.owner.liveness, liveness)) return false;
    for (const observed of this.#ids.length > 1 ? await this.#readSlots(this.#signal) : [holder]) {
      if (this.#denied.has(observed.fencing_token) || !isDead(observed.owner.liveness, liveness)) continue;
      const request = { process_id: observed.process_id, observed, verdict: "dead" };
      const outcome = await this.#claim<wire.ClaimOutcome>("ReclaimProcessLease", request, await this.#freshSession());
      if (outcome.Acquired) {
        this.#maybeGranted = true;
        return true;
      }
      this.#denied.add(observed.fencing_token);
    }
    return false;
  }

  /** A list has no livenesses, so each new lease is read once. */
  async #readSlots(signal?: AbortSignal): Promise<wire.ProcessLease[]> {
    const filter = { prefix: `${this.#request.name}/slot-`, held: true };
    const { locks } = await this.#cluster.send<{ locks: wire.LockStatus[] }>("ListLocks", { filter }, signal);
    const leases = new Map<number, wire.ProcessLease>();
    for (const { name, fencing_token } of locks) {
      if (!this.#ids.includes(name)) continue;
      const lease = this.#slotLeases.get(fencing_token) ?? (await this.#readLease(name, signal));
      if (lease) leases.set(lease.fencing_token, lease);
    }
    this.#slotLeases = leases;
    return [...leases.values()];
  }

  #readLease(id: string, signal?: AbortSignal): Promise<wire.ProcessLease | null> {
    return this.#cluster.send("GetProcessLease", { process_id: id }, signal);
  }

  /** A session whose calls are in doubt stays with the waiter, which may have to close it. */
  #returnSession(): void {
    if (this.#maybeGranted) return;
    if (this.#session) this.#cluster.returnSession(this.#session);
    this.#session = undefined;
  }

  async #closeSession(signal?: AbortSignal): Promise<void> {
    if (this.#session) await this.#cluster.send("CloseSession", { session_id: this.#session.id }, signal);
    this.#session = undefined;
  }

  /** Settles the calls that may be in flight, and releases what they were granted. */
  async abandon(): Promise<void> {
    this.#returnSession();
    if (!this.#maybeGranted) return;
    await this.#cluster.release(this.#request.name, this.#logger, async () => {
      await this.#closeSession();
      for (const lease of this.#request.slots ? await this.#readSlots() : [await this.#readLease(this.#request.name)]) {
        if (lease?.owner.incarnation_id === this.#owner.incarnation_id) await complete(this.#cluster, lease);
      }
    });
  }
}

export function complete(cluster: LockCluster, lease: wire.ProcessLease): Promise<unknown> {
  const { process_id, lease_token } = lease;
  return cluster.send("CompleteProcessLease", { completion: { process_id, lease_token } });
}

/** A full state does not pass by itself. */
function isTemporary(error: HoldfastError): boolean {
  return ["SessionExpired", "LeaseExpired"].includes(error.code) || (isTransient(error) && error.field !== "state");
}
