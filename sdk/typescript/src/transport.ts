// JSON over HTTP, with failover. docs/reference/writing-a-client.md has the rules.
import { Agent, request } from "node:https";
import { text as readText } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { SecureContext } from "node:tls";
import { type Connection, type Logger, tlsSource, tokenSource } from "./connection.js";
import { HoldfastError } from "./errors.js";
import { describe } from "./failure.js";
import { parse, stringify } from "./json.js";
import { Positions } from "./positions.js";
import { patientTimeout, retryDelay } from "./time.js";
import type * as wire from "./wire.js";

/** How long one node gets to respond, apart from a long poll's wait. */
export const requestTimeoutMs = 5000;

const transientCodes = new Set(["NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"]);

export function isTransient(error: HoldfastError): boolean {
  return transientCodes.has(error.code);
}

interface Post {
  method: "POST";
  headers: Record<string, string>;
  body: string;
  signal: AbortSignal;
}

interface Reply {
  status: number | undefined;
  answer: unknown;
  text: string;
}

export class Transport {
  readonly connection: Connection;
  readonly positions = new Positions();
  readonly #token: (() => string) | undefined;
  readonly #tls: (() => SecureContext) | undefined;
  // A resumed TLS session would keep the identity of a certificate that has been replaced.
  readonly #agent = new Agent({ keepAlive: true, maxCachedSessions: 0 });
  #current = 0;

  constructor(connection: Connection, logger: Logger) {
    this.connection = connection;
    this.#token = tokenSource(connection, logger);
    this.#tls = tlsSource(connection, logger);
  }

  /** Makes a call that is safe to repeat, and tries other nodes while the error is transient. */
  async call<T>(method: string, body: object, signal?: AbortSignal, waitMs = 0): Promise<T> {
    let giveUpAt: number | undefined;
    let definite = true;
    for (let tries = 0; ; tries++) {
      try {
        return await this.send<T>(method, body, requestTimeoutMs + waitMs, signal);
      } catch (error) {
        if (!(error instanceof HoldfastError)) throw error;
        definite &&= error.definite;
        giveUpAt ??= performance.now() + this.connection.retryForMs;
        // Every node gets a try, even if a blocked event loop has used up the time.
        if (!isTransient(error) || (performance.now() >= giveUpAt && tries + 1 >= this.connection.nodes.length)) {
          throw definite === error.definite ? error : new HoldfastError(error.code, error.message, { definite });
        }
        // If the signal ends the sleep, the next try throws its reason.
        await sleep(retryDelay(tries, error.retryAfterMs), undefined, { signal }).catch(() => undefined);
      }
    }
  }

  /** Sends one request. After a transient error, later requests go to the next node. */
  async send<T>(method: string, body: object, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    signal?.throwIfAborted();
    const { nodes, cluster } = this.connection;
    const index = this.#current;
    const url = `${nodes[index] ?? ""}/api/v1/${method}`;
    const headers: Post["headers"] = { "content-type": "application/json" };
    if (method === "PollJobs") Object.assign(headers, this.positions.headers());
    if (cluster) headers["holdfast-cluster"] = cluster;
    if (this.#token) headers.authorization = `Bearer ${this.#token()}`;

    const controller = new AbortController();
    const post: Post = { method: "POST", headers, body: stringify(body), signal: controller.signal };
    const abort = () => controller.abort();
    signal?.addEventListener("abort", abort);
    const cancelTimeout = patientTimeout(timeoutMs, abort);
    try {
      return this.#decode(await (this.#tls ? this.#postTls(url, post, this.#tls()) : postPlain(url, post))) as T;
    } catch (cause) {
      signal?.throwIfAborted();
      const why = controller.signal.aborted ? `timed out after ${timeoutMs} ms` : describe(cause);
      const error =
        cause instanceof HoldfastError
          ? cause
          : new HoldfastError("OutcomeUnknown", `no response from ${url}: ${why}`, { definite: false, cause });
      if (isTransient(error) && this.#current === index) this.#current = (index + 1) % nodes.length;
      throw error;
    } finally {
      cancelTimeout();
      signal?.removeEventListener("abort", abort);
    }
  }

  #decode({ status, answer, text }: Reply): unknown {
    if (status === 200) {
      if (typeof answer === "string") this.positions.observe(answer);
      return parse(text);
    }
    const detail = (text.startsWith("{") ? parse(text) : {}) as Partial<wire.ErrorDetail>;
    // Anything else is the error page of a proxy, which says nothing about the outcome.
    if (typeof detail.code !== "string" || detail.definite === undefined) {
      throw new Error(`HTTP status ${String(status)}: ${text.slice(0, 200).trim()}`);
    }
    const error = new HoldfastError(detail.code, detail.message ?? "", { definite: detail.definite });
    error.retryAfterMs = detail.retry_after_ms ?? 0;
    throw error;
  }

  /** The built-in fetch accepts neither a CA nor a client certificate. */
  #postTls(url: string, { body, ...post }: Post, secureContext: SecureContext): Promise<Reply> {
    return new Promise((resolve, reject) => {
      const options = { ...post, agent: this.#agent, secureContext };
      const sent = request(url, options, (response) => {
        const { statusCode: status, headers } = response;
        readText(response).then((text) => resolve({ status, answer: headers["holdfast-answer"], text }), reject);
      });
      sent.on("error", reject).end(body);
    });
  }
}

async function postPlain(url: string, post: Post): Promise<Reply> {
  const response = await fetch(url, { ...post, redirect: "error" });
  return { status: response.status, answer: response.headers.get("holdfast-answer"), text: await response.text() };
}
