import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { Heap } from '../collections/heap.js';

/** Stands in place of a tenant's hash for the hold of a whole group. */
export const WHOLE_GROUP = -1;

interface Hold {
  readonly tenant_hash: number;
  /** By the Paxos group's clock. */
  until_ms: number;
  /** The messages whose postponements have started or extended it. All of them were in flight at its start. */
  readonly ids: number[];
  heap_index: number;
}

/** The holds of one group in one partition. A hold stops the deliveries of a tenant, or all of them, until a time. */
export class Holds {
  readonly #by_tenant = new Map<number, Hold>();
  readonly #by_end = new Heap<Hold>({ isBefore: endsBefore, moved: noteIndex });

  get count(): number {
    return this.#by_tenant.size;
  }

  /** The number of holds without that of the whole group. */
  get tenant_count(): number {
    return this.count - Number(this.has(WHOLE_GROUP));
  }

  /** The hold that ends first. */
  get first(): Readonly<Hold> | undefined {
    return this.#by_end.first;
  }

  has(tenant_hash: number): boolean {
    return this.count > 0 && this.#by_tenant.has(tenant_hash);
  }

  /** When both a tenant's hold and that of the whole group have ended, or 0 if there is neither. */
  endFor(tenant_hash: number): number {
    return Math.max(this.endOf(tenant_hash), this.endOf(WHOLE_GROUP));
  }

  /** When one hold ends, or 0 if it does not exist. */
  endOf(tenant_hash: number): number {
    return this.#by_tenant.get(tenant_hash)?.until_ms ?? 0;
  }

  /** The messages that were postponed with one of the holds. */
  postponedIds(): number[] {
    return [...this.#by_tenant.values()].flatMap(({ ids }) => ids);
  }

  /** Adds a hold for a postponed message, or makes it longer. */
  extend(tenant_hash: number, until_ms: number, id: number): void {
    const hold = this.#by_tenant.get(tenant_hash) ?? { tenant_hash, until_ms, ids: [], heap_index: 0 };
    this.delete(tenant_hash);
    hold.until_ms = Math.max(hold.until_ms, until_ms);
    hold.ids.push(id);
    this.#by_tenant.set(tenant_hash, hold);
    this.#by_end.add(hold);
  }

  delete(tenant_hash: number): void {
    const hold = this.#by_tenant.get(tenant_hash);
    if (hold !== undefined) this.#by_end.removeAt(hold.heap_index);
    this.#by_tenant.delete(tenant_hash);
  }

  /** Moves the end of every hold by the same time, which keeps their order. */
  shift(by_ms: number): void {
    for (const hold of this.#by_tenant.values()) hold.until_ms += by_ms;
  }

  /** Writes `count u32 | count x (tenant's hash f64, end f64, ids u32, ids x f64)`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.count);
    for (const { tenant_hash, until_ms, ids } of this.#by_tenant.values()) {
      writer.reserve(20 + 8 * ids.length);
      writer.f64(tenant_hash).f64(until_ms).u32(ids.length);
      for (const id of ids) writer.f64(id);
    }
  }

  /** Reads what `encode` has written, as arguments of `extend`. Throws LOG_CORRUPT. */
  static *read(reader: SectionReader): Generator<[tenant_hash: number, until_ms: number, id: number]> {
    for (let left = reader.u32(); left > 0; left -= 1) {
      const [tenant_hash, until_ms] = [reader.f64(), reader.f64()];
      for (let ids = reader.u32(); ids > 0; ids -= 1) yield [tenant_hash, until_ms, reader.f64()];
    }
  }
}

/** A command may end only some of the due holds, so all replicas must agree on their order. */
function endsBefore(one: Hold, other: Hold): boolean {
  return (one.until_ms - other.until_ms || one.tenant_hash - other.tenant_hash) < 0;
}

function noteIndex(hold: Hold, index: number): void {
  hold.heap_index = index;
}
