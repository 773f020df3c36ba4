// The items and slots of a map. An item that has failed has freed its slot for later items. So when a continue
// withdraws that failure, the item frees its slot at the same turn, and is held until it has one again.

/** Identifies the value of an item. The digest is empty if the value has no JSON. */
export interface Identity {
  readonly digest: string;
  /** A deploy may change the fields of `data`, and an `instance`, such as a client, may change at any time. */
  readonly kind: "scalar" | "data" | "instance";
}

export class Item {
  readonly index: number;
  readonly #slots: Slots;
  /** The turn since which it lacks its slot, or 0. */
  withdrawnAt = 0;
  #resumedMs = 0;

  constructor(slots: Slots, index: number) {
    this.#slots = slots;
    this.index = index;
  }

  /** The digests of the item and of those around it, innermost first. */
  get digests(): string[] {
    const { identities, outer } = this.#slots;
    return [identities[this.index]?.digest ?? "", ...(outer?.digests ?? [])];
  }

  /** Reports whether the recorded digests are those of `another` item, or of one that may only have `changed`. */
  compare([recorded, ...rest]: string[]): "another" | "changed" | undefined {
    const { identities, outer } = this.#slots;
    const { digest, kind } = identities[this.index] as Identity;
    const ofOuter = outer?.compare(rest);
    if (!recorded || !digest || recorded === digest) return ofOuter;
    if (kind === "scalar" || identities.some((other) => other.digest === recorded)) return "another";
    return ofOuter ?? (kind === "data" ? "changed" : undefined);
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
  readonly identities: readonly Identity[];
  readonly outer: Item | undefined;
  readonly running = new Set<Item>();
  /** The items that wait for their continue, and those that have had it and wait for a slot. */
  readonly held = new Set<Item>();
  readonly queued = new Set<Item>();
  readonly #limit: number;
  readonly #start: (item: Item) => boolean;
  #started = 0;

  /** `start` begins the next item, and returns false if there is none. */
  constructor(
    workflow: Slots["workflow"],
    { scope, item: outer }: { scope: string; item?: Item },
    identities: readonly Identity[],
    limit: number,
    start: (item: Item) => boolean,
  ) {
    this.workflow = workflow;
    this.scope = scope;
    this.identities = identities;
    this.outer = outer;
    this.#limit = limit;
    this.#start = start;
  }

  fill(): void {
    while (this.running.size < this.#limit) {
      const [queued] = this.queued;
      const item = queued ?? new Item(this, this.#started++);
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
