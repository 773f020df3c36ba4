// The HTTP connections of a transport.
import dns from "node:dns";
import http from "node:http";
import https from "node:https";
import { isIP, type LookupFunction, type Socket } from "node:net";
import type { Duplex } from "node:stream";
import type { SecureContext } from "node:tls";
import { handled } from "../runtime/aborts.js";
import { neutralContext } from "../runtime/timers.js";
import { parse } from "../values/json.js";
import type { AnswerInfo } from "../values/wire.js";
import type { Connection } from "./connection.js";

/** Limits the handshakes that a cluster without a leader has to serve. */
const reconnectIntervalMs = 1000;
/** An idle connection is closed before a server or proxy would close it under a new request. */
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

/** The connection of a request. */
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
  readonly #proxyEnv: Connection["proxyEnv"];
  readonly #agents = new Map<typeof http | typeof https, http.Agent>();
  #reconnectedAt = -Infinity;

  constructor({ proxyEnv }: Pick<Connection, "proxyEnv">, rotation = 0) {
    this.rotation = rotation;
    this.#proxyEnv = proxyEnv;
  }

  /** Stops reusing connections, so that a load balancer can pick another node. Requests in flight continue. */
  reconnect(): void {
    if (performance.now() < this.#reconnectedAt + reconnectIntervalMs) return;
    this.#reconnectedAt = performance.now();
    this.rotation++;
    this.close();
  }

  /** Closes each connection as soon as it is idle. */
  close(): void {
    for (const agent of this.#agents.values()) {
      agent.maxFreeSockets = 0;
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
    this.#agents.clear();
  }

  send(url: string, { body, ...sent }: Request, secureContext?: SecureContext, dial: Dial = {}): Promise<Reply> {
    const scheme = url.startsWith("https:") ? https : http;
    let agent = this.#agents.get(scheme);
    if (!agent) {
      // A resumed TLS session would keep the identity of a certificate that has been replaced.
      agent = new scheme.Agent({
        keepAlive: true,
        proxyEnv: this.#proxyEnv,
        ...(secureContext && { maxCachedSessions: 0 }),
      });
      reportDials(agent);
      const timeoutMs = secureContext ? tlsIdleTimeoutMs : idleTimeoutMs;
      agent.on("free", (socket: Socket) => closeWhenIdle(socket, timeoutMs));
      this.#agents.set(scheme, agent);
    }
    const lookup = lookupFor(dial.address, this.rotation);
    const options = { ...sent, headers: { ...sent.headers, ...agentHeaders }, agent, secureContext, lookup };
    return new Promise((resolve, reject) => {
      let dialing: Duplex | null | undefined;
      // A request gets its socket only once a proxy's tunnel is complete, and until then Node ignores its signal.
      const abandonDial = () => {
        dialing?.destroy();
        if (dialing) reject(sent.signal.reason as Error);
      };
      const onDial: OnDial = (socket) => {
        dialing = socket;
        sent.signal.addEventListener("abort", abandonDial);
      };
      const request = scheme.request(url, Object.assign(options, { onDial }), (response) => {
        const { statusCode: status, headers } = response;
        const bytes = handled(readBytes(response));
        resolve({ status, answer: answerOf(headers["holdfast-answer"]), body: () => bytes });
      });
      request.on("socket", (socket) => {
        dialing = undefined;
        dial.socket = socket;
      });
      request.on("error", reject).end(body);
    });
  }
}

type OnDial = (socket: Duplex | null | undefined) => void;

/** Passes each new connection to the option `onDial` of the request that opens it. */
function reportDials(agent: http.Agent): void {
  const createConnection = agent.createConnection.bind(agent);
  agent.createConnection = (options: http.ClientRequestArgs & { onDial?: OnDial }, callback) => {
    const { onDial } = options;
    // The connection retains its options, which must not keep its first request in memory.
    options.onDial = undefined;
    const socket = createConnection(options, callback);
    onDial?.(socket);
    return socket;
  };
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
