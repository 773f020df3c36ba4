// The slots of a map. An item that has failed has freed its slot for later items. So when a continue withdraws that
// failure, the item frees its slot at the same turn, and is held until it has one again.

export class Item {
  readonly #slots: Slots;
  /** The turn since which it lacks its slot, or 0. */
  withdrawnAt = 0;
  #resumedMs = 0;

  constructor(slots: Slots) {
    this.#slots = slots;
  }

  get held(): boolean {
    return this.withdrawnAt > 0 || this.#slots.outer?.held === true;
  }

  /** The item's timeouts count from no earlier than this time. */
  get resumedMs(): number {
    return Math.max(this.#resumedMs, this.#slots.outer?.resumedMs ?? 0);
  }

  /** Reports whether it has one of these slots, or runs inside an item that has. */
  runsIn(slots: Slots): boolean {
    return slots.running.has(this) || (this.withdrawnAt === 0 && this.#slots.outer?.runsIn(slots) === true);
  }

  /** Returns the path of a call for each map around it, without the index of its item in that map. */
  patternsOf(path: string): string[] {
    const { scope, outer } = this.#slots;
    return [scope + path.slice(scope.length).replace(/\d+/, ""), ...(outer?.patternsOf(path) ?? [])];
  }

  hold(turn: number): void {
    if (!this.#slots.running.delete(this)) return;
    this.withdrawnAt = turn;
    this.#slots.held.add(this);
    this.#slots.workflow.heldItems.add(this);
    this.#slots.fill();
  }

  resume(): void {
    if (this.withdrawnAt > 0) this.#resumedMs = this.#slots.workflow.nowMs;
    this.withdrawnAt = 0;
    this.#slots.workflow.heldItems.delete(this);
    this.#slots.queued.delete(this);
    this.#slots.running.add(this);
  }

  finish(): void {
    this.resume(); // a branch may outlive the item
    this.#slots.running.delete(this);
    this.#slots.held.delete(this);
    this.#slots.fill();
  }
}

export class Slots {
  readonly workflow: { readonly nowMs: number; readonly heldItems: Set<Item> };
  readonly scope: string;
  readonly outer: Item | undefined;
  readonly running = new Set<Item>();
  /** The items that wait for their continue, and those that have had it and wait for a slot. */
  readonly held = new Set<Item>();
  readonly queued = new Set<Item>();
  readonly #limit: number;
  readonly #start: (item: Item) => boolean;

  /** `start` begins the next item, and returns false if there is none. */
  constructor(
    workflow: Slots["workflow"],
    scope: string,
    limit: number,
    outer: Item | undefined,
    start: (item: Item) => boolean,
  ) {
    this.workflow = workflow;
    this.scope = scope;
    this.outer = outer;
    this.#limit = limit;
    this.#start = start;
  }

  fill(): void {
    while (this.running.size < this.#limit) {
      const [queued] = this.queued;
      const item = queued ?? new Item(this);
      if (!queued && !this.#start(item)) break;
      item.resume();
    }
    const [held] = this.held;
    if (held && this.running.size === 0) this.outer?.hold(held.withdrawnAt); // here the whole map had failed
  }

  /** Applies a continue. */
  requeue(turns: Set<number>): void {
    for (const item of this.held) {
      if (!turns.has(item.withdrawnAt)) continue;
      this.held.delete(item);
      this.queued.add(item);
    }
  }
}
