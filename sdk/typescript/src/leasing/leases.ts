import { bootClock, Trust } from "../runtime/time.js";
import { lost } from "../transport/channel.js";
import { halves, isOverProxyLimit } from "../transport/proxies.js";
import type * as wire from "../values/wire.js";
import type { Link } from "./link.js";

export interface HeldLease {
  readonly key: number;
  readonly lease: wire.Lease;
  readonly trust: Trust;
  readonly atMostOnce: boolean;
  renewedAt: number;
  /** A request for the attempt is in flight. */
  requesting: boolean;
}

const maxLeasesPerRequest = 1000;
const cancelCheckMs = 1000;
const idleHeartbeatMs = 15_000;

/** Renews the worker's leases, and tells it of those that are lost or whose jobs are canceled. */
export class Leases {
  readonly #link: Link;
  readonly #held = new Map<number, HeldLease>();
  #nextKey = 0;
  #beating = false;
  #beatAt = -Infinity;

  constructor(link: Link) {
    this.#link = link;
    setInterval(() => this.#check(), Math.min(link.config.leaseMs / 20, 100));
  }

  add({ lease, confirm_start: atMostOnce }: wire.Attempt, sentAt: number): HeldLease {
    const held = { key: this.#nextKey++, lease, trust: new Trust(), atMostOnce, renewedAt: sentAt, requesting: false };
    held.trust.extend(sentAt, this.#link.config.leaseMs);
    this.#link.transport.positions.granted(lease.fencing_token);
    this.#held.set(held.key, held);
    return held;
  }

  get(key: number): HeldLease | undefined {
    return this.#held.get(key);
  }

  drop(key: number): void {
    this.#held.get(key)?.trust.revoke();
    this.#held.delete(key);
  }

  /** Sends the next heartbeat without the usual pause. */
  beatSoon(): void {
    this.#beatAt = -Infinity;
  }

  #lose(key: number, status: wire.Status): void {
    this.drop(key);
    this.#link.post({ type: "gone", key, status });
  }

  #check(): void {
    const now = bootClock();
    const { leaseMs } = this.#link.config;
    // No lease can expire before its renewal is due.
    const due = [...this.#held.values()].filter((held) => now - held.renewedAt >= leaseMs / 3);
    for (const held of due) if (!held.trust.valid) this.#lose(held.key, lost);
    const interval = this.#held.size > 0 ? cancelCheckMs : idleHeartbeatMs;
    if (this.#beating || (due.length === 0 && now - this.#beatAt < interval)) return;

    this.#beating = true;
    this.#beatAt = now;
    const leases = [...this.#held.values()];
    const beats = [];
    do beats.push(this.#beat(leases.splice(0, maxLeasesPerRequest), due.length > 0 ? leaseMs : 0));
    while (leases.length > 0);
    void Promise.all(beats).then(() => (this.#beating = false));
  }

  async #beat(leases: HeldLease[], leaseMs: number): Promise<void> {
    const link = this.#link;
    const sentAt = bootClock();
    const request = { worker: link.worker, leases: leases.map((held) => held.lease), lease_ms: leaseMs };
    try {
      const { statuses } = await link.send<{ statuses: wire.Status[] }>("HeartbeatJobs", request, link.timeoutMs);
      for (const [i, held] of leases.entries()) {
        const status = statuses[i];
        if (!status || status.retry || !this.#held.has(held.key)) continue;
        if (status.state !== "running") {
          // The request in flight may have released the lease itself, and its response will say so.
          if (!held.requesting) this.#lose(held.key, status);
          continue;
        }
        if (leaseMs > 0) held.trust.extend((held.renewedAt = sentAt), leaseMs);
        if (status.cancel_reason !== undefined)
          link.post({ type: "cancel", key: held.key, reason: status.cancel_reason });
      }
    } catch (error) {
      if (isOverProxyLimit(error) && leases.length > 1) {
        await Promise.all(halves(leases).map((half) => this.#beat(half, leaseMs)));
      } else if (leases.length > 0) {
        link.retrying("HeartbeatJobs", error);
      }
    }
  }
}
