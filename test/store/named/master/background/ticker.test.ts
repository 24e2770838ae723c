import test from 'ava';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import { like } from '../../../../support/like.js';
import { KIB, MIB, startVirtual } from '../../../../support/virtual_store.js';
import { bodiesOf, message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';
import { passThrough } from './traffic.js';

const HOUR_MS = 3_600_000;

test('a delay, a lease and a backoff each end on time, with one tick', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('jobs', { lease_ms: 700, backoff_min_ms: 3_300, backoff_max_ms: 3_300 }));
  const receiveAfter = async (wait_ms: number) => {
    const since_ms = clock.monotonic_ms();
    const received = await run(receiveAll(client, 'jobs', 1));
    const waited_ms = clock.monotonic_ms() - since_ms;
    t.true(Math.abs(waited_ms - wait_ms) < 30, `waited ${waited_ms} ms instead of ${wait_ms}`);
    return received;
  };
  await run(sendAll(client, 'jobs', message('a', { delay_ms: 4_500 })));
  await receiveAfter(4_500);
  await run(client.leases.nack('jobs', receiptsOf(await receiveAfter(700))));
  await receiveAfter(3_300);
  t.is(store.log.count('tick'), 3);
});

test('a tick that the log refuses is repeated', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  store.log.refuse('tick');
  await run(sendAll(client, 'jobs', message('a', { delay_ms: 100 })));
  await clock.advance(2_000);
  t.is(store.partition('jobs').delayed.table.count, 1);
  store.log.refuse(null);
  await clock.advance(1_500);
  t.is(store.partition('jobs').delayed.table.count, 0);
});

test('a queue that is deleted during its tick does not hold up the timers of other queues', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  for (const name of ['deleted', 'other']) await run(client.catalog.createQueue(name));
  await clock.advance(2_100 - clock.monotonic_ms());
  await run(sendAll(client, 'deleted', message('a', { delay_ms: 100 })));
  await run(sendAll(client, 'other', message('b', { delay_ms: 150 })));
  const target = targetOf(store.partition('deleted'));
  store.log.intercept = (operation) => operation === 'tick' && store.queues.context.apply(target, 'close', true);
  await clock.advance(200);
  t.is(store.partition('other').delayed.table.count, 0);
});

test('a follower proposes no ticks, and ends the overdue delays once it is master', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('a', { delay_ms: 100 })));
  store.log.role = () => ({ role: 'unknown' });
  await clock.advance(3_200);
  t.is(store.log.count('tick'), 0);
  store.log.role = () => ({ role: 'master' });
  await clock.advance(150);
  t.is(store.partition('jobs').delayed.table.count, 0);
});

test('the clock is replicated while a lease runs, so that restarts prolong the lease by seconds at most', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { lease_ms: 60_000 }));
  await run(sendAll(client, 'jobs', message('a')));
  await run(receiveAll(client, 'jobs', 1));
  await clock.advance(50_000);
  store.restart();
  await clock.advance(9_000);
  t.deepEqual(await run(client.receive('jobs')), []);
  await clock.advance(7_000);
  like(t, await run(client.receive('jobs')), [{ attempt: 2 }]);
});

test('nothing is written while messages are only ready or delayed', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('a'), message('b', { delay_ms: HOUR_MS })));
  const written = store.log.chosen.length;
  await clock.advance(30_000);
  t.is(store.log.chosen.length, written);
});

test('after the wall clock jumps back, a delay takes at most twice as long', async (t) => {
  const { clock, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('before', { delay_ms: 3_000 })));
  clock.wall_offset_ms -= HOUR_MS;
  await run(sendAll(client, 'jobs', message('after', { delay_ms: 3_000 })));
  await clock.advance(2_900);
  t.deepEqual(await run(client.receive('jobs')), []);
  await clock.advance(3_200);
  t.deepEqual(bodiesOf(await run(client.receive('jobs', { max: 2 }))), ['before', 'after']);
});

