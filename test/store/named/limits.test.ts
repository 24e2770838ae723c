/** The tests are serial, because they count the proposals of a refused request. */
import test from 'ava';
import { DELAY_MS_MAX } from '../../../src/ts/protocol/limits.js';
import type { QueueErrorReason } from '../../../src/ts/protocol/queues/errors.js';
import {
  BODY_BYTES_MAX,
  GROUPS_MAX,
  HEADERS_BYTES_MAX,
  LEASE_MS_MAX,
  PARTITIONS_MAX,
} from '../../../src/ts/protocol/queues/limits.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import type { OutgoingMessage } from '../../../src/ts/store_client/queues/sending/sender.js';
import { like } from '../../support/like.js';
import { STORE_ID, TOPIC_ID } from '../requests.js';
import { bodiesOf, message, sendAll, startQueues } from './fixture.js';
import { assertRefused, connectThrough, HOUR_MS, numbered, shareStore } from './shared_store.js';

const store = shareStore();
const headerOf = (bytes: number) => [{ name: 'h', value: new Uint8Array(bytes - 9) }];
const tagsOf = (count: number, value = '') => numbered(count).map((name) => ({ name, value }));

test.serial.before(async () => {
  await store.client.catalog.createQueue('target');
  await store.client.catalog.createQueue('q', { dead_letter_queue: 'target' });
  await store.client.catalog.createQueue('crowded', { groups: numbered(GROUPS_MAX) });
});

/** The valid message in front shows that an invalid one fails the whole send. */
const send = (client: QueueClient, ...messages: OutgoingMessage[]) => client.send('q', [message('valid'), ...messages]);
const sendAs = (client: QueueClient, producer: object) =>
  client.send('q', [{}], { producer: { id: 1n, first_sequence: 1, settled_below: 0, ...producer } });

type Cases = Record<string, (client: QueueClient) => Promise<unknown>>;

