/**
 * BURY stores items as dead letters, and DROP deletes dead letters. All integers are little-endian.
 *
 *   BURY   kind 5 | version 1 | time_ms u64 | count u32 | count x (queue_id i32, consumer_group u8, pub_id i32,
 *          cursor u64, attempts u32, reason length u16, reason in UTF-8, item length u32, the item as a QItem)
 *   DROP   kind 6 | version 1 | count u32 | count x (number of the dead letter in its Paxos group u64)
 */
import { assert } from '../../../errors.js';
import type { CommandFormat } from '../../host/state/command_format.js';

export const BURY_KIND = 5;
export const DROP_KIND = 6;
const VERSION = 1;
const BURY_HEADER_BYTES = 14;
const DROP_HEADER_BYTES = 6;
const ENTRY_HEADER_BYTES = 27;
const ID_BYTES = 8;

/** Maximum length of a reason in bytes. Longer reasons are truncated. */
export const REASON_BYTES_MAX = 1_024;
/** Maximum number of dead letters in one command. */
export const DEAD_LETTERS_PER_COMMAND_MAX = 1_024;

/** An item that one consumer group has given up on. */
export interface BuriedItem {
  /** The queue in which the item last failed. `cursor` is its cursor in that queue. */
  readonly queue_id: number;
  readonly cursor: number;
  readonly consumer_group: number;
  readonly pub_id: number;
  /** Number of failed deliveries. */
  readonly attempts: number;
  readonly reason: string;
  /** The encoded QItem. */
  readonly item: Uint8Array;
}

/** A decoded BURY command. */
export interface BuryCommand {
  readonly kind: typeof BURY_KIND;
  readonly time_ms: number;
  readonly letters: readonly BuriedItem[];
}

/** A decoded DROP command. */
export interface DropCommand {
  readonly kind: typeof DROP_KIND;
  readonly letter_ids: readonly number[];
}

/** How to read a BURY command. */
export const BURY_FORMAT: CommandFormat<BuryCommand> = {
  kind: BURY_KIND,
  versions: [VERSION],
  validate: buryError,
  decode: decodeBury,
};

/** How to read a DROP command. */
export const DROP_FORMAT: CommandFormat<DropCommand> = {
  kind: DROP_KIND,
  versions: [VERSION],
  validate: dropError,
  decode: decodeDrop,
};

/** Encodes a BURY. All items must belong to one Paxos group. */
export function encodeBury(time_ms: number, letters: readonly BuriedItem[]): Uint8Array[] {
  assert(letters.length <= DEAD_LETTERS_PER_COMMAND_MAX, 'the BURY command is within its entry limit');
  const head = Buffer.alloc(BURY_HEADER_BYTES);
  head.writeUInt8(BURY_KIND, 0);
  head.writeUInt8(VERSION, 1);
  head.writeBigUInt64LE(BigInt(time_ms), 2);
  head.writeUInt32LE(letters.length, 10);
  return [head, ...letters.flatMap(encodeDeadLetter)];
}

/** Encodes one dead letter. BURY commands and snapshots share this format. */
export function encodeDeadLetter(dead_letter: BuriedItem): Uint8Array[] {
  const reason = encodeReason(dead_letter.reason);
  const head = Buffer.alloc(ENTRY_HEADER_BYTES + reason.length);
  head.writeInt32LE(dead_letter.queue_id, 0);
  head.writeUInt8(dead_letter.consumer_group, 4);
  head.writeInt32LE(dead_letter.pub_id, 5);
  head.writeBigUInt64LE(BigInt(dead_letter.cursor), 9);
  head.writeUInt32LE(dead_letter.attempts, 17);
  head.writeUInt16LE(reason.length, 21);
  reason.copy(head, 23);
  head.writeUInt32LE(dead_letter.item.length, 23 + reason.length);
  return [head, dead_letter.item];
}

