import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { bodiesOf, connect, message, receiptsOf, receiveAll, sendAll } from './fixture.js';
import { assertRefused, connectThrough, loseFirstReply, numbered, shareStore } from './shared_store.js';

const store = shareStore();

test('eight workers share two partitions and keep each key in order through failures', async (t) => {
  const name = await store.newQueue({ partitions: 2, backoff_min_ms: 0 });
  await sendAll(store.client, name, ...numbered(96).map((body) => message(body, { key: `k${Number(body) % 12}` })));
  const workers = numbered(8).map(() => connect(t, store.cluster));
  const first = await Promise.all(workers.map((worker) => receiveAll(worker, name, 1)));
  t.is(new Set(first.flat().map(({ key }) => key)).size, 8);
  const handled: number[] = [];
  const done = new AbortController();
  const work = async (worker: (typeof workers)[number], at: number) => {
    for (let batch = first[at] ?? []; ; batch = await receiveAll(worker, name, 1, { signal: done.signal })) {
      const number = Number(bodiesOf(batch)[0]);
      const fails = number % 5 === 0 && batch[0]?.attempt === 1;
      if (!fails) handled.push(number);
      t.deepEqual(await worker.leases[fails ? 'nack' : 'ack'](name, receiptsOf(batch)), [null]);
      if (handled.length === 96) done.abort();
    }
  };
  await Promise.all(workers.map((worker, at) => t.throwsAsync(work(worker, at), { code: 'ABORTED' })));
  const byKey = (numbers: number[]) => numbers.toSorted((one, other) => (one % 12) - (other % 12));
  t.deepEqual(byKey(handled), byKey(numbered(96).map(Number)));
});

test('per_key delivers several messages of a key together, and a nack withdraws the later ones', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ backoff_min_ms: 0 });
  await sendAll(client, name, ...numbered(4).map((body) => message(body, { key: 'k' })));
  const receipts = receiptsOf(await client.receive(name, { max: 10, per_key: 3 }));
  t.is(receipts.length, 3);
  await client.leases.ack(name, receipts.slice(0, 1));
  await client.leases.nack(name, receipts.slice(1, 2));
  await assertRefused(t, (await client.leases.ack(name, receipts.slice(2)))[0], 'lease_lost');
  const again = await client.receive(name, { max: 10, per_key: 3 });
  t.deepEqual(bodiesOf(again), ['1', '2', '3']);
  like(t, again, [{ attempt: 2 }, { attempt: 1 }, { attempt: 1 }]);
});

test('a repeated request id returns the same leases from any client, until they are settled', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ partitions: 4 });
  await sendAll(client, name, ...numbered(40).map((key) => message(key, { key })));
  const options = { max: 2, request_id: 'once' };
  const first = await client.receive(name, options);
  t.is(first.length, 2);
  for (const wait_ms of [0, 0, 60_000]) {
    t.deepEqual(await connect(t, store.cluster).receive(name, { wait_ms, ...options }), first);
  }
  like(t, await store.countsOf(name), { in_flight: 2, received: 2 });
  await client.leases.ack(name, receiptsOf(first));
  t.false((await client.receive(name, options)).some(({ id }) => id === first[0]?.id));
});

test('a receive whose reply is lost gets the same leases from its retry', async (t) => {
  const name = await store.newQueue();
  await sendAll(store.client, name, message('a'), message('b'));
  const received = await connectThrough(t, store.cluster, loseFirstReply('Lease')).receive(name);
  t.deepEqual(bodiesOf(received), ['a']);
  like(t, await store.countsOf(name), { ready: 1, in_flight: 1, received: 1 });
});

for (const action of ['ack', 'nack', 'extend', 'release'] as const) {
  test(`${action} succeeds although its first reply is lost`, async (t) => {
    const name = await store.newQueue({ max_attempts: 1 });
    await sendAll(store.client, name, message('a'));
    const receipts = receiptsOf(await store.client.receive(name));
    t.deepEqual(await connectThrough(t, store.cluster, loseFirstReply('Settle')).leases[action](name, receipts), [
      null,
    ]);
    const counted = { ack: 'acknowledged', nack: 'dead', extend: 'in_flight', release: 'ready' }[action];
    like(t, await store.countsOf(name), { acknowledged: 0, dead: 0, in_flight: 0, ready: 0, [counted]: 1 });
  });

  test(`${action} with the receipt of an earlier delivery leaves the later one alone`, async (t) => {
    const { client } = store;
    const name = await store.newQueue();
    await sendAll(client, name, message('a'));
    const expired = receiptsOf(await client.receive(name, { lease_ms: 1 }));
    await receiveAll(client, name, 1);
    await assertRefused(t, (await client.leases[action](name, expired))[0], 'lease_lost');
    like(t, await store.countsOf(name), { in_flight: 1, acknowledged: 0 });
  });
}

