// Cuts a worker off from its node at one of its writes, as a crash would. It is a proxy, because a worker makes its
// requests from two threads.
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import type { ProcessRecord } from "../jobs/record.js";
import { Pool } from "../transport/pool.js";
import type { Transport } from "../transport/transport.js";
import { parse, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { outcomesIn, type Part, writesIn } from "./kill-points.js";

/** A kill waits for the polls in flight, which could otherwise lease a job for the dead worker. */
const pollMs = 25;
const writeMethods = ["AdvanceJobs", "FinishJobs"];

interface Request {
  method: string;
  fields: { attempts?: Part[]; leases?: wire.Lease[]; wait_ms?: number };
  incoming: IncomingMessage;
  body: Buffer;
}

interface Reply {
  status: number;
  body: string | Buffer;
}

/** The proxy of one worker. It lists the kill points that it passes, and dies at its target. */
export class KillInjector {
  readonly points = new Set<string>();
  /** Resolves when the node has taken the jobs from the dead worker. */
  death: Promise<void> | undefined;
  readonly #node: Transport;
  readonly #target: string | undefined;
  readonly #stop: () => void;
  readonly #server = createServer((incoming, response) => void this.#serve(incoming, response));
  readonly #pool = new Pool({});
  readonly #inFlight = new Set<Promise<unknown>>();
  readonly #leases = new Map<string, wire.Lease>();
  readonly #names = new Map<string, string>();
  readonly #namesakes = new Map<string, number>();
  readonly #lives = new Map<string, number[]>();
  /** The name of the generation that each lease is for. */
  readonly #generations = new Map<string, string>();

  /** `stop` is called when the next worker can take over. */
  constructor(node: Transport, target: string | undefined, stop: () => void) {
    this.#node = node;
    this.#target = target;
    this.#stop = stop;
  }

  /** Returns the URL for the worker. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async close(): Promise<void> {
    this.#server.close().closeAllConnections();
    await Promise.allSettled(this.#inFlight);
    await this.death;
    this.#pool.close();
  }

  async #serve(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const body = await buffer(incoming);
      const method = (incoming.url ?? "").replace("/api/v1/", "");
      const fields = method.endsWith("Jobs") ? (parse(body.toString()) as Request["fields"]) : {};
      const reply = await this.#respond({ method, fields, incoming, body });
      response.writeHead(reply.status).end(reply.body);
    } catch {
      response.destroy(); // the worker repeats the request
    }
  }

  async #respond(request: Request): Promise<Reply> {
    // Its jobs would depend on the time of day.
    if (request.method === "ScheduleJobs") return ok({ warnings: [] });
    const reply = await this.#passOn(request);
    if (reply && !this.death) return reply;
    await this.death;
    return this.#respondToDead(request);
  }

  /** Returns undefined if the worker dies before the request is sent. */
  #passOn(request: Request): Promise<Reply> | undefined {
    const { method, fields } = request;
    const parts = writeMethods.includes(method) ? (fields.attempts ?? []) : [];
    for (const part of parts) this.#pass("before", part, writesIn(method, part));
    if (this.death) return undefined;
    const forwarding = this.#forwardAndNote(request).finally(() => this.#inFlight.delete(forwarding));
    this.#inFlight.add(forwarding);
    for (const part of parts) this.#pass("after", part, writesIn(method, part));
    return forwarding;
  }

  #pass(when: string, { lease }: Part, writes: string[]): void {
    for (const write of writes) {
      const point = `${when} ${write} of ${this.#generations.get(keyOf(lease)) ?? ""} was stored`;
      this.points.add(point);
      if (point === this.#target) this.death ??= this.#die();
    }
  }

  async #forwardAndNote(request: Request): Promise<Reply> {
    const { method, fields } = request;
    if (method === "PollJobs") {
      const shortened = stringify({ ...fields, wait_ms: Math.min(fields.wait_ms ?? 0, pollMs) });
      const reply = await this.#forward({ ...request, body: Buffer.from(shortened) });
      const { attempts = [] } = parse(reply.body.toString()) as { attempts?: wire.Attempt[] };
      for (const { lease } of attempts) {
        this.#leases.set(lease.job_id, lease);
        this.#generations.set(keyOf(lease), await this.#nameGeneration(lease.job_id));
      }
      return reply;
    }
    const reply = await this.#forward(request);
    if (method === "AdvanceJobs") {
      const { statuses = [] } = parse(reply.body.toString()) as { statuses?: { resolved?: wire.Call[] }[] };
      fields.attempts?.forEach((part, i) => this.#pass("after", part, outcomesIn(statuses[i]?.resolved)));
    }
    return reply;
  }

  async #forward({ incoming, body }: Request): Promise<Reply> {
    const headers = {
      "content-type": incoming.headers["content-type"] ?? "",
      "holdfast-accept": String(incoming.headers["holdfast-accept"] ?? ""),
    };
    const url = `${this.#node.connection.nodes[0] ?? ""}${incoming.url ?? ""}`;
    const method = incoming.method === "GET" ? "GET" : "POST";
    const reply = await this.#pool.send(url, { method, headers, body, signal: new AbortController().signal });
    return { status: reply.status ?? 502, body: await reply.body() };
  }

  /** Each generation has its own kill points, because it may run other code in a step. */
  async #nameGeneration(id: string): Promise<string> {
    const name = await this.#name(id);
    const { life } = await this.#read(id);
    const lives = this.#lives.get(id) ?? [];
    if (!lives.includes(life)) lives.push(life);
    this.#lives.set(id, lives);
    const number = lives.indexOf(life) + 1;
    return number === 1 ? name : `generation ${number} of ${name}`;
  }

  /** IDs may differ between runs, so a job goes by its kind, or by its parent and name. */
  async #name(id: string): Promise<string> {
    const known = this.#names.get(id);
    if (known !== undefined) return known;
    const { parent, provenance, identity } = await this.#read(id);
    let name = identity.kind;
    if (parent) name = `${await this.#name(provenance.caused_by?.process_id ?? "")}>${parent.name ?? ""}`;
    // Another poll may have named it meanwhile.
    if (this.#names.has(id)) return this.#name(id);
    const number = (this.#namesakes.get(name) ?? 0) + 1;
    this.#namesakes.set(name, number);
    if (number > 1) name += `#${number}`;
    this.#names.set(id, name);
    return name;
  }

  /** Brings about at once what would take the node 30 seconds. */
  async #die(): Promise<void> {
    try {
      await Promise.allSettled(this.#inFlight);
      const worker = { id: "killed", kinds: ["killed"] };
      await this.#node.call("HeartbeatJobs", { worker, leases: [...this.#leases.values()], lease_ms: 1 });
      for (const id of this.#leases.keys()) await this.#wakeIfUnconfirmed(id);
    } finally {
      this.#stop();
    }
  }

  async #wakeIfUnconfirmed(id: string): Promise<void> {
    if (!(await this.#read(id)).runs?.parked?.provisional) return;
    // The test may have just canceled it.
    await this.#node.call("UpdateProcess", { process_id: id, not_before: {} }).catch(() => undefined);
  }

  /** Lets the worker shut down without storing anything. */
  async #respondToDead(request: Request): Promise<Reply> {
    if (request.method === "PollJobs") return ok({ attempts: [], workflows: true });
    const parts = request.fields.attempts ?? request.fields.leases;
    if (parts) return ok({ statuses: parts.map(() => ({ state: "lost" })) });
    return this.#forward(request); // its leases are over
  }

  #read(id: string): Promise<ProcessRecord> {
    return this.#node.call("GetProcess", { process_id: id });
  }
}

function keyOf(lease: wire.Lease): string {
  return `${lease.fencing_token} ${lease.job_id}`;
}

function ok(message: object): Reply {
  return { status: 200, body: stringify(message) };
}
