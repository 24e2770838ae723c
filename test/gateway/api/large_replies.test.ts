/** The limit on the bytes of the replies that a gateway puts together itself. */
import test from 'ava';
import { decompressFitting } from '../../../src/ts/gateway/api/receiving/receive.js';
import type { Call } from '../../../src/ts/gateway/api/route.js';
import { ROUTES } from '../../../src/ts/gateway/api/routes.js';
import { gzip } from '../../../src/ts/protocol/compression.js';
import { BATCH_BYTES_MAX } from '../../../src/ts/protocol/queues/limits.js';
import type { Message } from '../../../src/ts/store_client/queues/receiving/received_messages.js';
import { like } from '../../support/like.js';

const MIB = 1024 * 1024;
const EMPTY = { id: 'm', key: '', headers: [], sent_at_ms: 0, buffer_type: 0 } as unknown as Message;

test('the items of a pub are decompressed only as far as they fit into one reply', (t) => {
  const { buffer_type, compress } = gzip({ level: 1 });
  const item = { ...EMPTY, buffer_type, body: compress(Buffer.alloc(MIB)) };
  t.is(decompressFitting(Array(20).fill(item)).length, BATCH_BYTES_MAX / MIB);
});

test('a page of the dead letters of all groups ends before the group that would make it too large', async (t) => {
  const large = { ...EMPTY, group: '', state: 'dead', attempts: 1, reason: '', body: Buffer.alloc(MIB) };
  const client = {
    catalog: { getQueue: async () => ({ pub_id: 0, groups: [{ name: 'a' }, { name: 'b' }] }) },
    admin: { listMessages: async () => ({ messages: Array(BATCH_BYTES_MAX / MIB - 1).fill(large), next: '' }) },
  };
  const call = { client, caller: { may: () => true }, params: { queue: 'orders' }, query: {} };
  const route = ROUTES.find(({ name }) => name === 'listDeadLetters');
  like(t, await route?.handle(call as unknown as Call), { next: 'b~' });
});