const REFUSALS: Partial<Record<QueueErrorReason, Cases>> = {
  invalid_argument: {
    'a key of 257 bytes': (client) => send(client, { key: `${'é'.repeat(128)}x` }),
    'a key with an unpaired surrogate': (client) => send(client, { key: '\ud800' }),
    'a dedup_id of 257 bytes': (client) => send(client, { dedup_id: 'x'.repeat(257) }),
    'a delay above 366 days': (client) => send(client, { delay_ms: DELAY_MS_MAX + 1 }),
    'a negative delay': (client) => send(client, { delay_ms: -2 }),
    'a fractional delay': (client) => send(client, { delay_ms: 0.5 }),
    'a delivery time beyond 366 days': async (client) =>
      (await send(client, { deliver_at_ms: Date.now() + DELAY_MS_MAX + HOUR_MS }))[0]?.error,
    'both a delay and a delivery time': (client) => send(client, { delay_ms: 1, deliver_at_ms: 1 }),
    'a header without a name': (client) => send(client, { headers: [{ value: Buffer.from('x') }] }),
    'the producer id 0': (client) => sendAs(client, { id: 0n }),
    'a producer id of 65 bits': (client) => sendAs(client, { id: 2n ** 64n }),
    'the sequence number 0': (client) => sendAs(client, { first_sequence: 0 }),
    'a settled_below above the first sequence number': (client) => sendAs(client, { settled_below: 2 }),
    'a receive of no message': (client) => client.receive('q', { max: 0 }),
    'a receive of 1,001 messages': (client) => client.receive('q', { max: 1_001 }),
    'a per_key of 0': (client) => client.receive('q', { per_key: 0 }),
    'a wait above a minute': (client) => client.receive('q', { wait_ms: 60_001 }),
    'a lease above 12 hours': (client) => client.receive('q', { lease_ms: LEASE_MS_MAX + 1 }),
    'a request id of 257 bytes': (client) => client.receive('q', { request_id: 'x'.repeat(257) }),
    'a timeout that is not a number': (client) => client.receive('q', { timeout_ms: Number.NaN }),
    'an extension above 12 hours': ({ leases }) => leases.extend('q', [], { lease_ms: LEASE_MS_MAX + 1 }),
    'a retry after more than 366 days': ({ leases }) => leases.nack('q', [], { delay_ms: DELAY_MS_MAX + 1 }),
    'a queue with 65 partitions': ({ catalog }) => catalog.createQueue('new', { partitions: PARTITIONS_MAX + 1 }),
    'an unknown setting': ({ catalog }) => catalog.createQueue('new', { leaseMs: 1 } as never),
    '51 tags': ({ catalog }) => catalog.updateQueue('q', { tags: tagsOf(51) }),
    'a missing dead_letter_queue': ({ catalog }) => catalog.createQueue('new', { dead_letter_queue: 'missing' }),
    'a pub as dead_letter_queue': ({ catalog }) => catalog.updateQueue('q', { dead_letter_queue: 'pub-1' }),
    'a queue as its own dead_letter_queue': ({ catalog }) => catalog.updateQueue('q', { dead_letter_queue: 'q' }),
    'a cycle of dead letters': ({ catalog }) => catalog.updateQueue('target', { dead_letter_queue: 'q' }),
    "an override of a queue's own setting": ({ catalog }) => catalog.putGroup('q', 'g', { delay_ms: 1 } as never),
    'an unknown start of a group': ({ catalog }) => catalog.putGroup('q', 'g', { start: 'middle' as never }),
    'a page of 1,001 queues': ({ catalog }) => catalog.listQueues({ limit: 1_001 }),
    'a page of 1,001 messages': ({ admin }) => admin.listMessages('q', { limit: 1_001 }),
    'a malformed page token': ({ admin }) => admin.listMessages('q', { after: 'x' }),
    'an unknown state': ({ admin }) => admin.listMessages('q', { state: 'finished' as never }),
    'a replay from a negative time': ({ admin }) => admin.replay('q', 'default', -1),
    'a drop of both ids and all': ({ admin }) => admin.drop('q', 'default', { ids: [], all: true }),
    'a drop of neither ids nor all': ({ admin }) => admin.drop('q', 'default', {} as never),
  },
  message_too_large: {
    'a body above 1 MiB': (client) => send(client, { body: new Uint8Array(BODY_BYTES_MAX + 1) }),
    'headers above 64 KiB': (client) => send(client, { headers: headerOf(HEADERS_BYTES_MAX + 1) }),
  },
  request_too_large: {
    'a send of 1,001 messages': (client) => send(client, ...numbered(1_000).map(() => ({}))),
    'a send above 8 MiB': (client) => send(client, ...Array(8).fill({ body: new Uint8Array(BODY_BYTES_MAX) })),
    'an ack of 1,001 receipts': ({ leases }) => leases.ack('q', numbered(1_001)),
    'a redrive of 1,001 ids': ({ admin }) => admin.redrive('q', 'default', { ids: numbered(1_001) }),
  },
  too_many_groups: {
    'a queue with 33 groups': ({ catalog }) => catalog.createQueue('new', { groups: numbered(GROUPS_MAX + 1) }),
    'a 33rd group': ({ catalog }) => catalog.putGroup('crowded', 'extra'),
  },
  queue_not_found: {
    'a send to an unknown queue': (client) => client.send('missing', [{}]),
    'a receive from an unknown queue': (client) => client.receive('missing', { wait_ms: 60_000 }),
    'an ack on an unknown queue': ({ leases }) => leases.ack('missing', ['x']),
    'an update of an unknown queue': ({ catalog }) => catalog.updateQueue('missing', {}),
    'a deletion of an unknown queue': ({ catalog }) => catalog.deleteQueue('missing'),
    'a group of an unknown queue': ({ catalog }) => catalog.putGroup('missing', 'g'),
  },
  group_not_found: {
    'a receive for an unknown group': (client) => client.receive('q', { group: 'missing', wait_ms: 60_000 }),
    'a pause of an unknown group': ({ catalog }) => catalog.setPaused('q', 'missing', true),
    'a deletion of an unknown group': ({ catalog }) => catalog.deleteGroup('q', 'missing'),
    'a purge of an unknown group': ({ admin }) => admin.purge('q', 'missing'),
  },
  message_not_found: { 'a lookup of a malformed id': ({ admin }) => admin.findMessage('q', 'x') },
  queue_exists: { 'a queue with other settings': ({ catalog }) => catalog.createQueue('q', { lease_ms: 1 }) },
  queue_in_use: { 'a deletion of a dead_letter_queue': ({ catalog }) => catalog.deleteQueue('target') },
  defined_in_files: {
    'a send to a pub': (client) => client.send('pub-1', [{}]),
    'a receive for a cursor group': (client) => client.receive('pub-1', { group: 'group-1' }),
    'an update of a pub': ({ catalog }) => catalog.updateQueue('pub-1', { lease_ms: 1 }),
    'a deletion of a pub': ({ catalog }) => catalog.deleteQueue('pub-1'),
    'a lease group with the name of a cursor group': ({ catalog }) => catalog.putGroup('pub-1', 'group-2'),
  },
};

