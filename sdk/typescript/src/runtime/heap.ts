interface Entry<Item> {
  readonly item: Item;
  readonly key: number;
  /** Orders the items with equal keys. */
  readonly tie: number;
  index: number;
}

/** A priority queue whose items can be moved and deleted. The lowest key comes first. */
export class Heap<Item> {
  readonly #tree: Entry<Item>[] = [];
  readonly #entries = new Map<Item, Entry<Item>>();
  #added = 0;
  /** A field rather than a getter, because every step reads it a dozen times. */
  first: Entry<Item> | undefined;

  /** A tie goes to the item that was added first. */
  set(item: Item, key: number): void {
    const old = this.#entries.get(item);
    const entry = { item, key, tie: old?.tie ?? this.#added++, index: 0 };
    this.#entries.set(item, entry);
    this.#sift(entry, old?.index ?? this.#tree.length);
    this.first = this.#tree[0];
  }

  delete(item: Item): void {
    const entry = this.#entries.get(item);
    if (!entry) return;
    this.#entries.delete(item);
    const last = this.#tree.pop();
    if (last && last !== entry) this.#sift(last, entry.index);
    this.first = this.#tree[0];
  }

  /** Puts an entry at an index, and moves it up or down until the tree is in order. */
  #sift(entry: Entry<Item>, index: number): void {
    const tree = this.#tree;
    tree[index] = entry;
    entry.index = index;
    const parent = index > 0 ? tree[(index - 1) >> 1] : undefined;
    const [left, right] = [tree[2 * index + 1], tree[2 * index + 2]];
    const child = left && right && this.#precedes(right, left) ? right : left;
    if (parent && this.#precedes(entry, parent)) this.#swap(entry, parent);
    else if (child && this.#precedes(child, entry)) this.#swap(entry, child);
  }

  #swap(entry: Entry<Item>, other: Entry<Item>): void {
    const { index } = other;
    this.#tree[entry.index] = other;
    other.index = entry.index;
    this.#sift(entry, index);
  }

  #precedes(a: Entry<Item>, b: Entry<Item>): boolean {
    return a.key === b.key ? a.tie < b.tie : a.key < b.key;
  }
}
