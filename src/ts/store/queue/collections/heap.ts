/** The order of the items in a {@link Heap}. */
export interface HeapOrder<Item> {
  isBefore(one: Item, other: Item): boolean;
  /** Is told the new index of an item, which `removeAt` needs. */
  moved(item: Item, index: number): void;
}

/** The order of a heap of numbers from which only the lowest is removed. */
export const ASCENDING: HeapOrder<number> = { isBefore: (one, other) => one < other, moved: () => undefined };

/** A binary min-heap whose items can be removed anywhere. */
export class Heap<Item> {
  readonly #items: Item[] = [];
  readonly #order: HeapOrder<Item>;

  constructor(order: HeapOrder<Item>) {
    this.#order = order;
  }

  get size(): number {
    return this.#items.length;
  }

  get first(): Item | undefined {
    return this.#items[0];
  }

  /** In no particular order. */
  values(): Iterable<Item> {
    return this.#items.values();
  }

  add(item: Item): void {
    this.#place(item, this.size);
  }

  /** Removes an item without comparing it, so its rank may have changed since it was added. */
  removeAt(index: number): void {
    const last = this.#items.pop();
    if (last !== undefined && index < this.size) this.#place(last, index);
  }

  clear(): void {
    this.#items.length = 0;
  }

  /** Fills the gap at `start` with an item, and moves it up or down until the heap is in order. */
  #place(item: Item, start: number): void {
    const items = this.#items;
    const order = this.#order;
    let at = start;
    while (at > 0) {
      const above = (at - 1) >>> 1;
      const parent = items[above];
      if (parent === undefined || !order.isBefore(item, parent)) break;
      this.#put(parent, at);
      at = above;
    }
    for (let below = 2 * at + 1; at >= start && below < items.length; below = 2 * at + 1) {
      const left = items[below];
      const right = below + 1 < items.length ? items[below + 1] : undefined;
      const takes_right = left !== undefined && right !== undefined && order.isBefore(right, left);
      const child = takes_right ? right : left;
      if (child === undefined || !order.isBefore(child, item)) break;
      this.#put(child, at);
      at = takes_right ? below + 1 : below;
    }
    this.#put(item, at);
  }

  #put(item: Item, index: number): void {
    this.#items[index] = item;
    this.#order.moved(item, index);
  }
}
