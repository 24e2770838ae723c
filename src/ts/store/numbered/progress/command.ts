/**
 * PROGRESS replaces the finished items that a consumer group has in a queue behind an unfinished one. All integers are
 * little-endian.
 *
 *   kind 11 | version 1 | queue_id i32 | consumer_group u8 | count u32 | count x (cursor u64, outcome u32)
 */
import { assert } from '../../../errors.js';
import { PROGRESS_ITEMS_MAX } from '../../../protocol/limits.js';
import type { ItemOutcome } from '../../../protocol/messages.js';
import type { CommandFormat } from '../../host/state/command_format.js';

export const PROGRESS_KIND = 11;
const VERSION = 1;
const HEADER_BYTES = 11;
const ITEM_BYTES = 12;

/** The finished items of a consumer group in a queue that its cursor cannot acknowledge, by ascending cursor. */
export interface QueueProgress {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly finished: readonly ItemOutcome[];
}

/** A decoded PROGRESS command. */
export interface ProgressCommand extends QueueProgress {
  readonly kind: typeof PROGRESS_KIND;
}

/** How to read a PROGRESS command. */
export const PROGRESS_FORMAT: CommandFormat<ProgressCommand> = {
  kind: PROGRESS_KIND,
  versions: [VERSION],
  validate: progressError,
  decode: decodeProgress,
};

/** Encodes a PROGRESS. */
export function encodeProgress({ queue_id, consumer_group, finished }: QueueProgress): Uint8Array[] {
  assert(finished.length <= PROGRESS_ITEMS_MAX, 'the PROGRESS command is within its item limit');
  const bytes = Buffer.alloc(HEADER_BYTES + finished.length * ITEM_BYTES);
  bytes.writeUInt8(PROGRESS_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeInt32LE(queue_id, 2);
  bytes.writeUInt8(consumer_group, 6);
  bytes.writeUInt32LE(finished.length, 7);
  for (const [i, { cursor_id, outcome }] of finished.entries()) {
    bytes.writeBigUInt64LE(cursor_id, HEADER_BYTES + i * ITEM_BYTES);
    bytes.writeUInt32LE(outcome, HEADER_BYTES + i * ITEM_BYTES + 8);
  }
  return [bytes];
}

function progressError(view: Buffer): string | null {
  if (view.length < HEADER_BYTES) return 'the PROGRESS command has a truncated header';
  const bytes_expected = HEADER_BYTES + view.readUInt32LE(7) * ITEM_BYTES;
  return view.length === bytes_expected ? null : 'the length of the PROGRESS command does not match its count';
}

function decodeProgress(view: Buffer): ProgressCommand {
  const finished: ItemOutcome[] = [];
  for (let at = HEADER_BYTES; at < view.length; at += ITEM_BYTES) {
    finished.push({ cursor_id: view.readBigUInt64LE(at), outcome: view.readUInt32LE(at + 8) });
  }
  return { kind: PROGRESS_KIND, queue_id: view.readInt32LE(2), consumer_group: view.readUInt8(6), finished };
}
