// The node retains the timers, signal waits and children of a wide workflow, whose requests have only the changes.
// See docs/spec/job-api.md#retained-waits.
import type * as wire from "../values/wire.js";
import type { Call, Waiter } from "./calls.js";

export class RetainedWaits {
  /** The open steps and questions, which the node does not retain. */
  readonly others = new Set<Call>();
  /** By the number of the waiter and the path of the call. */
  readonly #all = new Map<string, wire.RetainedWait>();
  readonly #added = new Set<wire.RetainedWait>();
  readonly #removed: number[] = [];
  #lastId = 0;

  constructor(open: Iterable<Call>) {
    for (const call of open) for (const waiter of call.waiters) this.add(call, waiter);
  }

  get size(): number {
    return this.#all.size;
  }

  get changed(): boolean {
    return this.#added.size > 0 || this.#removed.length > 0;
  }

  add(call: Call, { number, isGroup, settle }: Waiter): void {
    const key = `${number} ${call.path}`;
    if (call.type === "step" || call.type === "question") {
      this.others.add(call);
    } else if (!this.#all.has(key)) {
      const wait = { id: ++this.#lastId, path: call.path, ...(isGroup && { group: number, settle }) };
      this.#all.set(key, wait);
      this.#added.add(wait);
    }
  }

  remove(call: Call, { number }: Waiter): void {
    const key = `${number} ${call.path}`;
    const wait = this.#all.get(key);
    this.others.delete(call);
    this.#all.delete(key);
    if (wait && !this.#added.delete(wait)) this.#removed.push(wait.id);
  }

  /** Returns the changes since the status with this token, or all waits if it is empty. */
  takeChanges(token: string): wire.WaitChanges {
    const added = [...(token ? this.#added : this.#all.values())];
    this.#added.clear();
    return { token, added, removed: this.#removed.splice(0) };
  }
}