test('an extension sets a new deadline, and an ack after the deadline still succeeds', async (t) => {
  const { client } = store;
  const name = await store.newQueue();
  await sendAll(client, name, message('a'));
  const receipts = receiptsOf(await client.receive(name));
  t.deepEqual(await client.leases.extend(name, receipts, { lease_ms: 1 }), [null]);
  await until('the lease expires', async () => (await store.countsOf(name))?.ready === 1);
  await assertRefused(t, (await client.leases.extend(name, receipts))[0], 'lease_lost');
  t.deepEqual(await client.leases.ack(name, receipts), [null]);
  t.deepEqual(await client.receive(name), []);
});

test('one call settles receipts of several partitions and groups, and rejects foreign and forged ones', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ partitions: 3, groups: ['a', 'b'] });
  const other = await store.newQueue();
  await sendAll(client, name, ...numbered(9).map((key) => message(key, { key })));
  await sendAll(client, other, message('foreign'));
  const own = receiptsOf((await Promise.all(['a', 'b'].map((group) => receiveAll(client, name, 9, { group })))).flat());
  const of_unknown_group = (own[0] ?? '').split('.').with(2, 'z').join('.');
  const invalid = [...receiptsOf(await client.receive(other)), '', 'nonsense', of_unknown_group];
  const results = await client.leases.ack(name, [...invalid, ...own], { timeout_ms: 10_000 });
  t.deepEqual(
    results.map((error) => error?.reason),
    [...invalid.map(() => 'invalid_receipt'), ...own.map(() => undefined)],
  );
  like(t, (await client.admin.stats(name)).groups, [{ acknowledged: 9 }, { acknowledged: 9 }]);
  like(t, await store.countsOf(other), { in_flight: 1 });
});

for (const is_lost of [false, true]) {
  test(`a receive that is aborted while its reply is ${is_lost ? 'lost' : 'in flight'} costs no attempt`, async (t) => {
    const name = await store.newQueue();
    await sendAll(store.client, name, message('a'));
    const abort = new AbortController();
    const client = connectThrough(t, store.cluster, async (method, forward) => {
      const reply = await forward();
      if (method !== 'Lease' || abort.signal.aborted) return reply;
      abort.abort();
      if (is_lost) throw new PhxError('RPC_IO', 'the connection broke');
      return reply;
    });
    await t.throwsAsync(client.receive(name, { signal: abort.signal }), { code: 'ABORTED' });
    like(t, await store.client.receive(name), [{ attempt: 1 }]);
  });
}

test('an aborted receive stops calling a store that it cannot reach', async (t) => {
  const name = await store.newQueue();
  const abort = new AbortController();
  let attempts = 0;
  const client = connectThrough(t, store.cluster, async (method, forward) => {
    if (method !== 'Lease') return forward();
    attempts += 1;
    abort.abort();
    throw new PhxError('RPC_CONNECT', 'connection refused');
  });
  await client.catalog.getQueue(name);
  await t.throwsAsync(client.receive(name, { signal: abort.signal, timeout_ms: 5_000 }), { code: 'ABORTED' });
  t.is(attempts, 1);
});

test.serial('polling an empty or paused queue writes nothing to the log', async (t) => {
  const { client } = store;
  const [empty, paused] = [await store.newQueue({ partitions: 3 }), await store.newQueue()];
  await sendAll(client, paused, message('a'));
  await client.catalog.setPaused(paused, 'default', true);
  const before = await store.proposals();
  t.true(before > 0);
  for (const name of [empty, paused]) {
    for (const options of [{}, { wait_ms: 20 }, { request_id: 'r' }])
      t.deepEqual(await client.receive(name, options), []);
  }
  t.is(await store.proposals(), before);
});
