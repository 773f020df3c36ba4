interface Entry<Item, Key> {
  readonly item: Item;
  readonly key: Key;
  /** Orders the items with equal keys. */
  readonly tie: number;
  index: number;
}

/** A priority queue whose items can be moved and deleted. The lowest key comes first. */
export class Heap<Item, Key extends number | string = number> {
  readonly #tree: Entry<Item, Key>[] = [];
  readonly #entries = new Map<Item, Entry<Item, Key>>();
  #added = 0;

  get first(): Entry<Item, Key> | undefined {
    return this.#tree[0];
  }

  /** By default, a tie goes to the item that was added first. */
  set(item: Item, key: Key, tie?: number): void {
    const old = this.#entries.get(item);
    const entry = { item, key, tie: tie ?? old?.tie ?? this.#added++, index: 0 };
    this.#entries.set(item, entry);
    this.#sift(entry, old?.index ?? this.#tree.length);
  }

  delete(item: Item): void {
    const entry = this.#entries.get(item);
    if (!entry) return;
    this.#entries.delete(item);
    const last = this.#tree.pop();
    if (last && last !== entry) this.#sift(last, entry.index);
  }

  /** Puts an entry at an index, and moves it up or down until the tree is in order. */
  #sift(entry: Entry<Item, Key>, index: number): void {
    const tree = this.#tree;
    tree[index] = entry;
    entry.index = index;
    const parent = index > 0 ? tree[(index - 1) >> 1] : undefined;
    const [left, right] = [tree[2 * index + 1], tree[2 * index + 2]];
    const child = left && right && this.#precedes(right, left) ? right : left;
    if (parent && this.#precedes(entry, parent)) this.#swap(entry, parent);
    else if (child && this.#precedes(child, entry)) this.#swap(entry, child);
  }

  #swap(entry: Entry<Item, Key>, other: Entry<Item, Key>): void {
    const { index } = other;
    this.#tree[entry.index] = other;
    other.index = entry.index;
    this.#sift(entry, index);
  }

  #precedes(a: Entry<Item, Key>, b: Entry<Item, Key>): boolean {
    return a.key === b.key ? a.tie < b.tie : a.key < b.key;
  }
}
