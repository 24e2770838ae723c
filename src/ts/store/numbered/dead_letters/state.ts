/**
 * The snapshot section "dead_letters":
 *
 *   count u32 | newest number u64 | count x (number u64, time_ms u64, bytes u32, the dead letter as in a BURY)
 */
import { PhxError } from '../../../errors.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import { type BuriedItem, deadLetterEnd, decodeDeadLetter, encodeDeadLetter } from './command.js';

const HEADER_BYTES = 12;
const ENTRY_BYTES = 20;
/** Estimated memory of a dead letter in addition to its item and reason. */
const OVERHEAD_BYTES = 200;

/** A dead letter in the replicated state. */
export interface StoredDeadLetter extends BuriedItem {
  /** A serial number within the Paxos group. */
  readonly number: number;
  /** When the item was buried, by the master's wall clock. */
  readonly time_ms: number;
}

/**
 * The dead letters of one Paxos group. The state holds a copy of each item, so a dead letter that stays for weeks does
 * not prevent log trimming. The master refuses a Bury that would exceed the configured memory limit.
 */
export class GroupDeadLetters {
  readonly #by_number = new Map<number, StoredDeadLetter>();
  /** Numbers by queue, cursor and consumer group, to detect an item that is buried twice. */
  readonly #numbers = new Map<string, number>();
  /** Counts by pub and consumer group. */
  readonly #counts = new Map<string, number>();
  #newest = 0;
  #bytes = 0;

  get count(): number {
    return this.#by_number.size;
  }

  /** Estimated memory use. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The number of dead letters of one pub and consumer group. */
  countOf(pub_id: number, consumer_group: number): number {
    return this.#counts.get(`${pub_id}:${consumer_group}`) ?? 0;
  }

  /** All dead letters, by ascending number. */
  all(): Iterable<StoredDeadLetter> {
    return this.#by_number.values();
  }

  get(number: number): StoredDeadLetter | undefined {
    return this.#by_number.get(number);
  }

  /** Stores a dead letter and returns its number. Burying an item again for the same consumer group changes nothing. */
  bury(item: BuriedItem, time_ms: number): number {
    const existing = this.#numbers.get(keyOf(item));
    if (existing !== undefined) return existing;
    this.#newest += 1;
    this.#include({ ...item, number: this.#newest, time_ms });
    return this.#newest;
  }

  /** Deletes a dead letter, and returns whether it existed. */
  drop(number: number): boolean {
    const dead_letter = this.#by_number.get(number);
    if (dead_letter === undefined) return false;
    this.#by_number.delete(number);
    this.#numbers.delete(keyOf(dead_letter));
    this.#bytes -= deadLetterBytes(dead_letter);
    this.#addToCount(dead_letter, -1);
    return true;
  }

  encode(): Uint8Array {
    if (this.#newest === 0) return new Uint8Array(0);
    const writer = new SectionWriter(HEADER_BYTES + this.#bytes).counted().u64(this.#newest);
    for (const dead_letter of this.#by_number.values()) {
      const parts = encodeDeadLetter(dead_letter);
      const bytes = parts.reduce((sum, part) => sum + part.length, 0);
      writer.reserve(ENTRY_BYTES + bytes);
      writer.u64(dead_letter.number).u64(dead_letter.time_ms).u32(bytes);
      for (const part of parts) writer.raw(part);
    }
    return writer.finish(this.#by_number.size);
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupDeadLetters {
    const state = new GroupDeadLetters();
    if (section === undefined || section.length === 0) return state;
    const reader = new SectionReader(section, 'snapshot');
    let left = reader.u32();
    state.#newest = reader.u64();
    for (; left > 0; left -= 1) {
      const [number, time_ms] = [reader.u64(), reader.u64()];
      const view = reader.bytes(reader.u32());
      const bytes = Buffer.from(view.buffer, view.byteOffset, view.length);
      if (deadLetterEnd(bytes, 0) !== bytes.length) {
        throw new PhxError('LOG_CORRUPT', 'the snapshot of a checkpoint holds a dead letter that cannot be read');
      }
      state.#include({ ...decodeDeadLetter(bytes, 0).dead_letter, number, time_ms });
    }
    reader.end();
    return state;
  }

  #include(from: StoredDeadLetter): void {
    // Copy the item, because a view would keep the whole Paxos value in memory.
    const dead_letter = { ...from, item: Uint8Array.from(from.item) };
    this.#by_number.set(dead_letter.number, dead_letter);
    this.#numbers.set(keyOf(dead_letter), dead_letter.number);
    this.#bytes += deadLetterBytes(dead_letter);
    this.#addToCount(dead_letter, 1);
  }

  #addToCount({ pub_id, consumer_group }: BuriedItem, change: number): void {
    const key = `${pub_id}:${consumer_group}`;
    const count = this.countOf(pub_id, consumer_group) + change;
    if (count === 0) this.#counts.delete(key);
    else this.#counts.set(key, count);
  }
}

/** Estimates the memory that a dead letter uses. */
export function deadLetterBytes({ item, reason }: Pick<BuriedItem, 'item' | 'reason'>): number {
  return OVERHEAD_BYTES + item.length + 2 * reason.length;
}

function keyOf({ queue_id, cursor, consumer_group }: BuriedItem): string {
  return `${queue_id}:${cursor}:${consumer_group}`;
}
