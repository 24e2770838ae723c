import { assert } from '../../../errors.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { type MessageRef, MessageSum, REF_BYTES, RefField } from './message_ref.js';
import { CHUNK_REFS_MAX, RefChunk } from './ref_chunk.js';

/** Identifies a collection of references within a partition, in CARRY commands. The last four belong to a group. */
export const TableId = { MESSAGES: 1, DELAYED: 2, UNSETTLED: 3, REDRIVEN: 4, DEAD: 5, REASONS: 6 } as const;

/** A collection of references whose records can be moved within the log. */
export interface Relocatable {
  /** The number and size of the referenced records. */
  readonly sum: MessageSum;
  /** The lowest instance that holds a referenced record, or Infinity if there is none. */
  firstInstance(): number;
  /** The references to records in instances below `instance`. */
  olderThan(instance: number): Iterable<MessageRef>;
  /** Points the reference with the position, id and checksum of `copy` to the location of `copy`, if it exists. */
  relocate(copy: RecordCopy): void;
}

/** A record that a CARRY command has written again, and the reference that it was read for. */
export type RecordCopy = Pick<MessageRef, 'position' | 'id' | 'instance' | 'offset' | 'checksum'>;

/**
 * A list of message references in ascending order of position. References are appended at the end, and can be removed
 * anywhere. They are stored in their snapshot encoding, so millions of them cost no JavaScript objects, and a snapshot
 * copies none of them. No result depends on how they are divided into chunks, which differs between replicas.
 */
export class MessageTable implements Relocatable {
  sum = new MessageSum();
  #chunks: RefChunk[] = [];

  get count(): number {
    return this.sum.count;
  }

  get first(): MessageRef | undefined {
    return this.#chunks[0]?.at(0);
  }

  append(ref: MessageRef): void {
    let chunk = this.#chunks.at(-1);
    assert(chunk === undefined || lastOf(chunk, RefField.position) < ref.position, 'positions increase');
    if (chunk === undefined || chunk.count === CHUNK_REFS_MAX) {
      chunk = new RefChunk();
      this.#chunks.push(chunk);
    }
    chunk.append(ref);
    this.sum.add(ref);
  }

  /** The reference at this position. */
  get(position: number): MessageRef | undefined {
    const ref = this.firstFrom(position);
    return ref?.position === position ? ref : undefined;
  }

  /** The first reference at or after this position. */
  firstFrom(position: number): MessageRef | undefined {
    return this.#firstWith(RefField.position, position);
  }

  /** The first reference whose time is at least `time_ms`. The times in the table must not decrease. */
  firstSince(time_ms: number): MessageRef | undefined {
    return this.#firstWith(RefField.time_ms, time_ms);
  }

  /** Iterates over the references at or after this position. The table must not change meanwhile. */
  *from(position: number): Generator<MessageRef> {
    for (const chunk of this.#chunks.slice(this.#chunkWith(RefField.position, position))) {
      for (let index = indexWith(chunk, RefField.position, position); index < chunk.count; index += 1) {
        yield chunk.at(index);
      }
    }
  }

  /** The references to a message. */
  withId(id: number): MessageRef[] {
    return this.withIds([id]);
  }

  /**
   * The references to some messages, in the order of their positions. The search reads each chunk at most once. Ids
   * usually follow positions, and then it skips most chunks.
   */
  withIds(ids: readonly number[]): MessageRef[] {
    const wanted = new Set(ids);
    const sorted = Float64Array.from(ids).sort();
    const found: MessageRef[] = [];
    for (const chunk of this.#chunks) {
      if (firstAtLeast(sorted, chunk.id_min) > chunk.id_max) continue;
      for (let index = 0; index < chunk.count; index += 1) {
        if (wanted.has(chunk.field(index, RefField.id))) found.push(chunk.at(index));
      }
    }
    return found;
  }

