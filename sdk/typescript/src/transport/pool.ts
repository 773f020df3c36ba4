// The HTTP connections of a transport.
import { Agent, request } from "node:https";
import { buffer as readBytes } from "node:stream/consumers";
import type { SecureContext } from "node:tls";

/** Limits the handshakes that a cluster without a leader has to serve. */
const reconnectIntervalMs = 1000;

export interface Request {
  method: "GET" | "POST";
  headers: Record<string, string>;
  body: string | Buffer | undefined;
  signal: AbortSignal;
}

interface Reply {
  status: number | undefined;
  answer: unknown;
  body: () => Promise<Buffer>;
}

// A resumed TLS session would keep the identity of a certificate that has been replaced.
const newAgent = () => new Agent({ keepAlive: true, maxCachedSessions: 0 });

export class Pool {
  #agent = newAgent();
  #reconnectedAt = -Infinity;
  /** The pool of fetch cannot be emptied, so for each failure, one request closes its connection. */
  #toClose = 0;

  send(url: string, sent: Request, secureContext: SecureContext | undefined): Promise<Reply> {
    if (secureContext) return this.#sendTls(url, sent, secureContext);
    if (this.#toClose === 0) return sendPlain(url, sent);
    this.#toClose--;
    return sendPlain(url, { ...sent, headers: { ...sent.headers, connection: "close" } });
  }

  /** Stops reusing connections, so that a load balancer can pick another node. Requests in flight continue. */
  reconnect(): void {
    this.#toClose++;
    if (performance.now() < this.#reconnectedAt + reconnectIntervalMs) return;
    this.#reconnectedAt = performance.now();
    this.#agent.maxFreeSockets = 0;
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
    this.#agent = newAgent();
  }

  /** The built-in fetch accepts neither a CA nor a client certificate. */
  #sendTls(url: string, { body, ...sent }: Request, secureContext: SecureContext): Promise<Reply> {
    return new Promise((resolve, reject) => {
      const options = { ...sent, agent: this.#agent, secureContext };
      request(url, options, (response) => {
        const { statusCode: status, headers } = response;
        resolve({ status, answer: headers["holdfast-answer"], body: () => readBytes(response) });
      })
        .on("error", reject)
        .end(body);
    });
  }
}

async function sendPlain(url: string, sent: Request): Promise<Reply> {
  const response = await fetch(url, { ...sent, redirect: "manual" });
  const body = async () => Buffer.from(await response.arrayBuffer());
  return { status: response.status, answer: response.headers.get("holdfast-answer"), body };
}
