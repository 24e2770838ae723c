import { randomBytes } from 'node:crypto';
import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { BODY_BYTES_MAX } from '../../../src/ts/protocol/queues/limits.js';
import { like } from '../../support/like.js';
import { bodiesOf, message, receiptsOf, receiveAll, sendAll } from './fixture.js';
import {
  assertRefused,
  connectThrough,
  HOUR_MS,
  keyOfPartition,
  loseFirstReply,
  numbered,
  shareStore,
} from './shared_store.js';

const store = shareStore();
const hexOf = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');

test('bodies, keys and typed headers arrive byte for byte', async (t) => {
  const name = await store.newQueue();
  const headers = [
    { name: 'binary', type: 'Binary.gzip', value: Uint8Array.of(0, 0xff, 0xc3, 0x28) },
    { name: 'empty', type: '', value: new Uint8Array(0) },
    { name: 'empty', type: 'Number', value: Buffer.from('9007199254740993') },
  ];
  const sent = [
    { body: new Uint8Array(0), key: '', headers: [] },
    { body: Uint8Array.of(0xff, 0xfe, 0xed, 0xa0, 0x80, 0), key: '\ufeff\0é😀', headers },
    { body: Uint8Array.from({ length: 256 }, (_, byte) => byte), key: `\ufeff${'é'.repeat(126)}x`, headers: [] },
  ];
  await sendAll(store.client, name, ...sent, {});
  const content = ({ body, key, headers }: (typeof sent)[number]) => {
    return [hexOf(body), key, headers.map(({ name, type, value }) => [name, type, hexOf(value)])];
  };
  const received = await store.client.receive(name, { max: 10 });
  t.deepEqual(
    received.map((each) => content(each as never)),
    [...sent.map(content), ['', '', []]],
  );
});

test.serial('a batch of eight bodies of 1 MiB arrives intact, in replies of at most 8 MiB', async (t) => {
  const { client } = store;
  const name = await store.newQueue();
  const bodies = numbered(8).map(() => randomBytes(BODY_BYTES_MAX));
  await sendAll(client, name, ...bodies.map((body) => ({ body })));
  const page = await client.admin.listMessages(name);
  t.is(page.messages.length, 7);
  t.is((await client.admin.listMessages(name, { after: page.next })).messages.length, 1);
  const first = await client.receive(name, { max: 8 });
  t.is(first.length, 7);
  const received = [...first, ...(await client.receive(name, { max: 8 }))];
  t.true(bodies.every((body, at) => body.equals(received[at]?.body ?? Buffer.alloc(0))));
});

test('messages have distinct UUIDs, rising sequence numbers, and the times of their send and first receive', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ backoff_min_ms: 0 });
  const before_ms = Date.now();
  const ids = await sendAll(client, name, message('a'), message('b', { dedup_id: 'b' }));
  const others = await sendAll(client, await store.newQueue(), message('a'));
  for (const id of ids) t.regex(id, /^[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  t.is(new Set([...ids, ...others]).size, 3);
  const received = await client.receive(name, { max: 2 });
  like(t, received, [
    { id: ids[0], sequence_number: 1, dedup_id: '' },
    { id: ids[1], sequence_number: 2, dedup_id: 'b' },
  ]);
  const { sent_at_ms = 0, first_received_at_ms = 0 } = received[0] ?? {};
  const times = [before_ms, sent_at_ms, first_received_at_ms, Date.now()];
  t.deepEqual(times, times.toSorted());
  await client.leases.nack(name, receiptsOf(received), { delay_ms: 5 });
  like(t, await receiveAll(client, name, 1), [{ id: ids[0], attempt: 2, sent_at_ms, first_received_at_ms }]);
});

test('messages without a key spread over all partitions, and each is delivered once', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ partitions: 4 });
  const ids = await sendAll(client, name, ...numbered(200).map((body) => message(body)));
  t.is(new Set(ids.map((id) => id.split('-')[2])).size, 4);
  const received = await receiveAll(client, name, 200);
  const bodies = new Map(received.map(({ id, body }) => [id, Buffer.from(body).toString()]));
  t.deepEqual(
    ids.map((id) => bodies.get(id)),
    numbered(200),
  );
  t.deepEqual(await client.receive(name), []);
});

