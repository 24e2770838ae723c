/**
 * The bodies of the store's replies. A GetResponse is framed by hand: its items are copied once, from the stored bytes
 * into the reply, with only their cursor_id replaced.
 *
 *   AddResponse  cursor_id 1 varint | redirect_addr 101 | cursor_runs 1000 repeated | sequenced 1001
 *   GetResponse  items 1 repeated   | prev_cursor_id 11 | next_cursor_id 12 | redirect_addr 101 | session 1000
 *
 * Every reply has a redirect_addr, empty if there is nowhere to go, as those of the original have.
 */
import { type CursorRun, encode, type Init, type Session } from '../../protocol/messages.js';
import type { StoreAddress } from '../config/store_view.js';
import { copyBytes } from '../queue/copy_bytes.js';
import { CURSOR_NONE, type CursorPair, cursorToWire } from '../queue/cursors.js';
import { viewOf } from '../queue/item_checksum.js';
import { CurrentValue, type ReadWindow, type Values } from '../queue/read_window.js';

const FIRST_CURSOR_TAG = 0x08;
/** An empty redirect_addr, with its tag. */
const NO_REDIRECT = Uint8Array.of(0xaa, 0x06, 0x00);
const ITEM_TAG = 0x0a;
/** Field 101 of a QItem as a varint: its tag takes two bytes. */
const CURSOR_TAG = [0xa8, 0x06] as const;
const CURSOR_TAG_BYTES = 2;

/** Body of the answer to an Add. `cursors` are those of all items, where they do not follow the first one by one. */
export function addReply(
  first_cursor: number | null,
  cursors: readonly number[] | null = null,
  sequenced = false,
): Uint8Array[] {
  const start = addReplyStart(first_cursor);
  // What follows has higher field numbers.
  return cursors === null && !sequenced
    ? [start]
    : [start, encode('AddResponse', { cursor_runs: runsOf(cursors ?? []), sequenced: sequenced || undefined })];
}

/** The fields that every answer has, by hand: there is one for each Add. */
function addReplyStart(first_cursor: number | null): Uint8Array {
  if (first_cursor === null) return encode('AddResponse', { redirect_addr: {} });
  if (first_cursor === CURSOR_NONE) {
    return encode('AddResponse', { cursor_id: cursorToWire(CURSOR_NONE), redirect_addr: {} });
  }
  const start = Buffer.allocUnsafe(1 + varintBytes(first_cursor) + NO_REDIRECT.length);
  start[0] = FIRST_CURSOR_TAG;
  start.set(NO_REDIRECT, writeVarint(start, 1, first_cursor));
  return start;
}

function runsOf(cursors: readonly number[]): CursorRun[] {
  const runs: CursorRun[] = [];
  for (const [position, cursor] of cursors.entries()) {
    const last = runs.at(-1);
    const before = cursors[position - 1] ?? CURSOR_NONE;
    const follows = cursor === CURSOR_NONE ? before === CURSOR_NONE : before !== CURSOR_NONE && cursor === before + 1;
    if (last !== undefined && follows) last.items += 1;
    else runs.push({ first_cursor_id: cursorToWire(cursor), items: 1 });
  }
  return runs;
}

/** Body of a refusal, of an Add or of a Get. */
export function refusalReply(redirect: StoreAddress | null): Uint8Array[] {
  return [encode('AddResponse', { redirect_addr: redirect ?? {} })];
}

/** Body of the answer to a Get; `frames` are from `frameItems`. */
export function getReply(frames: readonly Uint8Array[], cursors: CursorPair, session?: Init<Session>): Uint8Array[] {
  const tail = encode('GetResponse', {
    prev_cursor_id: cursorToWire(cursors.prev),
    next_cursor_id: cursorToWire(cursors.next),
    redirect_addr: {},
    session,
  });
  return [...frames, tail];
}

/** The wanted items of a window, as a reply has them. */
export function frameItems(window: ReadWindow, values: Values): Uint8Array {
  let total = 0;
  for (let i = 0; i < window.length; i += 1) {
    if (window.wanted[i] !== 1) continue;
    const stamped_bytes = stampedBytes(window, i);
    total += 1 + varintBytes(stamped_bytes) + stamped_bytes;
  }
  const frame = new Uint8Array(total);
  const target = viewOf(frame);
  const current = new CurrentValue(values);
  let at = 0;
  for (let i = 0; i < window.length; i += 1) {
    if (window.wanted[i] !== 1) continue;
    const value = current.of(window, i);
    const start = window.offsets[i] ?? 0;
    frame[at] = ITEM_TAG;
    at = writeVarint(frame, at + 1, stampedBytes(window, i));
    at = copyBytes(target, at, value, start, start + (window.cursor_starts[i] ?? 0));
    frame[at] = CURSOR_TAG[0];
    frame[at + 1] = CURSOR_TAG[1];
    at = writeVarint(frame, at + CURSOR_TAG_BYTES, window.cursors[i] ?? 0);
    at = copyBytes(target, at, value, start + (window.cursor_ends[i] ?? 0), start + (window.lengths[i] ?? 0));
  }
  return frame;
}

/** Bytes of an item once its cursor_id is replaced (or appended, where the sender gave none). */
function stampedBytes({ lengths, cursors, cursor_starts, cursor_ends }: ReadWindow, i: number): number {
  const own_cursor_bytes = (cursor_ends[i] ?? 0) - (cursor_starts[i] ?? 0);
  return (lengths[i] ?? 0) - own_cursor_bytes + CURSOR_TAG_BYTES + varintBytes(cursors[i] ?? 0);
}

function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) bytes += 1;
  return bytes;
}

function writeVarint(target: Uint8Array, at: number, value: number): number {
  let end = at;
  let rest = value;
  while (rest >= 128) {
    target[end] = (rest % 128) | 0x80;
    rest = Math.floor(rest / 128);
    end += 1;
  }
  target[end] = rest;
  return end + 1;
}
