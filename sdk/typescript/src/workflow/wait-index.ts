// Lets a workflow with many open waits leave out of a request those that cannot be ready first. Spec 17.4.
// What it knows of a wait is a lower bound, and the node still decides. So stale knowledge costs only a request.
import type { Journal } from "../jobs/journal.js";
import { displayPath, nameOf } from "../jobs/path.js";
import type * as wire from "../values/wire.js";
import type { Call, Waiter } from "./calls.js";
import { Heap } from "./heap.js";

const maxOffers = 90;
const maxSignalNames = 16;

interface Member {
  readonly call: Call;
  readonly lane: Lane;
  /** The older wait wins a tie. */
  readonly number: number;
  readonly waiters: Set<Waiter>;
}

/** A group, or else the waits for one timer, child or signal name, of which only the oldest can win. */
interface Lane {
  readonly members: Map<Call, Member>;
  readonly group: Pick<wire.Wait, "group" | "settle"> | undefined;
  /** How many of the members are children. */
  children: number;
  /** What the node has last said of it. */
  outlook?: wire.WaitOutlook;
}

function signalName({ path }: Call): string {
  return displayPath(nameOf(path));
}

function laneId(call: Call, waiter: Waiter): unknown {
  if (waiter.isGroup) return waiter;
  return call.type === "signal" ? signalName(call) : call;
}

function take<T>(items: Iterable<T>, count: number): T[] {
  const taken: T[] = [];
  for (const item of items) {
    if (taken.length === count) break;
    taken.push(item);
  }
  return taken;
}

function oldest({ members }: Lane): Member {
  return members.values().next().value as Member;
}

export class WaitIndex {
  /** The open steps and questions, which no request omits. */
  readonly others = new Set<Call>();
  /** There is news since the latest request. */
  changed = false;
  readonly #journal: Journal;
  readonly #open: ReadonlyMap<string, Call>;
  readonly #lanes = new Map<unknown, Lane>();
  /** The lanes that the next request has to list. */
  readonly #dirty = new Set<Lane>();
  /** The other lanes that lack no signal or child, by when they can be ready. */
  readonly #queue = new Heap<Lane, string>();
  readonly #withChildren = new Set<Lane>();
  /** For each signal name, how many members of each lane wait for it. */
  readonly #bySignal = new Map<string, Map<Lane, number>>();
  #listed: Member[] = [];
  #cursor = "";
  #added = 0;

  constructor(journal: Journal, open: ReadonlyMap<string, Call>) {
    this.#journal = journal;
    this.#open = open;
    for (const call of open.values()) for (const waiter of call.waiters) this.add(call, waiter);
  }

  add(call: Call, waiter: Waiter): void {
    if (call.type === "step" || call.type === "question") {
      this.others.add(call);
      return;
    }
    const id = laneId(call, waiter);
    const number = ++this.#added;
    const group = waiter.isGroup ? { group: number, settle: waiter.settle } : undefined;
    const lane: Lane = this.#lanes.get(id) ?? { members: new Map(), group, children: 0 };
    const member: Member = lane.members.get(call) ?? { call, lane, number, waiters: new Set() };
    if (member.waiters.size === 0) this.#count(member, 1);
    member.waiters.add(waiter);
    lane.members.set(call, member);
    this.#lanes.set(id, lane);
  }

  remove(call: Call, waiter: Waiter): void {
    this.others.delete(call);
    const id = laneId(call, waiter);
    const member = this.#lanes.get(id)?.members.get(call);
    member?.waiters.delete(waiter);
    if (member?.waiters.size !== 0) return;
    this.#count(member, -1);
    member.lane.members.delete(call);
    if (member.lane.members.size > 0) return;
    this.#lanes.delete(id);
    this.#dirty.delete(member.lane);
  }

