/**
 * The byte format of a `DeliveryMark`: the digest and counters of the items delivered to a consumer group, up to an
 * acknowledged cursor. All integers are little-endian.
 *
 *   epoch u32 | cursor u64 | items u64 | digest 2 x i32 | 8 x u64, the `DeliveryCounts` in declaration order
 */
import { type DeliveryMark, NO_MARK } from './consumer_ledger.js';

export const MARK_BYTES = 92;
const COUNTS_AT = 28;
const COUNT_BYTES = 8;

/** Writes a mark at offset `at` of `target`. */
export function encodeMark({ epoch, cursor, items, a, b, counters }: DeliveryMark, target: Buffer, at: number): void {
  target.writeUInt32LE(epoch, at);
  target.writeBigUInt64LE(BigInt(cursor), at + 4);
  target.writeBigUInt64LE(BigInt(items), at + 12);
  target.writeInt32LE(a, at + 20);
  target.writeInt32LE(b, at + 24);
  const { delivered, filtered, handled, retried, dead_lettered, dropped, unaccounted, mismatches } = counters;
  const fields = [delivered, filtered, handled, retried, dead_lettered, dropped, unaccounted, mismatches];
  for (const [i, count] of fields.entries()) target.writeBigUInt64LE(BigInt(count), at + COUNTS_AT + i * COUNT_BYTES);
}

/** Reads a mark at offset `at`. The caller must have checked the length. */
export function decodeMark(bytes: Buffer, at: number): DeliveryMark {
  const count = (i: number): number => Number(bytes.readBigUInt64LE(at + COUNTS_AT + i * COUNT_BYTES));
  const epoch = bytes.readUInt32LE(at);
  if (epoch === 0) return NO_MARK;
  return {
    epoch,
    cursor: Number(bytes.readBigUInt64LE(at + 4)),
    items: Number(bytes.readBigUInt64LE(at + 12)),
    a: bytes.readInt32LE(at + 20),
    b: bytes.readInt32LE(at + 24),
    counters: {
      delivered: count(0),
      filtered: count(1),
      handled: count(2),
      retried: count(3),
      dead_lettered: count(4),
      dropped: count(5),
      unaccounted: count(6),
      mismatches: count(7),
    },
  };
}