/** The catalog's rules refuse these. The refusal is recorded, so that a late copy of the request cannot succeed. */
const RECORDED = new Set([
  'a missing dead_letter_queue',
  'a pub as dead_letter_queue',
  'a queue as its own dead_letter_queue',
  'a cycle of dead letters',
  'a queue with 33 groups',
  'a 33rd group',
  'an update of an unknown queue',
  'a group of an unknown queue',
  'a pause of an unknown group',
  'a queue with other settings',
  'a deletion of a dead_letter_queue',
  'an update of a pub',
  'a deletion of a pub',
  'a lease group with the name of a cursor group',
]);

for (const [reason, cases] of Object.entries(REFUSALS)) {
  for (const [title, run] of Object.entries(cases)) {
    const records = RECORDED.has(title) ? 1 : 0;
    test.serial(
      `refuses ${title} with ${reason}, and proposes ${records === 0 ? 'nothing' : 'only its record'}`,
      async (t) => {
        const [queues, before] = [await store.client.catalog.listQueues(), await store.proposals()];
        await assertRefused(t, run(store.client), reason as QueueErrorReason);
        t.is(await store.proposals(), before + records);
        t.deepEqual(await store.client.catalog.listQueues(), queues);
      },
    );
  }
}

test.serial('reports overloaded once a store has refused every attempt', async (t) => {
  const client = connectThrough(t, store.cluster, async (method, forward) =>
    method === 'Send' ? { result: RetCode.PROPOSE_FAST_REJECT, body: new Uint8Array(0) } : forward(),
  );
  await client.catalog.getQueue('q');
  await assertRefused(t, (await client.send('q', [{}], { timeout_ms: 30 }))[0]?.error, 'overloaded');
});

test.serial('reports wrong_store to a client that expects another topic or store', async (t) => {
  for (const [topic_id, store_id] of [[TOPIC_ID + 1, STORE_ID] as const, [TOPIC_ID, STORE_ID + 1] as const]) {
    const stores = [{ store_id, addrs: store.cluster.addresses, scale: 100 }];
    const client = new QueueClient({ topology: () => ({ topic_id, stores }) });
    t.teardown(() => client.close());
    await assertRefused(t, client.catalog.createQueue('new'), 'wrong_store');
  }
});

test.serial('a client recovers after its cluster was replaced by one with the same queue', async (t) => {
  const replacement = await startQueues(t, { groups: 1 });
  await replacement.client.catalog.createQueue('q');
  let { addresses: addrs } = store.cluster;
  const topology = () => ({ topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs, scale: 100 }] });
  const [sender, worker] = [new QueueClient({ topology }), new QueueClient({ topology })];
  t.teardown(() => Promise.all([sender.close(), worker.close()]));
  await Promise.all([sender.catalog.getQueue('q'), worker.catalog.getQueue('q')]);
  // The clients remember the address of the catalog's master until it fails.
  await store.cluster.close();
  t.teardown(() => store.cluster.startAll());
  addrs = replacement.cluster.addresses;
  like(t, (await sender.send('q', [message('a')]))[0]?.error, { reason: 'wrong_store' });
  await sendAll(sender, 'q', message('b'));
  t.deepEqual(bodiesOf(await worker.receive('q')), ['b']);
});

test.serial('accepts a request that is exactly at every limit', async (t) => {
  const { client } = store;
  const name = await store.newQueue({
    partitions: PARTITIONS_MAX,
    lease_ms: LEASE_MS_MAX,
    tags: tagsOf(50, 'v'.repeat(162)),
  });
  const largest = {
    body: new Uint8Array(BODY_BYTES_MAX),
    headers: headerOf(HEADERS_BYTES_MAX),
    key: 'k'.repeat(256),
    dedup_id: 'd'.repeat(256),
  };
  await sendAll(client, name, largest, ...numbered(999).map(() => ({ delay_ms: DELAY_MS_MAX })));
  const options = { max: 1_000, per_key: 1_000, wait_ms: 60_000, lease_ms: LEASE_MS_MAX, request_id: 'r'.repeat(256) };
  const [received] = await client.receive(name, options);
  const results = await client.leases.nack(name, Array(1_000).fill(received?.receipt), { delay_ms: DELAY_MS_MAX });
  t.deepEqual(results, Array(1_000).fill(null));
  like(t, await store.countsOf(name), { delayed: 1_000 });
});