  #count({ call, lane }: Member, change: 1 | -1): void {
    this.#touch(lane);
    if (call.type === "child") {
      lane.children += change;
      if (lane.children > 0) this.#withChildren.add(lane);
      else this.#withChildren.delete(lane);
    } else if (call.type === "signal") {
      const name = signalName(call);
      const counts = this.#bySignal.get(name) ?? new Map<Lane, number>();
      counts.set(lane, (counts.get(lane) ?? 0) + change);
      if (counts.get(lane) === 0) counts.delete(lane);
      if (counts.size > 0) this.#bySignal.set(name, counts);
      else this.#bySignal.delete(name);
    }
  }

  #touch(lane: Lane): void {
    this.#queue.delete(lane);
    this.#dirty.add(lane);
    this.changed = true;
  }

  /** Returns the first waits of a request. One of them stands for the rest of the queue. */
  list(nowMs: number): { waits: wire.Wait[]; omitted: wire.Omitted } {
    this.#touchEarliest(nowMs);
    this.changed = false;
    const lanes = [...this.#dirty];
    this.#listed = lanes.flatMap((lane) =>
      lane.group ? take(lane.members.values(), lane.outlook?.divisible ? maxOffers : Infinity) : oldest(lane),
    );
    const rest = this.#queue.first;
    if (rest) this.#listed.push(oldest(rest.item));
    this.#listed.sort((a, b) => a.number - b.number);
    const waits = this.#listed.map(({ call: { path }, lane }) =>
      lane === rest?.item ? { path, not_before: rest.key } : { path, ...lane.group },
    );
    const signals = take(this.#bySignal.keys(), maxSignalNames);
    const children = lanes.filter((lane) => lane.children > 0).length < this.#withChildren.size;
    return { waits, omitted: { cursor: this.#cursor, signals, children } };
  }

  #touchEarliest(nowMs: number): void {
    for (let count = 0; count < maxOffers; count++) {
      const lane = this.#queue.first?.item;
      // Until a group is due, the placeholder serves as its timer.
      if (!lane || (lane.group && (lane.outlook?.ready_ms ?? 0) > nowMs)) return;
      this.#touch(lane);
      if (lane.group || lane.children === 0) return; // only single children are offered together
    }
  }

  /** Takes the response to the latest list, before any input. `rejected` says that an offer has not decoded. */
  note(outlook: wire.Outlook, rejected = false): void {
    this.#cursor = outlook.cursor ?? "";
    if (!this.#cursor) {
      for (const lane of this.#lanes.values()) {
        lane.outlook = undefined;
        this.#touch(lane);
      }
      return;
    }
    for (const wait of outlook.waits ?? []) {
      const member = this.#listed[wait.index ?? 0];
      if (!member) continue;
      member.lane.outlook = { ...wait, divisible: wait.divisible && !rejected };
      this.#dirty.delete(member.lane);
      if (!wait.missing) this.#queue.set(member.lane, wait.key ?? "", member.number);
    }
    for (const name of outlook.signals ?? []) this.#noteArrival(this.#bySignal.get(name)?.keys() ?? []);
    for (const id of outlook.children ?? []) this.#noteArrival(this.#lanesOfChild(id));
    for (const id of outlook.failed_children ?? []) this.#noteArrival(this.#lanesOfChild(id), true);
    if (outlook.needs_children && !this.changed) for (const lane of this.#withChildren) this.#touch(lane);
  }

  #lanesOfChild(id: string): Lane[] {
    const call = this.#open.get(this.#journal.childPaths.get(id) ?? "");
    return call ? [...call.waiters].flatMap((waiter) => this.#lanes.get(laneId(call, waiter)) ?? []) : [];
  }

  #noteArrival(lanes: Iterable<Lane>, failed = false): void {
    for (const lane of lanes) {
      if (!lane.outlook?.missing) continue;
      lane.outlook.missing--;
      if (lane.outlook.missing === 0 || (failed && !lane.group?.settle)) this.#touch(lane);
    }
  }
}
