// JSON over HTTP, with failover. docs/spec/writing-a-client.md has the rules.
import { setTimeout as sleep } from "node:timers/promises";
import type { SecureContext } from "node:tls";
import type { Logger } from "../runtime/logger.js";
import { patientTimeout, retryDelay } from "../runtime/time.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { parse, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { tlsSource } from "./certificates.js";
import { type Connection, type Source, tokenSource } from "./connection.js";
import { Failover, type Route } from "./failover.js";
import type { Dial, Reply, Request } from "./pool.js";
import { Positions } from "./positions.js";
import { proxyError } from "./proxies.js";

/** How long one node gets to respond, apart from a long poll's wait. */
export const requestTimeoutMs = 5000;

const transientCodes = new Set(["NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"]);

/** What a call can handle in its response. */
const accepted: Partial<Record<string, string>> = {
  PollJobs: "derived-keys, cached-journals",
  ListProcesses: "view, large-values, without-locks",
  SearchProcesses: "view, large-values, without-locks",
  // Without a view, the leader would take the caller for one that polls a lock.
  GetProcessLease: "view",
  GetProcess: "large-values, without-locks",
  UpdateProcess: "large-values, without-locks",
  ContinueProcess: "large-values, without-locks",
  RaiseBudget: "without-locks",
};

export function isTransient(error: HoldfastError): boolean {
  return transientCodes.has(error.code);
}

export interface Retry {
  signal: AbortSignal | undefined;
  /** Replaces the rule for clients, which repeat transient errors for `retryForMs`. `tries` counts from 1. */
  persists?: (tries: number, error: HoldfastError) => boolean;
}

/** A request never settles if this blocks its caller, as it does workflow code. */
export const requestGuard: { blocks?: (what?: string, advice?: string) => boolean } = {};

export class Transport {
  readonly connection: Connection;
  readonly positions = new Positions();
  /** The addresses that have reached another cluster since the last successful response. */
  readonly foreignNodes = new Set<number>();
  readonly #token: Source<string> | undefined;
  readonly #tls: Source<SecureContext> | undefined;
  readonly #failover: Failover;

  constructor(connection: Connection, logger: Logger) {
    this.connection = connection;
    this.#failover = new Failover(connection, (route, dial, signal) => this.#probe(route, dial, signal));
    this.#token = tokenSource(connection, logger);
    this.#tls = tlsSource(connection, logger);
  }

  /** Every address leads to another cluster, as after a restore. */
  get replaced(): boolean {
    return this.foreignNodes.size === this.connection.nodes.length;
  }

  /** Makes a call that is safe to repeat, and tries other nodes while the error is transient. */
  call<T>(method: string, body: object, signal?: AbortSignal, waitMs = 0): Promise<T> {
    return this.retry({ signal }, () => this.send<T>(method, body, requestTimeoutMs + waitMs, signal));
  }

  async retry<T>({ signal, persists }: Retry, send: (tries: number) => Promise<T>): Promise<T> {
    let giveUpAt: number | undefined;
    let definite = true;
    for (let tries = 0; ; tries++) {
      try {
        return await send(tries);
      } catch (error) {
        if (!(error instanceof HoldfastError)) throw error;
        definite &&= error.definite;
        giveUpAt ??= performance.now() + this.connection.retryForMs;
        // Every node gets a try, even if a blocked event loop has used up the time.
        const inTime = performance.now() < giveUpAt || tries + 1 < this.connection.nodes.length;
        if (!(persists?.(tries + 1, error) ?? (isTransient(error) && inTime))) {
          throw definite === error.definite ? error : copyError(error, definite);
        }
        // If the signal ends the sleep, the next try throws its reason.
        await sleep(retryDelay(tries, error.retryAfterMs), undefined, { signal }).catch(() => undefined);
      }
    }
  }

  /** Sends one request with JSON. */
  async send<T>(method: string, body: object, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    const { wait_ms } = body as { wait_ms?: number };
    return this.request(method, stringify(body), timeoutMs, signal, (json) => parse(json.toString()) as T, wait_ms);
  }