  /** The sum of the references before this position. */
  sumBefore(position: number): MessageSum {
    const sum = new MessageSum();
    for (const chunk of this.#chunks) {
      if (lastOf(chunk, RefField.position) < position) sum.merge(chunk.sum);
      else {
        const end = indexWith(chunk, RefField.position, position);
        for (let index = 0; index < end; index += 1) sum.add(chunk.at(index));
        break;
      }
    }
    return sum;
  }

  /** The sum of the references at or after this position. */
  sumFrom(position: number): MessageSum {
    return new MessageSum().merge(this.sum).merge(this.sumBefore(position), -1);
  }

  /** Removes the reference at this position, if there is one. */
  remove(position: number): void {
    const number = this.#chunkWith(RefField.position, position);
    const chunk = this.#chunks[number];
    if (chunk === undefined) return;
    const index = indexWith(chunk, RefField.position, position);
    const ref = chunk.at(index);
    if (ref.position !== position) return;
    this.sum.add(ref, -1);
    if (chunk.count === 1) this.#chunks.splice(number, 1);
    else chunk.remove(index);
  }

  /** Removes the references before this position. */
  removeBefore(position: number): void {
    for (const { sum } of this.#chunks.splice(0, this.#chunkWith(RefField.position, position))) this.sum.merge(sum, -1);
    const [chunk] = this.#chunks;
    while (chunk !== undefined && chunk.field(0, RefField.position) < position) {
      this.sum.add(chunk.at(0), -1);
      chunk.remove(0);
    }
  }

  clear(): void {
    this.#chunks = [];
    this.sum = new MessageSum();
  }

  firstInstance(): number {
    return this.#chunks.reduce((lowest, chunk) => Math.min(lowest, chunk.first_instance), Number.POSITIVE_INFINITY);
  }

  *olderThan(instance: number): Generator<MessageRef> {
    for (const chunk of this.#chunks) {
      if (chunk.first_instance >= instance) continue;
      for (let index = 0; index < chunk.count; index += 1) {
        if (chunk.field(index, RefField.instance) < instance) yield chunk.at(index);
      }
    }
  }

  relocate({ position, instance, offset, checksum }: RecordCopy): void {
    if (this.get(position)?.checksum !== checksum) return;
    const chunk = this.#chunks[this.#chunkWith(RefField.position, position)];
    chunk?.relocate(indexWith(chunk, RefField.position, position), instance, offset);
  }

  /** Writes `count u32 | count x reference`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.count);
    for (const chunk of this.#chunks) writer.attach(chunk.share());
  }

  /** Fills an empty table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= CHUNK_REFS_MAX) {
      const chunk = RefChunk.decode(reader.bytes(Math.min(left, CHUNK_REFS_MAX) * REF_BYTES));
      this.#chunks.push(chunk);
      this.sum.merge(chunk.sum);
    }
  }

  #firstWith(field: number, value: number): MessageRef | undefined {
    const chunk = this.#chunks[this.#chunkWith(field, value)];
    return chunk?.at(indexWith(chunk, field, value));
  }

  /** The number of the first chunk in which an ascending field reaches `value`. */
  #chunkWith(field: number, value: number): number {
    let low = 0;
    let high = this.#chunks.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const chunk = this.#chunks[middle];
      if (chunk !== undefined && lastOf(chunk, field) < value) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** The first of some ascending numbers that reaches `value`, or Infinity if none does. */
function firstAtLeast(sorted: Float64Array, value: number): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((sorted[middle] ?? 0) < value) low = middle + 1;
    else high = middle;
  }
  return sorted[low] ?? Number.POSITIVE_INFINITY;
}

function lastOf(chunk: RefChunk, field: number): number {
  return chunk.field(chunk.count - 1, field);
}

/** The index of the first reference of a chunk in which an ascending field reaches `value`. */
function indexWith(chunk: RefChunk, field: number, value: number): number {
  let low = 0;
  let high = chunk.count;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (chunk.field(middle, field) < value) low = middle + 1;
    else high = middle;
  }
  return low;
}
