// The HTTP connections of a transport.
import dns from "node:dns";
import http from "node:http";
import https from "node:https";
import { isIP, type LookupFunction, type Socket } from "node:net";
import type { SecureContext } from "node:tls";
import { handled } from "../runtime/aborts.js";
import { runtime } from "../runtime/runtime.js";
import { neutralContext } from "../runtime/timers.js";
import { parse } from "../values/json.js";
import type { AnswerInfo } from "../values/wire.js";
import type { Connection } from "./connection.js";
import { hasProxy, isNativeFetch, isNativeHttp } from "./native-fetch.js";

/** Limits the handshakes that a cluster without a leader has to serve. */
const reconnectIntervalMs = 1000;
/** As in fetch: an idle connection is closed before a server or proxy would close it under a new request. */
const idleTimeoutMs = 4000;
/** Without resumption, a handshake is too expensive to repeat after a short pause. A node waits for a minute. */
const tlsIdleTimeoutMs = 30_000;
/** Some firewalls reject a request without a user agent, and a proxy may compress unless it is told not to. */
const agentHeaders = { "user-agent": "node", "accept-encoding": "identity" };

export interface Request {
  method: "GET" | "POST";
  headers: Record<string, string>;
  body: string | Buffer | undefined;
  signal: AbortSignal;
}

/** The connection of a request. fetch neither uses nor reveals it. */
export interface Dial {
  /** The IP address for a new connection, instead of those of the name. */
  address?: string;
  socket?: Pick<Socket, "connecting" | "remoteAddress">;
}

export interface Reply {
  status: number | undefined;
  answer: AnswerInfo | undefined;
  body: () => Promise<Buffer>;
}

export class Pool {
  /** Selects which of a name's IP addresses is dialed first. With 0, the resolver's order applies. */
  rotation: number;
  readonly #httpClient: Connection["httpClient"];
  readonly #agents = new Map<typeof http | typeof https, http.Agent>();
  #reconnectedAt = -Infinity;
  /** The pool of fetch cannot be emptied, so for each failure, one request closes its connection. */
  #toClose = 0;

  constructor({ httpClient }: Connection, rotation = 0) {
    this.rotation = rotation;
    this.#httpClient = httpClient ?? (runtime !== "Node.js" || hasProxy() ? "fetch" : undefined);
  }

  send(url: string, sent: Request, secureContext: SecureContext | undefined, dial: Dial = {}): Promise<Reply> {
    // fetch takes several times the CPU time, and accepts neither a CA nor a client certificate.
    if (secureContext || (this.#httpClient ? this.#httpClient === "node:http" : isNativeFetch() && isNativeHttp()))
      return this.#sendWithAgent(url, sent, secureContext, dial);
    if (this.#toClose === 0) return sendWithFetch(url, sent);
    this.#toClose--;
    return sendWithFetch(url, { ...sent, headers: { ...sent.headers, connection: "close" } });
  }

  /** Stops reusing connections, so that a load balancer can pick another node. Requests in flight continue. */
  reconnect(): void {
    this.#toClose++;
    if (performance.now() < this.#reconnectedAt + reconnectIntervalMs) return;
    this.#reconnectedAt = performance.now();
    this.rotation++;
    this.close();
  }

  /** Closes each connection of node:http as soon as it is idle. */
  close(): void {
    for (const agent of this.#agents.values()) {
      agent.maxFreeSockets = 0;
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
    this.#agents.clear();
  }

  #sendWithAgent(
    url: string,
    { body, ...sent }: Request,
    secureContext: SecureContext | undefined,
    dial: Dial,
  ): Promise<Reply> {
    const scheme = url.startsWith("https:") ? https : http;
    let agent = this.#agents.get(scheme);
    if (!agent) {
      // A resumed TLS session would keep the identity of a certificate that has been replaced.
      agent = new scheme.Agent({ keepAlive: true, ...(secureContext && { maxCachedSessions: 0 }) });
      const timeoutMs = secureContext ? tlsIdleTimeoutMs : idleTimeoutMs;
      agent.on("free", (socket: Socket) => closeWhenIdle(socket, timeoutMs));
      this.#agents.set(scheme, agent);
    }
    const lookup = lookupFor(dial.address, this.rotation);
    const options = { ...sent, headers: { ...sent.headers, ...agentHeaders }, agent, secureContext, lookup };
    return new Promise((resolve, reject) => {
      const request = scheme.request(url, options, (response) => {
        const { statusCode: status, headers } = response;
        const bytes = handled(readBytes(response));
        resolve({ status, answer: answerOf(headers["holdfast-answer"]), body: () => bytes });
      });
      request.on("socket", (socket) => (dial.socket = socket));
      request.on("error", reject).end(body);
    });
  }
}

/** Node tries the next IP address if one does not accept the connection, but the kernel of a frozen node does. */
function lookupFor(address: string | undefined, rotation: number): LookupFunction | undefined {
  if (address === undefined && rotation === 0) return undefined;
  return (name, options, callback) => {
    const respond = (addresses: string[]) => {
      const all = addresses.map((address) => ({ address, family: isIP(address) }));
      if (options.all) callback(null, all);
      else callback(null, all[0]?.address ?? "", all[0]?.family);
    };
    if (address !== undefined) {
      process.nextTick(respond, [address]);
      return;
    }
    sharedLookup(name, options).then(
      (found) => respond(rotated(found, rotation)),
      (error: unknown) => callback(error as Error, []),
    );
  };
}

const lookups = new Map<string, Promise<dns.LookupAddress[]>>();

/** A lookup cannot be canceled, and Node runs two at a time, so those of probes would crowd out all others. */
function sharedLookup(name: string, options: dns.LookupOptions): Promise<dns.LookupAddress[]> {
  let lookup = lookups.get(name);
  if (lookup) return lookup;
  lookup = new Promise<dns.LookupAddress[]>((resolve, reject) => {
    dns.lookup(name, { ...options, all: true }, (error, found) => (error ? reject(error) : resolve(found)));
  }).finally(() => lookups.delete(name));
  lookups.set(name, lookup);
  return lookup;
}

function rotated(found: dns.LookupAddress[], rotation: number): string[] {
  // A resolver may shuffle the addresses.
  const sorted = found.map(({ address }) => address).sort();
  const first = rotation % sorted.length;
  return [...sorted.slice(first), ...sorted.slice(0, first)];
}

function answerOf(header: unknown): AnswerInfo | undefined {
  try {
    return typeof header === "string" ? (parse(header) as AnswerInfo) : undefined;
  } catch {
    return undefined; // a proxy has damaged the header
  }
}

/** The agent's option `timeout` would start the timer in a handler, where it would count as the handler's own. */
function closeWhenIdle(socket: Socket, timeoutMs: number): void {
  neutralContext.runInAsyncScope(() => socket.setTimeout(timeoutMs));
}

/** node:stream/consumers would copy the bytes through a Blob. */
function readBytes(response: http.IncomingMessage): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    response.on("data", (chunk: Buffer) => chunks.push(chunk));
    response.on("end", () => resolve(Buffer.concat(chunks)));
    response.on("error", reject);
  });
}

async function sendWithFetch(url: string, sent: Request): Promise<Reply> {
  // By default, Next.js 14 caches even the responses to POST requests.
  const options = { ...sent, redirect: "manual", cache: "no-store" } as const;
  const response = await fetch(url, options);
  const body = async () => Buffer.from(await response.arrayBuffer());
  return { status: response.status, answer: answerOf(response.headers.get("holdfast-answer")), body };
}
