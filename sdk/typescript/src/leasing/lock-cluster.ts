import type { Logger } from "../runtime/logger.js";
import { bootClock } from "../runtime/time.js";
import type { Connection } from "../transport/connection.js";
import { isTransient, requestTimeoutMs, Transport } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";

/** A client session, which one wait uses at a time. Closing it settles the calls that may be in flight. */
export interface Session {
  readonly id: string;
  sequence: number;
  writtenAt: number;
}

/** The cluster ends a session after 15 minutes without a write, and waiting writes nothing. */
export const maxSessionIdleMs = 600_000;
const maxPooledSessions = 16;
const probeTimeoutMs = 1000;
const releaseTimeoutMs = 5000;
/** Further leases are left to expire. */
const maxPendingReleases = 1024;

/** What the locks with the same connection options share. It stays with the cluster that has responded first. */
export class LockCluster {
  /** That of the latest lock. */
  logger: Logger;
  /** Counts the times that another cluster has taken the place of this one, as after a restore. */
  replacements = 0;
  readonly #connection: Connection;
  readonly #sessions: Session[] = [];
  #transport: Transport;
  #pendingReleases = 0;
  #lastRelease: Promise<unknown> = Promise.resolve();

  constructor(connection: Connection, logger: Logger) {
    this.logger = logger;
    this.#connection = connection;
    this.#transport = this.#connect({});
  }

  #connect(changes: Partial<Connection>): Transport {
    const warn: Logger["warn"] = (message, fields) => this.logger.warn(message, fields);
    return new Transport({ ...this.#connection, ...changes }, { warn });
  }

  async send<T>(method: string, body: object, signal?: AbortSignal, timeoutMs = requestTimeoutMs): Promise<T> {
    const transport = this.#transport;
    try {
      const response = await transport.send<T>(method, body, timeoutMs, signal);
      transport.connection.cluster ??= transport.positions.cluster;
      return response;
    } catch (cause) {
      // A cluster that has come back empty does not know the token.
      const suspect = cause instanceof HoldfastError && ["OtherCluster", "Unauthenticated"].includes(cause.code);
      if (!suspect || !(await this.#reconnect(transport, cause))) throw cause;
      throw new HoldfastError("NoLeader", cause.message, { definite: true });
    }
  }

  /** Finds out which addresses lead to another cluster, and reports whether the call may succeed elsewhere. */
  async #reconnect(failed: Transport, error: HoldfastError): Promise<boolean> {
    const { nodes, cluster } = failed.connection;
    const probe = async (node: string) => {
      const transport = this.#connect({ nodes: [node], cluster });
      try {
        await transport.send("DurabilityTier", {}, probeTimeoutMs);
        return "OK";
      } catch (cause) {
        return (cause as HoldfastError).code;
      } finally {
        transport.close();
      }
    };
    const codes = await Promise.all(nodes.map(probe));
    if (failed !== this.#transport) return true;
    if (error.code !== "OtherCluster" && !codes.includes("OtherCluster")) return false;
    const own = codes.indexOf("OK");
    if (own >= 0) {
      this.#transport = this.#connect({ nodes: [...nodes.slice(own), ...nodes.slice(0, own)], cluster });
      return true;
    }
    this.replacements++;
    this.#sessions.length = 0;
    this.#transport = this.#connect({});
    // The application may have named the only cluster that it accepts.
    return this.#connection.cluster === undefined;
  }

  async borrowSession(signal: AbortSignal): Promise<Session> {
    const pooled = this.#sessions.pop();
    if (pooled) return pooled;
    const opened = await this.send<{ session_id: string }>("OpenSession", {}, signal);
    return { id: opened.session_id, sequence: 0, writtenAt: bootClock() };
  }

  returnSession(session: Session): void {
    if (this.#sessions.length < maxPooledSessions) this.#sessions.push(session);
    else this.send("CloseSession", { session_id: session.id }).catch(() => undefined);
  }

  /**
   * Tries a release for a few seconds, and then keeps repeating it in the background. No lease expires during an
   * outage, so a dropped release would keep the lock from everyone for up to a TTL afterwards.
   */
  async release(lock: string, logger: Logger, send: (signal?: AbortSignal) => Promise<unknown>): Promise<void> {
    let lastError: HoldfastError | undefined;
    const persists = (_: number, error: HoldfastError) => {
      lastError = error;
      return isTransient(error);
    };
    const repeat = (signal?: AbortSignal) => this.#transport.retry({ signal, persists }, () => send(signal));
    const timeout = AbortSignal.timeout(releaseTimeoutMs);
    try {
      await repeat(timeout);
    } catch (error) {
      const retries = timeout.aborted && this.#pendingReleases < maxPendingReleases;
      logger.warn(`failed to release lock; ${retries ? "will retry" : "leaving its lease to expire"}`, {
        lock,
        error: describe(lastError ?? error),
      });
      if (!retries) return;
      this.#pendingReleases++;
      // One at a time, so that many locks cost an unavailable cluster no more than one.
      const done = () => this.#pendingReleases--;
      this.#lastRelease = this.#lastRelease.then(() => repeat()).then(done, done);
    }
  }
}
