/**
 * Encodes the store's replies. A GetResponse is framed by hand, so that each item is copied only once, from the stored
 * bytes into the reply, with only its cursor_id replaced.
 *
 *   AddResponse  cursor_id 1 varint | redirect_addr 101 | cursor_runs 1000 repeated | sequenced 1001
 *   GetResponse  items 1 repeated   | prev_cursor_id 11 | next_cursor_id 12 | redirect_addr 101 | session 1000
 *
 * As in the C++ original, every reply has a redirect_addr, which is empty unless the client is redirected.
 */

import { viewOf } from '../../common/encoding/data_view.js';
import { varintBytes, writeVarint } from '../../common/encoding/varint.js';
import { PhxError } from '../../errors.js';
import { type CursorRun, encode, type Init, type PartAnswer, type Session } from '../../protocol/messages.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import type { StoreAddress } from '../host/config/store_view.js';
import { CURSOR_NONE, cursorToWire } from '../shared/cursor.js';
import { copyBytes } from './queue/copy_bytes.js';
import type { CursorPair } from './queue/cursors.js';
import { CurrentValue, type ReadWindow, type Values } from './queue/read_window.js';

const FIRST_CURSOR_TAG = 0x08;
/** An empty redirect_addr, with its tag. */
const NO_REDIRECT = Uint8Array.of(0xaa, 0x06, 0x00);
const ITEM_TAG = 0x0a;
/** The two-byte tag of cursor_id, which is varint field 101 of a QItem. */
const CURSOR_TAG = [0xa8, 0x06] as const;
const CURSOR_TAG_BYTES = 2;

/**
 * Encodes the reply to an Add. `cursors` lists the cursor of every item, and is null if they are consecutive.
 * `sequenced` confirms that the store checked the Add's sequence numbers for duplicates.
 */
export function addReply(
  first_cursor: number | null,
  cursors: readonly number[] | null = null,
  sequenced = false,
): Uint8Array[] {
  const start = addReplyStart(first_cursor);
  // The second part has higher field numbers, so the concatenation is in field order.
  return cursors === null && !sequenced
    ? [start]
    : [start, encode('AddResponse', { cursor_runs: runsOf(cursors ?? []), sequenced: sequenced || undefined })];
}

/** Encodes the fields that every AddResponse has. The common case is written by hand, because it runs for each Add. */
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

/** Encodes a refusal. It has only redirect_addr, whose field number is the same in AddResponse and GetResponse. */
export function refusalReply(redirect: StoreAddress | null): Uint8Array[] {
  return [encode('AddResponse', { redirect_addr: redirect ?? {} })];
}

/** Encodes the reply to a Get. `frames` come from `frameItems`. */
export function getReply(frames: readonly Uint8Array[], cursors: CursorPair, session?: Init<Session>): Uint8Array[] {
  const tail = encode('GetResponse', {
    prev_cursor_id: cursorToWire(cursors.prev),
    next_cursor_id: cursorToWire(cursors.next),
    redirect_addr: {},
    session,
  });
  return [...frames, tail];
}

/** Converts the outcome of one part of an AddMany or GetMany, so that its failure does not fail the other parts. */
export async function partReply(outcome: Promise<RpcAnswer>): Promise<PartAnswer> {
  try {
    const { result, body } = await outcome;
    return { result, response: Buffer.concat(body) };
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    const result = error.code === 'PROTOBUF_PARSE' ? TransportResult.BAD_REQUEST : RetCode.SYS;
    return { result, response: new Uint8Array() };
  }
}

/**
 * Encodes the `items` field of a GetResponse from `window`, a batch of items that a Get has read. Items that were
 * filtered out are omitted.
 */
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

/** The size of an item after its cursor_id is replaced, or appended if the producer set none. */
function stampedBytes({ lengths, cursors, cursor_starts, cursor_ends }: ReadWindow, i: number): number {
  const own_cursor_bytes = (cursor_ends[i] ?? 0) - (cursor_starts[i] ?? 0);
  return (lengths[i] ?? 0) - own_cursor_bytes + CURSOR_TAG_BYTES + varintBytes(cursors[i] ?? 0);
}