/** Encodes a DROP. All dead letters must belong to one Paxos group. */
export function encodeDrop(letter_ids: readonly number[]): Uint8Array[] {
  assert(letter_ids.length <= DEAD_LETTERS_PER_COMMAND_MAX, 'the DROP command is within its entry limit');
  const bytes = Buffer.alloc(DROP_HEADER_BYTES + letter_ids.length * ID_BYTES);
  bytes.writeUInt8(DROP_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeUInt32LE(letter_ids.length, 2);
  for (const [i, id] of letter_ids.entries()) bytes.writeBigUInt64LE(BigInt(id), DROP_HEADER_BYTES + i * ID_BYTES);
  return [bytes];
}

function buryError(view: Buffer): string | null {
  if (view.length < BURY_HEADER_BYTES) return 'the BURY command has a truncated header';
  let at = BURY_HEADER_BYTES;
  for (let left = view.readUInt32LE(10); left > 0; left -= 1) {
    const end = deadLetterEnd(view, at);
    if (end === null) return 'the BURY command has a truncated entry';
    at = end;
  }
  return at === view.length ? null : 'the length of the BURY command does not match its count';
}

function dropError(view: Buffer): string | null {
  if (view.length < DROP_HEADER_BYTES) return 'the DROP command has a truncated header';
  const bytes_expected = DROP_HEADER_BYTES + view.readUInt32LE(2) * ID_BYTES;
  return view.length === bytes_expected ? null : 'the length of the DROP command does not match its count';
}

function decodeBury(view: Buffer): BuryCommand {
  const letters: BuriedItem[] = [];
  for (let at = BURY_HEADER_BYTES; at < view.length; ) {
    const { dead_letter, end } = decodeDeadLetter(view, at);
    letters.push(dead_letter);
    at = end;
  }
  return { kind: BURY_KIND, time_ms: Number(view.readBigUInt64LE(2)), letters };
}

function decodeDrop(view: Buffer): DropCommand {
  const letter_ids: number[] = [];
  for (let at = DROP_HEADER_BYTES; at < view.length; at += ID_BYTES) {
    letter_ids.push(Number(view.readBigUInt64LE(at)));
  }
  return { kind: DROP_KIND, letter_ids };
}

/** The offset after the dead letter that starts at `at`, or null if it is truncated. */
export function deadLetterEnd(view: Buffer, at: number): number | null {
  if (at + ENTRY_HEADER_BYTES > view.length) return null;
  const item_at = at + ENTRY_HEADER_BYTES + view.readUInt16LE(at + 21);
  if (item_at > view.length) return null;
  const end = item_at + view.readUInt32LE(item_at - 4);
  return end <= view.length ? end : null;
}

/** Decodes a dead letter that `deadLetterEnd` has accepted. Its `item` shares memory with `view`. */
export function decodeDeadLetter(view: Buffer, at: number): { readonly dead_letter: BuriedItem; readonly end: number } {
  const item_at = at + ENTRY_HEADER_BYTES + view.readUInt16LE(at + 21);
  const end = item_at + view.readUInt32LE(item_at - 4);
  const dead_letter = {
    queue_id: view.readInt32LE(at),
    consumer_group: view.readUInt8(at + 4),
    pub_id: view.readInt32LE(at + 5),
    cursor: Number(view.readBigUInt64LE(at + 9)),
    attempts: view.readUInt32LE(at + 17),
    reason: view.toString('utf8', at + 23, item_at - 4),
    item: view.subarray(item_at, end),
  };
  return { dead_letter, end };
}

/** Encodes a reason, truncating it at a UTF-8 character boundary. */
function encodeReason(reason: string): Buffer {
  const bytes = Buffer.from(reason, 'utf8');
  if (bytes.length <= REASON_BYTES_MAX) return bytes;
  let end = REASON_BYTES_MAX;
  while (end > 0 && ((bytes[end] ?? 0) & 0xc0) === 0x80) end -= 1;
  return bytes.subarray(0, end);
}
