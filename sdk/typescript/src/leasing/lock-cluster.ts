import type { Logger } from "../runtime/logger.js";
import { bootClock } from "../runtime/time.js";
import type { Connection } from "../transport/connection.js";
import { isTransient, requestTimeoutMs, Transport } from "../transport/transport.js";
import type { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import type * as wire from "../values/wire.js";
import { Semaphore } from "./semaphore.js";

/** A client session, which one wait uses at a time. Closing it settles the calls that may be in flight. */
export interface Session {
  readonly id: string;
  sequence: number;
  writtenAt: number;
}

/** The cluster ends a session after 15 minutes without a write, and waiting writes nothing. */
export const maxSessionIdleMs = 600_000;
const maxPooledSessions = 64;
const probeTimeoutMs = 1000;
const releaseTimeoutMs = 5000;
const progressCheckMs = 250;

/** What the locks with the same connection options share. */
export class LockCluster {
  /** That of the latest lock. */
  logger: Logger;
  readonly transport: Transport;
  /** Admits the first waiters of each lock. */
  readonly activeWaiters = new Map<string, Semaphore>();
  // Each call takes a connection. The limits are separate, so that no kind of call waits for another.
  readonly longPolls = new Semaphore(256);
  readonly shortCalls = new Semaphore(64);
  readonly #renewals = new Semaphore(128);
  readonly #releases = new Semaphore(64);
  readonly #sessions: Session[] = [];
  #lastReleaseBegunAt = 0;
  #survey: Promise<string[]> | undefined;

  constructor(connection: Connection, logger: Logger) {
    this.logger = logger;
    this.transport = new Transport({ ...connection }, { warn: (message, fields) => this.logger.warn(message, fields) });
  }

  get id(): string | undefined {
    return this.transport.connection.cluster;
  }

  send<T>(method: string, body: object, signal?: AbortSignal, timeoutMs = requestTimeoutMs): Promise<T> {
    return this.transport.send<T>(method, body, timeoutMs, signal);
  }

  /** Returns when the renewal was sent. */
  renew(lease: wire.ProcessLease, ttlMs: number, signal: AbortSignal): Promise<number> {
    return this.#renewals.run(async () => {
      const sentAt = bootClock();
      await this.send("RenewProcessLease", { lease, ttl_ms: ttlMs }, signal, renewalTimeoutMs(ttlMs));
      return sentAt;
    }, signal);
  }

  /** Reports whether an address reaches another cluster, and none reaches this one. */
  async seemsReplaced(): Promise<boolean> {
    const { connection, foreignNodes } = this.transport;
    if (foreignNodes.size === 0) return false;
    const probe = async (node: string) => {
      const transport = new Transport({ ...connection, nodes: [node] }, this.logger);
      try {
        await transport.send("DurabilityTier", {}, probeTimeoutMs);
        return "OK";
      } catch (cause) {
        return (cause as HoldfastError).code;
      } finally {
        transport.close();
      }
    };
    this.#survey ??= Promise.all(connection.nodes.map(probe)).finally(() => (this.#survey = undefined));
    const codes = await this.#survey;
    return codes.includes("OtherCluster") && !codes.includes("OK");
  }

  async borrowSession(signal: AbortSignal): Promise<Session> {
    const pooled = this.#sessions.pop();
    if (pooled) return pooled;
    const opened = await this.send<{ session_id: string }>("OpenSession", {}, signal);
    return { id: opened.session_id, sequence: 0, writtenAt: bootClock() };
  }

  returnSession(session: Session): void {
    if (this.#sessions.length < maxPooledSessions) this.#sessions.push(session);
    else this.shortCalls.run(() => this.send("CloseSession", { session_id: session.id })).catch(() => undefined);
  }

  /**
   * Repeats a release until it succeeds, but returns once it has made no progress for a few seconds. No lease expires
   * during an outage, so a dropped release would keep the lock from everyone for up to a TTL afterwards.
   */
  async release(lock: string, logger: Logger, send: () => Promise<unknown>): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<undefined>();
    const warn = (next: string, error: unknown) =>
      logger.warn(`failed to release lock; ${next}`, { lock, error: describe(error) });
    let lastError: unknown = "the cluster has not responded";
    let begunAt: number | undefined;
    // The caller may be about to exit, so it waits for its turn as long as the releases ahead succeed.
    const timer = setInterval(() => {
      if (performance.now() < (begunAt ?? this.#lastReleaseBegunAt) + releaseTimeoutMs) return;
      warn("will retry", lastError);
      resolve(undefined);
    }, progressCheckMs);
    const persists = (_: number, error: HoldfastError) => {
      lastError = error;
      return isTransient(error);
    };
    void this.#releases
      .run(() => {
        begunAt = this.#lastReleaseBegunAt = performance.now();
        return this.transport.retry({ signal: undefined, persists }, send);
      })
      .catch((error: unknown) => warn("leaving its lease to expire", error))
      .finally(() => resolve(undefined));
    await promise;
    clearInterval(timer);
  }
}

/** A request that hangs must leave time for one at another node. */
export function renewalTimeoutMs(ttlMs: number): number {
  return Math.min(Math.ceil(ttlMs / 4), requestTimeoutMs);
}
