/** A cursor is the number of an item in its Paxos group. It is a number in memory and a uint64 on the wire. */
import { WIRE_CURSOR_NONE } from '../../protocol/limits.js';

/** The in-memory value of "no cursor". It sorts before every item. */
export const CURSOR_NONE = 0;

/** Converts a wire cursor to a number. An impossibly large cursor becomes Infinity, which equals no stored cursor. */
export function cursorFromWire(cursor: bigint): number {
  if (cursor === WIRE_CURSOR_NONE) return CURSOR_NONE;
  return cursor > BigInt(Number.MAX_SAFE_INTEGER) ? Number.POSITIVE_INFINITY : Number(cursor);
}

/**
 * The start cursor of a read that moves no cursors. An impossibly large cursor reads from the beginning, because it
 * would otherwise make the queue look empty.
 */
export function startFromWire(cursor: bigint): number {
  const start = cursorFromWire(cursor);
  return Number.isFinite(start) ? start : CURSOR_NONE;
}

/** Converts a cursor to its wire value. */
export function cursorToWire(cursor: number): bigint {
  return cursor === CURSOR_NONE ? WIRE_CURSOR_NONE : BigInt(cursor);
}
