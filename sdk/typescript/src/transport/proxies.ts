// What to do about the requests that a proxy in front of the nodes rejects.
import { codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";

/** The client errors that are about the moment, and not about the request. */
const temporaryStatuses = new Set([408, 425, 429]);

/** Returns the error for a response that is not a node's. */
export function proxyError(
  url: string,
  body: string | Buffer | undefined,
  status: number,
  page: string,
): HoldfastError {
  if (status === 413) {
    const advice = `raise its limit on request bodies to ${Buffer.isBuffer(body) ? 64 : 2} MiB`;
    const message = `a proxy rejected a request of ${Buffer.byteLength(body ?? "")} bytes to ${url}: ${advice}`;
    const error = new HoldfastError("TooLarge", message, { definite: true });
    error.proxyFault = codes.requestTooLarge;
    return error;
  }
  // The proxy of another node may let it pass, and so may this one after a deploy.
  const refused = status >= 300 && status < 500 && !temporaryStatuses.has(status);
  const advice = refused ? "; check the rules of the proxy or firewall" : "";
  const message = `no response from ${url}: HTTP status ${status}: ${page.slice(0, 200).trim()}${advice}`;
  const error = new HoldfastError("OutcomeUnknown", message, { definite: false });
  if (refused) error.proxyFault = codes.requestRefused;
  return error;
}

export function isOverProxyLimit(error: unknown): boolean {
  return error instanceof HoldfastError && error.proxyFault === codes.requestTooLarge;
}

/** Tells a proxy that refuses one request from one that refuses all, under which a lease would have expired. */
export class Refusals {
  readonly #leaseMs: number;
  #since = Infinity;

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs;
  }

  /** Takes each error of the request in turn. */
  outlastLease(error: HoldfastError | undefined): boolean {
    const now = performance.now();
    this.#since = error?.proxyFault === codes.requestRefused ? Math.min(this.#since, now) : Infinity;
    return now >= this.#since + this.#leaseMs;
  }
}

export function halves<T>(items: readonly T[]): [T[], T[]] {
  const middle = Math.ceil(items.length / 2);
  return [items.slice(0, middle), items.slice(middle)];
}