  /** Sends JSON, bytes, or a GET without a body. After a transient error, later requests go to the next node. */
  async request<T>(
    route: string,
    body: Request["body"],
    timeoutMs: number,
    signal: AbortSignal | undefined,
    read: (body: Buffer) => T,
    waitMs = 0,
  ): Promise<T> {
    if (requestGuard.blocks?.()) return new Promise(() => undefined);
    signal?.throwIfAborted();
    const failover = this.#failover;
    const { node, pool } = failover.route;
    const url = this.#url(node, route);
    const token = this.#token?.();
    const headers = this.#headers(route, body, token);

    const controller = new AbortController();
    const sent: Request = { method: body ? "POST" : "GET", headers, body, signal: controller.signal };
    const abort = () => controller.abort();
    const cancelTimeout = patientTimeout(timeoutMs, abort);
    // An upload may be making progress, although the node is silent.
    const pending = Buffer.isBuffer(body) ? undefined : failover.watch(waitMs, abort);
    const giveUp = () => {
      if (pending) failover.giveUp(pending);
      abort();
    };
    signal?.addEventListener("abort", giveUp);
    try {
      const reply = await pool.send(url, sent, this.#tls?.(), pending);
      failover.unwatch(pending);
      failover.responded(node, reply.answer);
      if (reply.status !== 200) {
        // A proxy may close the connection before its error page is complete.
        const text = await reply.body().then(String, () => "");
        const error = nodeError(text) ?? proxyError(url.replace(/\?.*/, ""), body, reply.status ?? 0, text);
        throw await this.#checkCluster(error, { node, pool }, controller.signal);
      }
      if (reply.answer) this.#observe(reply.answer);
      const bytes = await reply.body().catch((error: unknown) => {
        // The reader of a value has to count the responses that were cut short.
        if (body || controller.signal.aborted) throw error;
        return Buffer.alloc(0);
      });
      return read(bytes);
    } catch (cause) {
      signal?.throwIfAborted();
      // A probe has found a route that works, whereas the next address may be the silent leader's.
      const rerouted = pending !== undefined && pending.abandonAt < Infinity;
      if (rerouted && controller.signal.aborted) {
        const message = `no response from ${url}: the node is silent, or the leader has changed`;
        throw new HoldfastError("OutcomeUnknown", message, { definite: false });
      }
      const why = controller.signal.aborted ? `timed out after ${timeoutMs} ms` : describe(cause);
      const error =
        cause instanceof HoldfastError
          ? cause
          : new HoldfastError("OutcomeUnknown", `no response from ${url}: ${why}`, { definite: false, cause });
      if (error.code === "Unauthenticated" && this.#token?.(0) !== token) {
        // A node uses this code for an outdated certificate, and every caller retries it.
        const message = "the call began with a token that has since been replaced: retry it";
        throw new HoldfastError("NoLeader", message, { definite: error.definite, cause });
      }
      if (rerouted || !(isTransient(error) || error.code === "OtherCluster")) throw error;
      failover.failed(node);
      // Handshakes would add to an overload, but another node may reach the value store.
      if (error.code !== "Overloaded" || typeof body !== "string") pool.reconnect();
      throw error;
    } finally {
      failover.unwatch(pending);
      cancelTimeout();
      signal?.removeEventListener("abort", giveUp);
    }
  }

  #observe(answer: wire.AnswerInfo): void {
    this.connection.cluster ||= answer.cluster_id || undefined;
    if (answer.cluster_id !== this.connection.cluster) return;
    this.foreignNodes.clear();
    this.positions.observe(answer);
  }

  /** Returns the error for a rejected request. That of another cluster is transient while an address is left to try. */
  async #checkCluster(error: HoldfastError, route: Route, signal: AbortSignal): Promise<HoldfastError> {
    let mismatch: HoldfastError | undefined = error;
    // Another cluster does not know the token, and names itself only to a probe.
    if (error.code === "Unauthenticated" && this.connection.cluster) {
      const body = this.#probe(route, {}, signal).then((reply) => reply.body());
      mismatch = nodeError(await body.then(String, () => ""));
    }
    if (mismatch?.code !== "OtherCluster") return error;
    this.foreignNodes.add(route.node);
    return this.replaced ? mismatch : new HoldfastError("NoLeader", mismatch.message, { definite: true });
  }

  /** Closes the current route's connections once they are idle. */
  close(): void {
    this.#failover.route.pool.close();
  }

  /** A node serves this call locally, and to every role. */
  #probe({ node, pool }: Route, dial: Dial, signal: AbortSignal): Promise<Reply> {
    const headers = this.#headers("DurabilityTier", "{}", this.#token?.());
    const sent: Request = { method: "POST", headers, body: "{}", signal };
    return pool.send(this.#url(node, "DurabilityTier"), sent, this.#tls?.(), dial);
  }

  #url(node: number, route: string): string {
    return `${this.connection.nodes[node] ?? ""}/api/v1/${route}`;
  }

  #headers(route: string, body: Request["body"], token: string | undefined): Request["headers"] {
    const headers: Request["headers"] = {};
    if (body) headers["content-type"] = typeof body === "string" ? "application/json" : "application/octet-stream";
    if (accepted[route]) headers["holdfast-accept"] = accepted[route];
    if (route === "PollJobs") Object.assign(headers, this.positions.headers());
    if (this.connection.cluster) headers["holdfast-cluster"] = this.connection.cluster;
    if (token) headers.authorization = `Bearer ${token}`;
    return headers;
  }
}

export function copyError(error: HoldfastError, definite = error.definite): HoldfastError {
  const { code, message, cause, field, mergedInto, proxyFault, retryAfterMs } = error;
  const copy = new HoldfastError(code, message, cause === undefined ? { definite } : { definite, cause });
  return Object.assign(copy, { field, mergedInto, proxyFault, retryAfterMs });
}

function nodeError(text: string): HoldfastError | undefined {
  let detail: Partial<wire.ErrorDetail> | null;
  try {
    detail = parse(text) as typeof detail;
  } catch {
    return undefined;
  }
  if (typeof detail?.code !== "string" || detail.definite === undefined) return undefined;
  return errorOf(detail as wire.ErrorDetail);
}

export function errorOf(detail: wire.ErrorDetail): HoldfastError {
  const error = new HoldfastError(detail.code, detail.message, { definite: detail.definite });
  error.retryAfterMs = detail.retry_after_ms ?? 0;
  error.field = detail.field;
  error.mergedInto = detail.merged_into;
  return error;
}
