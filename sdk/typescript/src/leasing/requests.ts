import { setTimeout as sleep } from "node:timers/promises";
import { retryDelay } from "../runtime/time.js";
import { lost, type Method, perTurn, type Reply } from "../transport/channel.js";
import { halves, Refusals } from "../transport/proxies.js";
import { HoldfastError } from "../values/errors.js";
import { Encoded, fitting } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { Leases } from "./leases.js";
import type { Link } from "./link.js";

const maxAttemptsPerRequest = 256;
const contentErrors = new Set(["InvalidArgument", "TooLarge", "PayloadRejected", "PermissionDenied"]);

/** The part of a request that belongs to one attempt. */
class Part extends Encoded {
  tries = 0;
  /** The field of the last status that asked for a retry. */
  lacks: string | undefined;
  /** No reply means that the part has to be repeated. */
  settle: (reply?: Reply, retryAfterMs?: number, error?: HoldfastError) => void = () => undefined;
}

/** Sends AdvanceJobs or FinishJobs for all the attempts that are ready at the same time. */
export class Requests {
  readonly #link: Link;
  readonly #leases: Leases;
  readonly #method: Method;
  /** The leases whose requests are no longer repeated. */
  readonly #withdrawn = new WeakSet<object>();
  readonly #enqueue = perTurn<Part>((parts) => {
    while (parts.length > 0) void this.#send(parts.splice(0, fitting(parts, maxAttemptsPerRequest)));
  });

  constructor(link: Link, leases: Leases, method: Method) {
    this.#link = link;
    this.#leases = leases;
    this.#method = method;
  }

  /** Sends an attempt's part at least once, and repeats it for as long as its lease is trusted. */
  async request(key: number, body: string): Promise<Reply> {
    const held = this.#leases.get(key);
    if (held) held.requesting = true;
    const refusals = new Refusals(this.#link.config.leaseMs);
    const beganAt = performance.now();
    for (const part = new Part(body); ; part.tries++) {
      const [response, retryAfterMs, error] = await new Promise<Parameters<Part["settle"]>>((resolve) => {
        part.settle = (...outcome) => resolve(outcome);
        this.#enqueue(part);
      });
      const refused = refusals.outlastLease(error) && held?.trust.valid;
      const reply = error && refused ? rejectionOf(error) : response;
      if (reply) {
        if (held) held.requesting = false;
        if ("state" in reply && reply.state !== "running" && !reply.upload_expired) this.#leases.drop(key);
        return reply;
      }
      const { hurried, config } = this.#link;
      if (!held?.trust.valid) return lost;
      // No other worker would end an at-most-once job after its lease has expired.
      if (hurried && !held.atMostOnce && part.tries + 1 >= config.connection.nodes.length) return lost;
      const needsStore = part.lacks === "value_store";
      if (needsStore || part.lacks === "state")
        this.#link.post({ type: "blocked", key, waitedMs: performance.now() - beganAt, needsStore });
      await sleep(retryDelay(part.tries, retryAfterMs));
      if (this.#withdrawn.has(held)) return lost;
    }
  }

  withdraw(key: number): void {
    const held = this.#leases.get(key);
    if (held) this.#withdrawn.add(held);
  }

  async #send(parts: Part[]): Promise<void> {
    // A large request may need longer than the first try allows.
    const timeoutMs = this.#link.timeoutMs * Math.min(1 + Math.max(...parts.map((part) => part.tries)), 6);
    try {
      const { statuses } = await this.#link.send<{ statuses: wire.Status[] }>(
        this.#method,
        { attempts: parts },
        timeoutMs,
      );
      for (const [i, part] of parts.entries()) {
        const retry = statuses[i]?.retry;
        if (retry) this.#link.retrying(this.#method, retry.message);
        part.lacks = retry?.field;
        part.settle(retry ? undefined : statuses[i], retry?.retry_after_ms);
      }
    } catch (error) {
      const known = error instanceof HoldfastError ? error : undefined;
      const rejected = known !== undefined && contentErrors.has(known.code);
      if ((rejected || known?.proxyFault) && parts.length > 1) {
        // One attempt's mistake must not fail the others.
        await Promise.all(halves(parts).map((half) => this.#send(half)));
      } else if (rejected) {
        parts[0]?.settle(rejectionOf(known));
      } else {
        this.#link.retrying(this.#method, error);
        for (const part of parts) part.settle(undefined, known?.retryAfterMs, known);
      }
    }
  }
}

function rejectionOf({ message, proxyFault }: HoldfastError): Reply {
  return { rejected: message, proxyFault };
}
