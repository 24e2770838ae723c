/** Builds Add bodies as the producer encodes them. */

import { itemHash } from '../../src/ts/protocol/hash.js';
import { UINT64_MAX, WIRE_CURSOR_NONE } from '../../src/ts/protocol/limits.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { addBody, bytesOf } from '../../src/ts/store_client/add_body.js';

export const TOPIC_ID = 1000;
const NOW_MS = 1_800_000_000_123;
const TARGET = { ip: '127.0.0.1', port: 5100, paxos_port: 5200 };

/** Returns `count` distinct bodies, each with `items` items of `bytes` payload bytes. */
export function makeAddBodies(count: number, items: number, bytes: number): Uint8Array[] {
  return Array.from({ length: count }, (_, number) => {
    const encoded = Array.from({ length: items }, (_, at) => encodeItem(Buffer.alloc(bytes, 97 + (at % 26)), number));
    return bytesOf(addBody({ topic_id: TOPIC_ID, store_id: 1, queue_id: number }, encoded, TARGET));
  });
}

/** Sets the same fields as the producer. */
function encodeItem(buffer: Uint8Array, number: number): Uint8Array {
  const uin = BigInt(100_000 + number);
  const atime = BigInt(Math.floor(NOW_MS / 1000));
  const atime_ms = NOW_MS % 1000;
  const hash = BigInt(itemHash(buffer, uin, NOW_MS));
  const common = { consumer_group_ids: UINT64_MAX, pub_id: 1, atime, atime_ms };
  const meta = { ...common, topic_id: TOPIC_ID, handle_id: 1, uin, hash, client_id: '', user_cookies: {} };
  return encode('QItem', {
    ...common,
    buffer,
    buffer_type: 0,
    count: 0,
    sys_cookies: {},
    cursor_id: WIRE_CURSOR_NONE,
    meta,
  });
}
