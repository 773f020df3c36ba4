// Chooses the node for requests, and abandons those that wait for a silent one. ADR 0055 has the rule.
import { follow, sharedController } from "../runtime/aborts.js";
import { clearTimeout, hasRealTimers, setTimeout } from "../runtime/real-timers.js";
import { patientTimeout } from "../runtime/time.js";
import { neutralContext } from "../runtime/timers.js";
import { parse } from "../values/json.js";
import type { AnswerInfo } from "../values/wire.js";
import type { Connection } from "./connection.js";
import { type Dial, Pool, type Reply } from "./pool.js";

const tickMs = 125;
const silenceMs = 500;
const longPollSilenceMs = 3000;
const probeIntervalMs = 250;
const probeTimeoutMs = 2000;
/** A request that its caller has given up is watched until it is this old. */
const givenUpMs = 3000;
const leaderlessMs = 1000;
const maxAsking = 2;

/** The index of an address, and the connections to use. `peer` is the IP address that a probe has reached. */
export interface Route {
  node: number;
  pool: Pool;
  peer?: string;
}

/** A request whose response has not begun. */
export interface Pending extends Dial {
  node: number;
  sentAt: number;
  patienceMs: number;
  /** How many changes of leader the client had seen when it sent the request. */
  elections: number;
  abandonAt: number;
  abandon: () => void;
}

/** The probes for one address, which last while a request to that address is overdue. */
interface Check {
  node: number;
  peer: string | undefined;
  startedAt: number;
  probing: boolean;
  /** The addresses that have been asked who leads, and have not responded yet. */
  asking: number[];
  ended: AbortController;
}

type SendProbe = (route: Route, dial: Dial, signal: AbortSignal) => Promise<Reply>;

