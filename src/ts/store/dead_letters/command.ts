/**
 * BURY puts items among the dead letters of their queue, DROP takes letters away. All integers are little-endian.
 *
 *   BURY   kind 5 | version 1 | time u64, ms | count u32 | count x (queue_id i32, consumer group u8, pub_id i32, cursor u64,
 *          attempts u32, bytes of the reason u16, reason in UTF-8, bytes of the item u32, the item as a QItem)
 *   DROP   kind 6 | version 1 | count u32 | count x letter u64
 */
import { assert } from '../../errors.js';
import type { CommandFormat } from '../state/feature.js';

export const BURY_KIND = 5;
export const DROP_KIND = 6;
const VERSION = 1;
const BURY_HEADER_BYTES = 14;
const DROP_HEADER_BYTES = 6;
const LETTER_HEADER_BYTES = 27;
const LETTER_ID_BYTES = 8;

/** Longest reason in bytes; what is longer is cut. */
export const REASON_BYTES_MAX = 1_024;
/** Most letters in one command. */
export const DEAD_LETTERS_PER_COMMAND_MAX = 1_024;

/** An item whose deliveries failed for good, for one consumer group. */
export interface BuriedItem {
  /** Where it was, and its cursor there. */
  readonly queue_id: number;
  readonly cursor: number;
  readonly consumer_group: number;
  readonly pub_id: number;
  /** Deliveries that failed. */
  readonly attempts: number;
  readonly reason: string;
  /** The item as a QItem. */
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

/** BURY as the parts of a proposal. Items of one Paxos group. */
export function encodeBury(time_ms: number, letters: readonly BuriedItem[]): Uint8Array[] {
  assert(letters.length <= DEAD_LETTERS_PER_COMMAND_MAX, 'a BURY command is bounded');
  const head = Buffer.alloc(BURY_HEADER_BYTES);
  head.writeUInt8(BURY_KIND, 0);
  head.writeUInt8(VERSION, 1);
  head.writeBigUInt64LE(BigInt(time_ms), 2);
  head.writeUInt32LE(letters.length, 10);
  return [head, ...letters.flatMap(encodeDeadLetter)];
}

/** One letter as it is in a BURY, and in a checkpoint. */
export function encodeDeadLetter(letter: BuriedItem): Uint8Array[] {
  const reason = cutReason(letter.reason);
  const head = Buffer.alloc(LETTER_HEADER_BYTES + reason.length);
  head.writeInt32LE(letter.queue_id, 0);
  head.writeUInt8(letter.consumer_group, 4);
  head.writeInt32LE(letter.pub_id, 5);
  head.writeBigUInt64LE(BigInt(letter.cursor), 9);
  head.writeUInt32LE(letter.attempts, 17);
  head.writeUInt16LE(reason.length, 21);
  reason.copy(head, 23);
  head.writeUInt32LE(letter.item.length, 23 + reason.length);
  return [head, letter.item];
}

/** DROP as the parts of a proposal. Letters of one Paxos group. */
export function encodeDrop(letter_ids: readonly number[]): Uint8Array[] {
  assert(letter_ids.length <= DEAD_LETTERS_PER_COMMAND_MAX, 'a DROP command is bounded');
  const bytes = Buffer.alloc(DROP_HEADER_BYTES + letter_ids.length * LETTER_ID_BYTES);
  bytes.writeUInt8(DROP_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeUInt32LE(letter_ids.length, 2);
  for (const [i, id] of letter_ids.entries())
    bytes.writeBigUInt64LE(BigInt(id), DROP_HEADER_BYTES + i * LETTER_ID_BYTES);
  return [bytes];
}

function buryError(view: Buffer): string | null {
  if (view.length < BURY_HEADER_BYTES) return 'a BURY command has a count';
  let at = BURY_HEADER_BYTES;
  for (let left = view.readUInt32LE(10); left > 0; left -= 1) {
    const end = deadLetterEnd(view, at);
    if (end === null) return 'a BURY command has its letters';
    at = end;
  }
  return at === view.length ? null : 'a BURY command has its length';
}

function dropError(view: Buffer): string | null {
  if (view.length < DROP_HEADER_BYTES) return 'a DROP command has a count';
  const bytes_expected = DROP_HEADER_BYTES + view.readUInt32LE(2) * LETTER_ID_BYTES;
  return view.length === bytes_expected ? null : 'a DROP command has its length';
}

function decodeBury(view: Buffer): BuryCommand {
  const letters: BuriedItem[] = [];
  for (let at = BURY_HEADER_BYTES; at < view.length; ) {
    const { letter, end } = decodeDeadLetter(view, at);
    letters.push(letter);
    at = end;
  }
  return { kind: BURY_KIND, time_ms: Number(view.readBigUInt64LE(2)), letters };
}

function decodeDrop(view: Buffer): DropCommand {
  const letter_ids: number[] = [];
  for (let at = DROP_HEADER_BYTES; at < view.length; at += LETTER_ID_BYTES) {
    letter_ids.push(Number(view.readBigUInt64LE(at)));
  }
  return { kind: DROP_KIND, letter_ids };
}

/** Where the letter at `at` ends, or null if it is cut short. */
export function deadLetterEnd(view: Buffer, at: number): number | null {
  if (at + LETTER_HEADER_BYTES > view.length) return null;
  const item_at = at + LETTER_HEADER_BYTES + view.readUInt16LE(at + 21);
  if (item_at > view.length) return null;
  const end = item_at + view.readUInt32LE(item_at - 4);
  return end <= view.length ? end : null;
}

/** Reads a letter that is whole; its item is a view. */
export function decodeDeadLetter(view: Buffer, at: number): { readonly letter: BuriedItem; readonly end: number } {
  const item_at = at + LETTER_HEADER_BYTES + view.readUInt16LE(at + 21);
  const end = item_at + view.readUInt32LE(item_at - 4);
  const letter = {
    queue_id: view.readInt32LE(at),
    consumer_group: view.readUInt8(at + 4),
    pub_id: view.readInt32LE(at + 5),
    cursor: Number(view.readBigUInt64LE(at + 9)),
    attempts: view.readUInt32LE(at + 17),
    reason: view.toString('utf8', at + 23, item_at - 4),
    item: view.subarray(item_at, end),
  };
  return { letter, end };
}

/** Never in the middle of a character. */
function cutReason(reason: string): Buffer {
  const bytes = Buffer.from(reason, 'utf8');
  if (bytes.length <= REASON_BYTES_MAX) return bytes;
  let end = REASON_BYTES_MAX;
  while (end > 0 && ((bytes[end] ?? 0) & 0xc0) === 0x80) end -= 1;
  return bytes.subarray(0, end);
}
