/** Replays, restarts, full queues and full disks that meet an unfinished workflow. */
import test from 'ava';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { like } from '../../../support/like.js';
import { KIB, MIB } from '../../../support/virtual_store.js';
import { bodiesOf, message } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, startWorkflows } from './fixture.js';

test('a replay of later messages keeps the journal of a running message whose redriven copy waits', async (t) => {
  const { begin, next, client, run, clock, details } = await startWorkflows(t);
  await (await begin()).nack({ dead: true });
  await run(client.admin.replay('orders', 'default', 0));
  const order = await next();
  await order.record('a');
  const since_ms = clock.wall_ms();
  await (await begin()).ack();
  await run(client.admin.redrive('orders', 'default', { all: true }));
  await run(client.admin.replay('orders', 'default', since_ms));
  like(t, await details(order.id), { journal: { steps: [{ name: 'a' }] } });
});

test('a full queue takes the children of its own workflows, even if many children wait already', async (t) => {
  const { begin, clock, store } = await startWorkflows(t, { max_bytes: MIB });
  const order = await begin(message('x'.repeat(MIB - KIB)));
  for (const name of ['a', 'b', 'c']) await order.spawn(name, 1_000, { queue: 'orders' });
  await clock.advance(5_000);
  t.is(waitingSendsOf(store.partition('orders')).count, 0);
});

test('a full disk takes large steps and nacks only within its share for work', async (t) => {
  const { begin, store } = await startWorkflows(t);
  const order = await begin();
  const value = JSON.stringify('x'.repeat(40 * KIB));
  store.reserve_bytes = 0;
  store.floors = { work: store.log.chosen_bytes + 60 * KIB, carry: store.log.chosen_bytes + MIB };
  await order.record('a', value);
  await assertRefused(t, order.record('b', value), 'store_full');
  t.deepEqual(await order.nack(), [null]);
});

test("a journal outlasts a new master's first lookup of the dead-letter queue, even if that finds nothing", async (t) => {
  const world = await startWorkflows(t, { history_ms: 0, dead_letter_queue: 'parts' });
  const { begin, next, clock, client, run } = world;
  const order = await begin();
  await order.record('a');
  await order.nack({ dead: true });
  await clock.advance(5_000);
  clock.wall_offset_ms += 2 * HOUR_MS;
  world.restart();
  const misses = world.missLookups(1);
  await clock.advance(10_000);
  t.is(misses.left, 0);
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {}));
  t.deepEqual((await next()).journal, { a: '1' });
});

test('a checkpoint keeps the record of a single child that has not been forwarded', async (t) => {
  const { begin, next, child_store, clock, restart } = await startWorkflows(t, { history_ms: 0 });
  child_store.log.refuse('send');
  const order = await begin();
  await order.spawn('parts', 1);
  await order.ack();
  await clock.advance(5_000);
  restart();
  child_store.log.refuse(null);
  t.deepEqual(bodiesOf([await next('parts')]), ['0']);
});