test('a dedup_id is stored once, whichever clients send it', async (t) => {
  const name = await store.newQueue({ partitions: 4 });
  const batch = [message('a', { dedup_id: 'x' }), message('b', { dedup_id: 'x', key: 'k' })];
  const results = await Promise.all(
    numbered(4).map(() => connectThrough(t, store.cluster).send(name, [...batch, ...batch])),
  );
  const all = results.flat().filter((result) => result.error === undefined);
  t.is(all.length, 16);
  t.is(new Set(all.map(({ id }) => id)).size, 2);
  t.is(all.filter(({ duplicate }) => !duplicate).length, 2);
  like(t, await store.client.admin.stats(name), { sent: 2 });
});

test("a message's own delay replaces the queue's default delay", async (t) => {
  const name = await store.newQueue({ delay_ms: HOUR_MS });
  const [now, past] = [message('now', { delay_ms: 0 }), message('past', { deliver_at_ms: 1 })];
  await sendAll(
    store.client,
    name,
    message('default'),
    now,
    past,
    message('at', { deliver_at_ms: Date.now() + HOUR_MS }),
  );
  t.deepEqual(bodiesOf(await store.client.receive(name, { max: 10 })), ['now', 'past']);
  like(t, await store.countsOf(name), { delayed: 2 });
});

test('a send whose reply is lost is stored once, and is not reported as a duplicate', async (t) => {
  const name = await store.newQueue();
  const results = await connectThrough(t, store.cluster, loseFirstReply('Send')).send(name, [message('a')]);
  const received = await store.client.receive(name, { max: 10 });
  t.deepEqual(results, [{ id: received[0]?.id, duplicate: false }]);
  t.is(received.length, 1);
});

test('another client can repeat a send with the same producer numbers, until they are settled', async (t) => {
  const name = await store.newQueue({ partitions: 3 });
  const batch = numbered(100).map((body) => message(body));
  const producer = { id: 2n ** 64n - 1n, first_sequence: 1, settled_below: 1 };
  const first = await store.client.send(name, batch, { producer });
  const repeated = await connectThrough(t, store.cluster).send(name, batch, { producer });
  t.deepEqual(
    repeated,
    first.map((result) => ({ ...result, duplicate: true })),
  );
  await store.client.send(name, batch, { producer: { ...producer, first_sequence: 101, settled_below: 101 } });
  for (const { error } of await store.client.send(name, batch, { producer })) {
    await assertRefused(t, error, 'sequence_settled');
  }
  like(t, await store.client.admin.stats(name), { sent: 200 });
});

test('a full partition refuses its part of a send, and the other partitions store theirs', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ partitions: 2, max_bytes: 1_000 });
  const queue = await client.catalog.getQueue(name);
  const large = (index: number) => message('x'.repeat(600), { key: keyOfPartition(queue, index) });
  const results = await client.send(name, [large(0), large(1), large(0)]);
  t.deepEqual(
    results.map(({ error }) => error?.reason),
    ['queue_full', undefined, 'queue_full'],
  );
  like(t, results[0]?.error, { retryable: true, outcome_unknown: false });
  await assertRefused(t, (await client.send(name, [large(1)]))[0]?.error, 'queue_full');
  await client.leases.ack(name, receiptsOf(await client.receive(name)));
  await sendAll(client, name, large(1));
  like(t, await client.admin.stats(name), { sent: 2 });
});

test('a message that exceeds the max_bytes of an empty queue is refused for good', async (t) => {
  const name = await store.newQueue({ partitions: 2, max_bytes: 2_000 });
  const [result] = await store.client.send(name, [message('x'.repeat(2_000))]);
  await assertRefused(t, result?.error, 'message_too_large', /2000 bytes.*raise max_bytes/);
});

test('a failed send has an unknown outcome only if a request may have reached the store', async (t) => {
  const name = await store.newQueue();
  for (const code of ['RPC_CONNECT', 'RPC_IO', 'RPC_TIMEOUT'] as const) {
    let attempts = 0;
    const client = connectThrough(t, store.cluster, async (method, forward) => {
      if (method !== 'Send') return forward();
      attempts += 1;
      throw new PhxError(attempts === 1 ? code : 'RPC_CONNECT', 'no reply');
    });
    await client.catalog.getQueue(name);
    const [result] = await client.send(name, [message('a')], { timeout_ms: 50 });
    like(t, result?.error, { reason: 'unavailable', retryable: true, outcome_unknown: code !== 'RPC_CONNECT' });
  }
});