test('a wall clock that has jumped back does not freeze delays under a command every millisecond', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('a', { delay_ms: 100 })));
  clock.wall_offset_ms -= HOUR_MS;
  const partition = store.partition('jobs');
  for (let count = 0; count < 250; count += 1) await run(store.queues.context.apply(targetOf(partition), 'tick', {}));
  t.is(partition.delayed.table.count, 0);
});

test('a wall clock that jumps ahead ends delays, but not leases', async (t) => {
  const { clock, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('leased'), message('delayed', { delay_ms: HOUR_MS })));
  await run(receiveAll(client, 'jobs', 1));
  clock.wall_offset_ms += 2 * HOUR_MS;
  await clock.advance(1_100);
  t.deepEqual(bodiesOf(await run(client.receive('jobs', { max: 2 }))), ['delayed']);
});

test('messages that outlive retention_ms are counted and logged, with or without a group', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { retention_ms: 5_000 }));
  await run(client.catalog.createQueue('unread', { retention_ms: 5_000, groups: [] }));
  for (const name of ['jobs', 'unread']) await run(sendAll(client, name, message('a'), message('b')));
  await run(receiveAll(client, 'jobs', 1));
  await clock.advance(4_000);
  await run(sendAll(client, 'jobs', message('recent')));
  t.deepEqual(store.lines, []);
  await clock.advance(2_500);
  like(t, await run(client.admin.stats('jobs')), { groups: [{ expired: 2, ready: 1, in_flight: 0 }] });
  like(t, await run(client.admin.stats('unread')), { expired: 2, bytes: 0 });
  t.is(store.lines.length, 2);
  t.regex(store.lines[0] ?? '', /^WARN unconsumed messages expired .* queue=jobs group=default messages=2$/);
  t.regex(store.lines[1] ?? '', /^WARN unconsumed messages expired after retention_ms queue=unread messages=2$/);
});

test('history and dedup ids expire in an idle queue', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('jobs', { history_ms: 3_000, dedup_window_ms: 6_000 }));
  await run(sendAll(client, 'jobs', message('a', { dedup_id: 'x' })));
  await run(client.leases.ack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1)))));
  const { messages, dedup } = store.partition('jobs');
  const counts = [];
  for (const pause_ms of [2_000, 2_500, 3_000]) {
    await clock.advance(pause_ms);
    counts.push(`${messages.count} ${dedup.count}`);
  }
  t.deepEqual(counts, ['1 1', '0 1', '0 0']);
});

test('busy queues share store_hold_bytes equally, and leave a quiet queue its history', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 3 * MIB;
  const traffic = { quiet: 0.5, busy: 2, busier: 4 };
  for (const [name, mebibytes] of Object.entries(traffic)) {
    await run(client.catalog.createQueue(name));
    await run(passThrough(client, name, mebibytes));
  }
  await clock.advance(2_000);
  const [quiet = 0, busy = 0, busier = 0] = Object.keys(traffic).map((name) => historyBytes(store.partition(name)));
  t.is(busy, busier);
  const unused_bytes = 3 * MIB - quiet - busy - busier;
  t.true(unused_bytes >= 0 && unused_bytes < 2 * 65 * KIB, `${unused_bytes} bytes are unused`);
  t.is(await run(client.admin.replay('quiet', 'default', 0)), 8);
});

for (const [disk, state] of [
  ['a full disk', { reserve_bytes: 0 }],
  ['the full disk of one follower', { has_full_follower: true }],
] as const) {
  test(`${disk} drops all history, but no unconsumed message`, async (t) => {
    const { cluster, clock, store, client, run } = startVirtual(t);
    cluster.history_bytes_max = 3 * MIB;
    await run(client.catalog.createQueue('jobs'));
    await run(passThrough(client, 'jobs', 0.5));
    await run(sendAll(client, 'jobs', message('unconsumed')));
    Object.assign(store, state);
    await clock.advance(2_000);
    t.is((await run(client.admin.stats('jobs'))).history_bytes, 0);
    t.deepEqual(bodiesOf(await run(client.receive('jobs', { max: 10 }))), ['unconsumed']);
  });
}
