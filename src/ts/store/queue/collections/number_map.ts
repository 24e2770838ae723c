import { mix } from '../digests.js';

const SLOTS_MIN = 4;
/** The estimated memory of an entry in a `NumberMap`. */
export const ENTRY_BYTES = 32;
/** A smaller table never shrinks, so that a count that goes up and down allocates nothing. */
const SHRINKING_SLOTS_MIN = 4_096;
/** A larger map is divided into shards, so that no single resize blocks the event loop. */
const SINGLE_SHARD_COUNT_MAX = 32_768;
const SHARDS = 256;

/** The type of the array that holds a map's keys and values. */
type SlotArray = Float64ArrayConstructor | Int32ArrayConstructor;

/**
 * A map from positive safe integers to numbers other than 0. It lives outside the JavaScript heap, and an entry takes
 * 21 to 43 bytes. It cannot be iterated, because the order of its entries differs between replicas.
 */
export class NumberMap {
  size = 0;
  readonly #SlotArray: SlotArray;
  #shards: Shard[];

  /** With `Int32Array`, keys and values are signed 32-bit integers, and an entry takes half the memory. */
  constructor(SlotArray: SlotArray = Float64Array) {
    this.#SlotArray = SlotArray;
    this.#shards = [new Shard(SlotArray)];
  }

  /** The value of a key, or 0 if there is none. */
  get(key: number): number {
    if (this.size === 0) return 0;
    const hash = hashOf(key);
    return this.#shardOf(hash).get(key, hash);
  }

  /** Sets the value of a key. The value 0 removes the key. */
  set(key: number, value: number): void {
    const hash = hashOf(key);
    const shard = this.#shardOf(hash);
    const before = shard.count;
    if (value === 0) shard.delete(key, hash);
    else shard.set(key, value, hash);
    this.size += shard.count - before;
    if (this.#shards.length === 1 && this.size > SINGLE_SHARD_COUNT_MAX) this.#reshard(SHARDS);
    else if (this.#shards.length > 1 && this.size < SHARDS) this.#reshard(1);
  }

  #shardOf(hash: number): Shard {
    return this.#shards[(hash >>> 24) & (this.#shards.length - 1)] ?? new Shard(this.#SlotArray);
  }

  #reshard(count: number): void {
    const old = this.#shards;
    this.#shards = Array.from({ length: count }, () => new Shard(this.#SlotArray));
    for (const { slots } of old) copyEntries(slots, (hash) => this.#shardOf(hash));
  }
}

/** A hash table with linear probing. Each slot is a key and its value, and the key 0 marks a free slot. */
class Shard {
  count = 0;
  slots: Float64Array | Int32Array;
  readonly #SlotArray: SlotArray;

  constructor(SlotArray: SlotArray) {
    this.#SlotArray = SlotArray;
    this.slots = new SlotArray(2 * SLOTS_MIN);
  }

  get(key: number, hash: number): number {
    return this.slots[this.#find(key, hash) + 1] ?? 0;
  }

  set(key: number, value: number, hash: number): void {
    const at = this.#find(key, hash);
    if (this.slots[at] === 0) this.count += 1;
    this.slots[at] = key;
    this.slots[at + 1] = value;
    if (8 * this.count > 3 * this.slots.length) this.#resize(2 * this.slots.length);
  }

  delete(key: number, hash: number): void {
    const { slots } = this;
    const mask = slots.length - 1;
    let gap = this.#find(key, hash);
    if (slots[gap] === 0) return;
    // Later entries move into the gap unless that would put them before the slot of their hash.
    for (let at = (gap + 2) & mask; slots[at] !== 0; at = (at + 2) & mask) {
      const other = slots[at] ?? 0;
      if (((at - (hashOf(other) << 1)) & mask) < ((at - gap) & mask)) continue;
      slots[gap] = other;
      slots[gap + 1] = slots[at + 1] ?? 0;
      gap = at;
    }
    slots[gap] = 0;
    slots[gap + 1] = 0;
    this.count -= 1;
    if (slots.length > 2 * SHRINKING_SLOTS_MIN && 16 * this.count < slots.length) this.#resize(slots.length / 2);
  }

  /** The index of the slot that holds the key, or else of the free slot where it belongs. */
  #find(key: number, hash: number): number {
    const { slots } = this;
    const mask = slots.length - 1;
    let at = (hash << 1) & mask;
    while (slots[at] !== key && slots[at] !== 0) at = (at + 2) & mask;
    return at;
  }

  #resize(length: number): void {
    const old = this.slots;
    this.slots = new this.#SlotArray(length);
    this.count = 0;
    copyEntries(old, () => this);
  }
}

function copyEntries(slots: Shard['slots'], targetOf: (hash: number) => Shard): void {
  for (let at = 0; at < slots.length; at += 2) {
    const key = slots[at] ?? 0;
    if (key === 0) continue;
    const hash = hashOf(key);
    targetOf(hash).set(key, slots[at + 1] ?? 0, hash);
  }
}

function hashOf(key: number): number {
  return mix((key | 0) ^ Math.imul((key / 2 ** 32) | 0, 0x9e37_79b1));
}