export class Failover {
  route: Route;
  readonly #connection: Connection;
  readonly #sendProbe: SendProbe;
  readonly #pending = new Set<Pending>();
  readonly #checks = new Map<number, Check>();
  readonly #respondedAt = new Map<number, number>();
  /** The connection of each address's latest probe, which saves the next probe a handshake. */
  readonly #idle = new Map<number, Route>();
  /** The address that a failure has led to, until it responds. Even a long poll does not wait long there. */
  #untried: number | undefined;
  /** Stands in for a request that its caller has given up, or impatient callers would never leave a node. */
  #givenUp: Pending | undefined;
  #leader: AnswerInfo | undefined;
  #elections = 0;
  #rotation = 0;
  /** Advances only with the ticks, so that a blocked event loop does not look like a silent node. */
  #now = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(connection: Connection, sendProbe: SendProbe) {
    this.route = { node: 0, pool: new Pool(connection) };
    this.#connection = connection;
    this.#sendProbe = sendProbe;
  }

  /** Watches a request on the current route, until `unwatch`. `waitMs` is how long the node may hold it. */
  watch(waitMs: number, abandon: () => void): Pending {
    const { node } = this.route;
    const patienceMs = Math.min(silenceMs + waitMs, longPollSilenceMs);
    const pending = { node, sentAt: this.#now, patienceMs, elections: this.#elections, abandonAt: Infinity, abandon };
    this.#pending.add(pending);
    if (!this.#timer && hasRealTimers && !this.#connection.checking) this.#schedule();
    return pending;
  }

  /** Takes a request that its caller is about to abort. A long poll is silent anyway, and does not count. */
  giveUp(pending: Pending): void {
    if (this.#givenUp || pending.patienceMs > silenceMs) return;
    if (!this.#pending.has(pending) || pending.node !== this.route.node) return;
    // Ending the probes lets a process exit that has nothing else to do.
    this.unwatch(pending);
    this.#givenUp = this.watch(0, () => this.unwatch(this.#givenUp));
    this.#givenUp.sentAt = pending.sentAt;
    // A closed socket no longer has an address.
    this.#givenUp.socket = { connecting: false, remoteAddress: pending.socket?.remoteAddress };
  }

  unwatch(pending: Pending | undefined): void {
    if (pending === this.#givenUp) this.#givenUp = undefined;
    if (!pending || !this.#pending.delete(pending) || this.#pending.size > 0) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    for (const check of this.#checks.values()) this.#end(check);
  }

  responded(node: number, answer?: AnswerInfo): void {
    this.#respondedAt.set(node, this.#now);
    if (this.#untried === node) this.#untried = undefined;
    if (this.#givenUp?.node === node) this.unwatch(this.#givenUp);
    if (answer && hasLeader(answer)) this.#noteLeader(answer);
  }

  /** Sends later requests to the next address, unless another failure has already done that. */
  failed(node: number): void {
    if (this.route.node !== node) return;
    this.#untried = (node + 1) % this.#connection.nodes.length;
    // A lone address may be a load balancer's, which can give every new connection to the frozen node.
    const probed = this.#untried === node ? this.#idle.get(node) : undefined;
    if (probed) this.#idle.delete(node);
    this.route = probed ?? { node: this.#untried, pool: this.route.pool };
  }

  #noteLeader(answer: AnswerInfo): void {
    const known = this.#leader?.cluster_id === answer.cluster_id ? this.#leader : undefined;
    // Some responses name the leader without a term.
    const elected = known?.term && answer.term ? answer.term > known.term : answer.leader_id !== known?.leader_id;
    if (elected && known) this.#elections++;
    if (elected || !known?.term) this.#leader = answer;
  }

  #schedule(): void {
    this.#timer = neutralContext.runInAsyncScope(() => setTimeout(() => this.#tick(), tickMs).unref());
  }

  #tick(): void {
    this.#now += tickMs;
    this.#schedule();
    if (this.#givenUp && this.#now - this.#givenUp.sentAt > givenUpMs) this.unwatch(this.#givenUp);
    const overdue = new Map<number, Pending>();
    for (const pending of this.#pending) {
      if (this.#now >= pending.abandonAt) pending.abandon();
      else if (!overdue.has(pending.node) && this.#isOverdue(pending)) overdue.set(pending.node, pending);
    }
    for (const check of this.#checks.values()) if (!overdue.has(check.node)) this.#end(check);
    for (const [node, { socket }] of overdue) {
      const check = this.#checks.get(node) ?? this.#begin(node, socket?.remoteAddress);
      const ageMs = this.#now - check.startedAt;
      if (ageMs % probeIntervalMs !== 0) continue;
      if (!check.probing) void this.#probeSilent(check);
      if (ageMs < silenceMs) continue;
      // A lone address may be a load balancer's, or a name of several nodes.
      const { nodes } = this.#connection;
      for (const other of nodes.keys()) if (other !== node || nodes.length === 1) void this.#askWhoLeads(check, other);
    }
  }

  #isOverdue({ node, sentAt, patienceMs, elections, abandonAt, socket }: Pending): boolean {
    if (abandonAt < Infinity) return false;
    // Behind a load balancer, the responses to other requests may come from another node.
    if (elections < this.#elections) return this.#now - sentAt > silenceMs;
    const quietMs = this.#now - Math.max(sentAt, this.#respondedAt.get(node) ?? 0);
    return quietMs > (node === this.#untried || socket?.connecting ? silenceMs : patienceMs);
  }

  #begin(node: number, peer: string | undefined): Check {
    const check = { node, peer, startedAt: this.#now, probing: false, asking: [], ended: sharedController() };
    this.#checks.set(node, check);
    return check;
  }

  #end(check: Check): void {
    this.#checks.delete(check.node);
    check.ended.abort();
  }

  /** Probes the IP address at which the request waits, even if the name has moved since. */
  async #probeSilent(check: Check): Promise<void> {
    const { node, peer } = check;
    const reusable = this.#idle.get(node)?.peer === peer;
    const route = this.#takeRoute(node, reusable, this.route.pool.rotation);
    check.probing = true;
    const report = await this.#probe(check, route, { address: peer });
    check.probing = false;
    if (!report || (report.answer && !hasLeader(report.answer))) return;
    this.responded(node, report.answer);
    this.#abandon(node, route, silenceMs, () => false);
    this.#end(check);
  }

  async #askWhoLeads(check: Check, other: number): Promise<void> {
    // Probes would otherwise pile up at a second silent node.
    if (other !== check.node && check.asking.filter((node) => node === other).length >= maxAsking) return;
    const route = this.#takeRoute(other, other !== check.node, ++this.#rotation);
    check.asking.push(other);
    const { answer, nodeId } = (await this.#probe(check, route, {})) ?? {};
    check.asking.splice(check.asking.indexOf(other), 1);
    if (!answer || !hasLeader(answer)) return;
    this.#noteLeader(answer);
    const silent = (this.#respondedAt.get(check.node) ?? -Infinity) < check.startedAt;
    const elsewhere = other !== check.node || (check.peer && route.peer && route.peer !== check.peer);
    // The silent node's ID is unknown, but that node does not lead if the leader responds elsewhere.
    const follower = silent && Boolean(elsewhere) && nodeId === answer.leader_id;
    this.#abandon(check.node, route, 0, ({ socket }) => follower && socket?.remoteAddress === check.peer);
  }

  /** Abandons the requests that predate an election, are not connected or are lost, in favor of a probe's route. */
  #abandon(node: number, route: Route, graceMs: number, isLost: (pending: Pending) => boolean): void {
    for (const pending of this.#pending) {
      if (pending.node !== node || pending.abandonAt < Infinity) continue;
      const unreachable = pending.socket?.connecting && this.#now - pending.sentAt > silenceMs;
      if (pending.elections === this.#elections && !unreachable && !isLost(pending)) continue;
      pending.abandonAt = this.#now + graceMs;
      if (graceMs === 0) pending.abandon();
      if (this.route === route) continue;
      // The old connections may all be dead, and a new one might reach the silent node again.
      this.route.pool.close();
      this.route = route;
      this.#idle.delete(route.node);
    }
  }

  #takeRoute(node: number, reuse: boolean, rotation: number): Route {
    const route = reuse ? this.#idle.get(node) : undefined;
    if (route) this.#idle.delete(node);
    return route ?? { node, pool: new Pool(this.#connection, rotation) };
  }

  /** Returns undefined without a response of this cluster. A gateway's response is a report without an answer. */
  async #probe(check: Check, route: Route, dial: Dial): Promise<{ answer?: AnswerInfo; nodeId?: string } | undefined> {
    const controller = follow([check.ended.signal]);
    const cancelTimeout = patientTimeout(probeTimeoutMs, () => controller.abort());
    try {
      const reply = await this.#sendProbe(route, dial, controller.signal);
      route.peer = dial.socket?.remoteAddress;
      const body = await reply.body().catch(() => "{}");
      controller.signal.throwIfAborted();
      this.#idle.get(route.node)?.pool.close();
      this.#idle.set(route.node, route);
      if (reply.status !== 200 || !reply.answer) return {};
      if (this.#leader && this.#leader.cluster_id !== reply.answer.cluster_id) return undefined;
      return { answer: reply.answer, nodeId: (parse(body.toString()) as { node_id?: string }).node_id };
    } catch {
      route.pool.close();
      return undefined;
    } finally {
      cancelTimeout();
      controller.dispose();
    }
  }
}

/** The error of a forwarded call has no cluster ID, and names the leader that has not responded. */
function hasLeader({ cluster_id, leader_id, last_contact_ms = 0 }: AnswerInfo): boolean {
  return Boolean(cluster_id && leader_id) && last_contact_ms < leaderlessMs;
}
