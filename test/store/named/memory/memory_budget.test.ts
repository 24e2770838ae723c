import test, { type ExecutionContext } from 'ava';
import { DRAINING_LEASES_MAX } from '../../../../src/ts/store/queue/limits.js';
import { like } from '../../../support/like.js';
import { KIB, MIB, startVirtual } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { BATCH, sendMany, sendUntilFull, settleAll } from './fixture.js';

const HOUR_MS = 3_600_000;
const STATE_BYTES_MAX = 2 * MIB;

function start(t: ExecutionContext) {
  const virtual = startVirtual(t);
  const { store } = virtual;
  store.memory_limits.state_bytes_max = STATE_BYTES_MAX;
  return { status: () => store.queues.context.memory.status(), ...virtual };
}

test(` the largest queue is refused first, and accepts sends again once it is drained`, async (t) => {
  const { clock, store, client, run, status } = start(t);
  for (const name of ['large', 'second', 'small']) await run(client.catalog.createQueue(name));
  const large = await run(sendUntilFull(client, 'large'));
  t.regex(large.text, /^queue "large" has used up its share of the nodes' memory, with 1\.\d MiB: .*--memory/);
  const second = await run(sendUntilFull(client, 'second'));
  t.true(second.count > 0 && second.count < large.count / 2);
  await run(sendAll(client, 'small', message('m')));
  await clock.advance(1_000);
  like(t, status(), { largest_queue: 'large', full_queues: ['large', 'second'] });
  t.true(status().state_bytes < STATE_BYTES_MAX);
  t.true(store.lines.some((line) => /^WARN .*share of the memory.*queue=large/.test(line)));

  t.is(await run(settleAll(client, 'large')), large.count);
  await clock.advance(1_000);
  t.deepEqual(status().full_queues, []);
  for (const name of ['large', 'second']) await run(sendMany(client, name, BATCH));
});

test(` failing workers cannot turn the backlog of a full queue into retries`, async (t) => {
  const { clock, client, run, status } = start(t);
  const groups = ['a', 'b'];
  await run(client.catalog.createQueue('jobs', { groups, max_attempts: 0 }));
  const { count } = await run(sendUntilFull(client, 'jobs'));
  for (const group of groups) {
    const failed = await run(settleAll(client, 'jobs', { group, nack: { delay_ms: 10_000 } }));
    t.true(failed >= DRAINING_LEASES_MAX && failed < count / 4, `${failed} of ${count} messages have failed`);
  }
  t.true(status().state_bytes < 1.25 * STATE_BYTES_MAX);
  await clock.advance(11_000);
  for (const group of groups) t.is(await run(settleAll(client, 'jobs', { group })), count);
});

test('workers that only postpone cannot turn the backlog of a full queue into postponed messages', async (t) => {
  const { clock, client, run, status } = start(t);
  await run(client.catalog.createQueue('jobs'));
  const { count } = await run(sendUntilFull(client, 'jobs'));
  const postponed = new Set<string>();
  for (let round = 0; round < 60; round += 1) {
    const messages = await run(client.receive('jobs', { max: BATCH }));
    for (const { id } of messages) postponed.add(id);
    await run(client.leases.release('jobs', receiptsOf(messages), { delay_ms: 10 }));
    await clock.advance(20);
  }
  t.true(postponed.size < count / 4, `${postponed.size} of ${count} messages were postponed`);
  t.true(status().state_bytes < 1.25 * STATE_BYTES_MAX);
  t.is(await run(settleAll(client, 'jobs')), count);
});

test('the dead letters of many groups stay bounded, and dropping them lets the workers continue', async (t) => {
  const { client, run, status } = start(t);
  const groups = ['a', 'b', 'c'];
  await run(client.catalog.createQueue('jobs', { groups }));
  const { count } = await run(sendUntilFull(client, 'jobs'));
  const dead: number[] = [];
  for (const group of groups) dead.push(await run(settleAll(client, 'jobs', { group, nack: { dead: true } })));
  t.true(status().state_bytes < 1.25 * STATE_BYTES_MAX, `${status().state_bytes} bytes with ${dead} dead letters`);
  for (const group of groups) await run(client.admin.drop('jobs', group, { all: true }));
  for (const [at, group] of groups.entries())
    t.is(await run(settleAll(client, 'jobs', { group })), count - (dead[at] ?? 0));
});

test('the retries of a queue with many partitions and groups stay bounded, and it can be drained', async (t) => {
  const { clock, client, run, status } = start(t);
  const groups = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
  await run(client.catalog.createQueue('jobs', { partitions: 4, groups, max_attempts: 0 }));
  await run(sendMany(client, 'jobs', 2_000, (at) => ({ key: `k${at}` })));
  for (const group of groups) await run(settleAll(client, 'jobs', { group, nack: { delay_ms: 10_000 } }));
  t.true(status().state_bytes < 1.25 * STATE_BYTES_MAX, `${status().state_bytes} bytes`);
  await clock.advance(11_000);
  t.is(await run(settleAll(client, 'jobs', { group: 'h' })), 2_000);
});

test('a small queue works on a node that is far above a lowered budget, and a purge ends that', async (t) => {
  const { clock, store, client, run, status } = start(t);
  for (const name of ['large', 'small']) await run(client.catalog.createQueue(name));
  await run(sendUntilFull(client, 'large'));
  store.memory_limits.state_bytes_max = STATE_BYTES_MAX / 4;
  store.checkpoint();
  store.restart();
  await clock.advance(1_000);
  t.deepEqual(status().full_queues, ['large']);
  await run(sendAll(client, 'small', message('m')));
  t.is(await run(settleAll(client, 'small')), 1);
  await run(client.admin.purge('large', 'default'));
  await clock.advance(2_000);
  t.deepEqual(status().full_queues, []);
  await run(sendMany(client, 'large', BATCH));
});

test('a deleted queue leaves nothing in the accounts', async (t) => {
  const { client, run, status } = start(t);
  await run(client.catalog.createQueue('jobs', { partitions: 3 }));
  await run(sendUntilFull(client, 'jobs', (at) => ({ key: `k${at}` })));
  await run(client.catalog.deleteQueue('jobs'));
  t.deepEqual(status(), { state_bytes: 0, largest_queue: null, full_queues: [] });
});

test('a full queue still recognises a duplicate', async (t) => {
  const { client, run } = start(t);
  await run(client.catalog.createQueue('jobs'));
  const first = await run(sendAll(client, 'jobs', message('m', { dedup_id: 'once' })));
  await run(sendUntilFull(client, 'jobs'));
  t.deepEqual(await run(sendAll(client, 'jobs', message('m', { dedup_id: 'once' }))), first);
});

test('a small JavaScript heap limits tenants, but not dedup ids', async (t) => {
  const { store, client, run } = start(t);
  store.memory_limits = { state_bytes_max: 1_024 * MIB, heap_bytes_max: 256 * KIB };
  for (const name of ['tenants', 'deduplicated']) await run(client.catalog.createQueue(name));
  const { count } = await run(sendUntilFull(client, 'tenants', (at) => ({ tenant: `${at}` })));
  t.true(count <= 2_000);
  await run(sendMany(client, 'deduplicated', 10_000, (at) => ({ dedup_id: `${at}` })));
});

test('partitions and groups that do not fit are refused, and an existing queue is confirmed', async (t) => {
  const { store, client, run } = start(t);
  const groups = Array.from({ length: 32 }, (_, at) => `g${at}`);
  const refusal = { reason: 'too_many_partitions', message: /no memory for more partitions and groups/ };
  const error = await t.throwsAsync(run(client.catalog.createQueue('wide', { partitions: 64, groups })), {
    message: refusal.message,
  });
  like(t, error, { reason: refusal.reason });
  await run(client.catalog.createQueue('wide', { partitions: 64, lease_ms: HOUR_MS }));
  store.memory_limits.state_bytes_max /= 2;
  like(t, await t.throwsAsync(run(client.catalog.putGroup('wide', 'more', {}))), { reason: 'too_many_groups' });
  await t.notThrowsAsync(run(client.catalog.createQueue('wide', { partitions: 64 })));
});

/** Two stores, of which only the second lacks memory. */
function startTwoStores(t: ExecutionContext) {
  const { cluster, client, run } = startVirtual(t);
  const second = cluster.addStore(2);
  second.memory_limits.state_bytes_max = STATE_BYTES_MAX;
  const create = (name: string, settings: object) => client.catalog.createQueue(name, { stores: [2], ...settings });
  return { second, client, run, create };
}

test('partitions and groups that do not fit into a later store are refused', async (t) => {
  const { client, run, create } = startTwoStores(t);
  await run(create('wide', { partitions: 64 }));
  like(t, await t.throwsAsync(run(create('wider', { partitions: 64 })), { message: /in store 2/ }), {
    reason: 'too_many_partitions',
  });
  await run(client.catalog.putGroup('wide', 'second', {}));
  like(t, await t.throwsAsync(run(client.catalog.putGroup('wide', 'third', {}))), { reason: 'too_many_groups' });
  await t.notThrowsAsync(run(create('wider', { partitions: 64, stores: [1] })));
});

test('queues that are created at once do not count the same free memory', async (t) => {
  const { run, create } = startTwoStores(t);
  const outcomes = await run(Promise.allSettled(['a', 'b', 'c'].map((name) => create(name, { partitions: 64 }))));
  t.is(outcomes.filter(({ status }) => status === 'fulfilled').length, 1);
});

test('a store that does not answer keeps its last limit', async (t) => {
  const { second, run, create } = startTwoStores(t);
  await run(create('wide', { partitions: 64 }));
  second.is_reachable = false;
  like(t, await t.throwsAsync(run(create('wider', { partitions: 64 }))), { reason: 'too_many_partitions' });
});
