/**
 * Normally a dead letter moves to its queue's `dead_letter_queue`, if there is one. Two kinds stay in their group:
 *
 * - A workflow that died with open undos, because only its own group can run them.
 * - The dead letter `history_lost`. The other queue's workers would take that cancelled message for a failed one, and
 *   compensate for it.
 *
 * A letter stays for good. Its position is its sequence number for the other queue, which ignores numbers that it has passed.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import type { MessageRef } from './message_ref.js';
import type { MessageTable } from './message_table.js';

/** The dead letters of one group that stay out of the `dead_letter_queue`. */
export class StayingLetters {
  /** Their positions in the table of dead letters. */
  readonly positions = new PositionSet();
  /** The ids of the messages of those that are `history_lost`. Each has no other dead letter in the group. */
  readonly lost_ids = new PositionSet();
  /** The forwarder has passed the dead letters below this position, so it need not examine them again. */
  passed_before = 0;

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.positions.bytes + this.lost_ids.bytes;
  }

  /** Forgets a dead letter that has been redriven or dropped. */
  removed({ id, position }: MessageRef): void {
    this.positions.delete(position);
    this.lost_ids.delete(id);
  }

  /** Follows a dead letter to its new position. */
  renumbered(from: number, to: number): void {
    if (this.positions.delete(from)) this.positions.add(to);
  }

  /** Writes `passed_before u64`, the positions and the ids. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.passed_before);
    for (const set of [this.positions, this.lost_ids]) set.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.passed_before = reader.u64();
    for (const set of [this.positions, this.lost_ids]) set.decode(reader);
  }
}

/** What the functions below use of a group. */
interface Owner {
  staying_letters: StayingLetters | null;
  readonly dead: MessageTable;
}

/** Returns the staying letters of a group, and creates that state if necessary. */
export function useStayingLetters(group: Owner): StayingLetters {
  group.staying_letters ??= new StayingLetters();
  return group.staying_letters;
}

/** Whether a dead letter stays in its group. */
export function isStaying({ staying_letters }: Owner, { position }: MessageRef): boolean {
  return staying_letters?.positions.has(position) === true;
}

/** Whether a message has dead letters in a group, and all of them stay there. No other queue then has a copy of them. */
export function hasStayingLetter(group: Owner, id: number): boolean {
  const letters = stayingCount(group) === 0 ? [] : group.dead.withId(id);
  return letters.length > 0 && letters.every((letter) => isStaying(group, letter));
}

/** The number of dead letters that stay in a group. */
export function stayingCount({ staying_letters }: Owner): number {
  return staying_letters?.positions.count ?? 0;
}

/** Whether a group has dead letters that a `dead_letter_queue` would take. */
export function hasLettersToMove(group: Owner): boolean {
  return group.dead.count > stayingCount(group);
}
