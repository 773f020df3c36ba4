// Decides when the items of a map start. An item that has failed outside its steps has left its slot to the later
// ones. If it gets further in a strict replay, it has to wait for their recorded calls, so they start beyond the
// limit. Spec 9.12.
import type { Order } from "./order.js";

/** An item that has started. */
export interface MapItem {
  readonly slots: MapSlots;
  /** How many of its calls are pending, and the position of the latest one in the trace. */
  calls: number;
  position: number;
}

export class MapSlots {
  readonly #scope: string;
  readonly #order: Order;
  readonly #limit: number;
  readonly #addLane: () => void;
  /** The item of the same function that has called the map. */
  readonly outer: MapItem | undefined;
  readonly running = new Set<MapItem>();
  /** The running items with a new call that is held. */
  readonly #held = new Set<MapItem>();
  readonly #onRelease: (() => void)[] = [];
  started = 0;

  constructor(scope: string, order: Order, limit: number, outer: MapItem | undefined, addLane: () => void) {
    this.#scope = scope;
    this.#order = order;
    this.#limit = limit;
    this.outer = outer;
    this.#addLane = addLane;
  }

  get full(): boolean {
    return this.running.size >= this.#limit;
  }

  acquire(): MapItem {
    const item = { slots: this, calls: 0, position: 0 };
    this.running.add(item);
    this.started++;
    return item;
  }

  release(item: MapItem): void {
    this.running.delete(item);
    this.#held.delete(item);
    for (const resolve of this.#onRelease.splice(0)) resolve();
  }

  hold(item: MapItem): void {
    if (this.running.has(item)) this.#held.add(item);
  }

  /** Ends the hold of an item as soon as the map is within its limit. */
  async resume(item: MapItem): Promise<void> {
    while (this.#held.has(item) && this.running.size - this.#held.size >= this.#limit) {
      await new Promise<void>((resolve) => this.#onRelease.push(resolve));
    }
    this.#held.delete(item);
  }

  /** Starts another item if a strict replay needs its call, and no slot can become free. Reports whether it has. */
  unblock(): boolean {
    const { missing, strict } = this.#order;
    if (!missing || !strict || !this.full || !this.#isUnstarted(missing.path)) return false;
    const items = [...this.running];
    const blocked = items.every((item) => item.calls > 0 || this.#held.has(item));
    if (!blocked || !items.some((item) => item.position > missing.position)) return false;
    const before = this.started;
    this.#addLane();
    return this.started > before;
  }

  #isUnstarted(path: string): boolean {
    const prefix = `${this.#scope}/`;
    return path.startsWith(prefix) && parseInt(path.slice(prefix.length)) >= this.started;
  }
}

/** Returns an item, and then those around it. */
export function itemsAround(item: MapItem | undefined): MapItem[] {
  return item ? [item, ...itemsAround(item.slots.outer)] : [];
}
