/**
 * DELAY stores items until they are due. All integers are little-endian.
 *
 *   kind 7 | version 1 | time_ms u64 | queue_id i32 | producer 8 bytes | settled_below u64 | count u32 |
 *   count x (due_ms u64, sequence u64, item length u32, the item as a QItem)
 *
 * Version 2 (feature level 3) has the same layout, and deduplicates like version 4 of ADD.
 *
 * The producer id and sequence numbers come from the request (../dedup/), and are zero if it has none. When the
 * items are due, the master proposes an ADD command of version 3 that contains them again, and that appends them to
 * their queue.
 */
import { assert } from '../../../errors.js';
import type { CommandFormat } from '../../host/state/command_format.js';

export const DELAY_KIND = 7;
const VERSION = 1;
const QUOTA_VERSION = 2;
const HEADER_BYTES = 34;
const ITEM_HEADER_BYTES = 20;
const NO_PRODUCER = '0'.repeat(16);

/** One item of a DELAY command. */
export interface ItemToDelay {
  /** The wall-clock time at which the item is due. */
  readonly due_ms: number;
  /** The producer's sequence number, or 0 if the item has none. */
  readonly sequence: number;
  /** The encoded QItem. */
  readonly item: Uint8Array;
}

/** A decoded DELAY command. */
export interface DelayCommand {
  readonly kind: typeof DELAY_KIND;
  /** The proposer's wall-clock time. */
  readonly time_ms: number;
  readonly queue_id: number;
  /** The producer id as 16 hexadecimal digits, or null if the items have no sequence numbers. */
  readonly producer: string | null;
  /** The producer will not send a lower sequence number to this queue again. */
  readonly settled_below: number;
  readonly items: readonly ItemToDelay[];
  /** Set if the producer counts against its queue's quota, and is refused if its numbers were evicted. */
  readonly has_quota?: boolean;
}

/** How to read a DELAY command. */
export const DELAY_FORMAT: CommandFormat<DelayCommand> = {
  kind: DELAY_KIND,
  versions: [VERSION, QUOTA_VERSION],
  validate: delayError,
  decode: decodeDelay,
};

/** Encodes a DELAY. */
export function encodeDelay(command: Omit<DelayCommand, 'kind'>): Uint8Array[] {
  const { time_ms, queue_id, producer, settled_below, items } = command;
  const head = Buffer.alloc(HEADER_BYTES);
  head.writeUInt8(DELAY_KIND, 0);
  head.writeUInt8(command.has_quota ? QUOTA_VERSION : VERSION, 1);
  head.writeBigUInt64LE(BigInt(time_ms), 2);
  head.writeInt32LE(queue_id, 10);
  head.write(producer ?? NO_PRODUCER, 14, 'hex');
  head.writeBigUInt64LE(BigInt(settled_below), 22);
  head.writeUInt32LE(items.length, 30);
  return [head, ...items.flatMap(encodeItem)];
}

function delayError(view: Buffer): string | null {
  if (view.length < HEADER_BYTES) return 'the DELAY command has a truncated header';
  let at = HEADER_BYTES;
  for (let left = view.readUInt32LE(30); left > 0; left -= 1) {
    if (at + ITEM_HEADER_BYTES > view.length) return 'the DELAY command has a truncated entry';
    at += ITEM_HEADER_BYTES + view.readUInt32LE(at + 16);
  }
  return at === view.length ? null : 'the length of the DELAY command does not match its count';
}

function decodeDelay(view: Buffer): DelayCommand {
  const items: ItemToDelay[] = [];
  for (let at = HEADER_BYTES; at < view.length; ) {
    const item_at = at + ITEM_HEADER_BYTES;
    const end = item_at + view.readUInt32LE(at + 16);
    const due_ms = Number(view.readBigUInt64LE(at));
    const sequence = Number(view.readBigUInt64LE(at + 8));
    items.push({ due_ms, sequence, item: view.subarray(item_at, end) });
    at = end;
  }
  const producer = view.toString('hex', 14, 22);
  return {
    kind: DELAY_KIND,
    time_ms: Number(view.readBigUInt64LE(2)),
    queue_id: view.readInt32LE(10),
    producer: producer === NO_PRODUCER ? null : producer,
    settled_below: Number(view.readBigUInt64LE(22)),
    items,
    ...(view.readUInt8(1) === QUOTA_VERSION && { has_quota: true }),
  };
}

function encodeItem({ due_ms, sequence, item }: ItemToDelay): Uint8Array[] {
  assert(Number.isSafeInteger(due_ms) && due_ms >= 0, 'the due time is a non-negative safe integer');
  const head = Buffer.alloc(ITEM_HEADER_BYTES);
  head.writeBigUInt64LE(BigInt(due_ms), 0);
  head.writeBigUInt64LE(BigInt(sequence), 8);
  head.writeUInt32LE(item.length, 16);
  return [head, item];
}
