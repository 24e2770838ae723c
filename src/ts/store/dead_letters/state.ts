/**
 * The dead letters of one Paxos group: items whose deliveries failed for good, each for one consumer group. Replicated state with the
 * items' bytes in it, so that a letter that lies for weeks keeps no log; the master refuses what would be more than the operator's
 * limit. In a checkpoint it is the section "dead_letters":
 *
 *   letters u32 | number of the newest letter u64 | letters x (number u64, time u64, ms, bytes u32, the letter as in a BURY)
 */
import { PhxError } from '../../errors.js';
import { SectionReader, SectionWriter } from '../queue/sections.js';
import { type BuriedItem, deadLetterEnd, decodeDeadLetter, encodeDeadLetter } from './command.js';

const HEADER_BYTES = 12;
const ENTRY_BYTES = 20;
/** What a letter takes besides its item and reason, about. */
const LETTER_OVERHEAD_BYTES = 200;

/** A letter that lies there. */
export interface StoredDeadLetter extends BuriedItem {
  /** Of its Paxos group; later letters have higher ones. */
  readonly number: number;
  /** When it was put there, by its master's clock. */
  readonly time_ms: number;
}

/** See the head of this file. */
export class GroupDeadLetters {
  readonly #letters = new Map<number, StoredDeadLetter>();
  /** Numbers by what makes a letter the same when it is buried again. */
  readonly #numbers = new Map<string, number>();
  #newest = 0;
  #bytes = 0;

  get count(): number {
    return this.#letters.size;
  }

  /** Memory that the letters take, about. */
  get bytes(): number {
    return this.#bytes;
  }

  /** By ascending number. */
  all(): Iterable<StoredDeadLetter> {
    return this.#letters.values();
  }

  get(number: number): StoredDeadLetter | undefined {
    return this.#letters.get(number);
  }

  /** Puts a letter there, or finds the one that is there of the same item and consumer group. Returns its number. */
  bury(item: BuriedItem, time_ms: number): number {
    const known = this.#numbers.get(keyOf(item));
    if (known !== undefined) return known;
    this.#newest += 1;
    this.#include({ ...item, number: this.#newest, time_ms });
    return this.#newest;
  }

  /** Returns whether there was such a letter. */
  drop(number: number): boolean {
    const letter = this.#letters.get(number);
    if (letter === undefined) return false;
    this.#letters.delete(number);
    this.#numbers.delete(keyOf(letter));
    this.#bytes -= deadLetterBytes(letter);
    return true;
  }

  encode(): Uint8Array {
    if (this.#newest === 0) return new Uint8Array(0);
    const writer = new SectionWriter(HEADER_BYTES + this.#bytes).counted().u64(this.#newest);
    for (const letter of this.#letters.values()) {
      const parts = encodeDeadLetter(letter);
      const bytes = parts.reduce((sum, part) => sum + part.length, 0);
      writer.reserve(ENTRY_BYTES + bytes);
      writer.u64(letter.number).u64(letter.time_ms).u32(bytes);
      for (const part of parts) writer.raw(part);
    }
    return writer.finish(this.#letters.size);
  }

  /** Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupDeadLetters {
    const letters = new GroupDeadLetters();
    if (section === undefined || section.length === 0) return letters;
    const reader = new SectionReader(section, 'snapshot');
    let left = reader.u32();
    letters.#newest = reader.u64();
    for (; left > 0; left -= 1) {
      const [number, time_ms] = [reader.u64(), reader.u64()];
      const view = reader.bytes(reader.u32());
      const bytes = Buffer.from(view.buffer, view.byteOffset, view.length);
      if (deadLetterEnd(bytes, 0) !== bytes.length) {
        throw new PhxError('LOG_CORRUPT', 'the snapshot of a checkpoint holds a dead letter that cannot be read');
      }
      letters.#include({ ...decodeDeadLetter(bytes, 0).letter, number, time_ms });
    }
    reader.end();
    return letters;
  }

  #include(from: StoredDeadLetter): void {
    // A copy: it outlives the value in which it came.
    const letter = { ...from, item: Uint8Array.from(from.item) };
    this.#letters.set(letter.number, letter);
    this.#numbers.set(keyOf(letter), letter.number);
    this.#bytes += deadLetterBytes(letter);
  }
}

/** What a letter takes in memory, about. */
export function deadLetterBytes({ item, reason }: Pick<BuriedItem, 'item' | 'reason'>): number {
  return LETTER_OVERHEAD_BYTES + item.length + 2 * reason.length;
}

function keyOf({ queue_id, cursor, consumer_group }: BuriedItem): string {
  return `${queue_id}:${cursor}:${consumer_group}`;
}
