/** Workflows that have begun must be able to finish when a queue, the memory or the disk is full. */
import test from 'ava';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { like } from '../../../support/like.js';
import { KIB, MIB, type VirtualStore } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, joined, startWorkflows } from './fixture.js';

const sized = (bytes: number) => ({ body: Buffer.alloc(bytes) });

/** Sets a store's limit so that its queues hold a tenth more than they may. */
function exceedMemory({ queues, memory_limits }: VirtualStore) {
  const { accounts } = queues.context.memory;
  accounts.update();
  memory_limits.state_bytes_max = (accounts.total.fixed_bytes + accounts.total.live_bytes) / 0.8 / 1.1;
}

test('a full queue takes the children of its own workflows and the sends ahead of them, but no later ones', async (t) => {
  const { begin, client, run, clock, poll } = await startWorkflows(t, { max_bytes: KIB });
  const [first, last, order] = [await begin(), await begin(), await begin(sized(900))];
  const sends = [[{ queue: 'orders', message: sized(200) }]];
  await run(client.leases.ack('orders', [first.receipt], { sends }));
  await clock.advance(10_000);
  t.deepEqual(await poll(), []);
  await order.spawn('parts', 1, { queue: 'orders' });
  await clock.advance(30_000);
  await run(client.leases.ack('orders', [last.receipt], { sends }));
  await clock.advance(10_000);
  t.is((await poll()).length, 2);
});

test('a full queue takes the grandchildren of its workflows, also after a restart', async (t) => {
  const { begin, next, store, restart } = await startWorkflows(t, { max_bytes: KIB });
  await (await begin(sized(950))).spawn('parts', 1);
  const child = await next('parts');
  store.log.refuse('send');
  await child.spawn('leaves', 1, { queue: 'orders' });
  restart();
  store.log.refuse(null);
  like(t, await next(), { parent: { id: child.id } });
});

test('a parent gets results and reasons from a queue that its children keep at the memory limit', async (t) => {
  const { begin, next, client, run, clock, child_store, children } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('parts', 2);
  const [good, bad] = [await next('parts'), await next('parts')];
  child_store.memory_limits.state_bytes_max = 100;
  await assertRefused(t, run(sendAll(client, 'parts', message('a'))), 'queue_full');
  await good.ack('7');
  await bad.nack({ dead: true, reason: 'broken' });
  await clock.advance(500);
  t.deepEqual(await children(order.id), ['0 acknowledged 7', '1 dead_lettered broken']);
});

test('without memory, a signal wakes its workflow, however many others wait', async (t) => {
  const { begin, next, signal, store, restart, client, run, clock } = await startWorkflows(t);
  const ids: string[] = [];
  for (let left = 20; left > 0; left -= 1) {
    const { id, wait } = await begin();
    await wait('go', 'signal');
    ids.push(id);
    if (left === 10) restart();
  }
  await run(client.admin.cancelMessage('orders', ids.pop() as string));
  store.memory_limits.state_bytes_max = 100;
  await clock.advance(2_000);
  for (const id of ids) {
    await signal(id, 'go');
    const order = await next();
    t.deepEqual(await order.wait('go', 'signal'), { suspended: false, value: '1' });
    await order.ack();
  }
  t.is(store.partition('orders').group(1).unsettled.retry_count, 0);
});

test('a Paxos group at its limit of state leases a message, however many workflows wait', async (t) => {
  const { poll, client, run, store, send } = await startWorkflows(t);
  await run(sendAll(client, 'orders', ...Array(1_000).fill(message('a'))));
  const leased = await poll();
  await run(
    Promise.all(
      leased.map(({ receipt }) => client.workflows.suspend('orders', { receipt, name: 'go', for: 'signal' })),
    ),
  );
  await send();
  t.is(store.partition('orders').group(1).available(false), 1);
});

test('a full disk takes the small signal for which a workflow waits, and no other', async (t) => {
  const { begin, next, signal, store } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('go', 'signal');
  store.reserve_bytes = 0;
  store.floors = { work: 0, carry: store.log.chosen_bytes + MIB };
  await assertRefused(t, signal(id, 'other'), 'store_full');
  await assertRefused(t, signal(id, 'go', '1'.repeat(2 * KIB)), 'store_full');
  await signal(id, 'go');
  like(t, await (await next()).wait('go', 'signal'), { value: '1' });
});

test('a queue whose workflows have used up its memory runs their children ahead of its backlog', async (t) => {
  const world = await startWorkflows(t, { groups: ['default', 'audit'], tenant_concurrency: 1 });
  const { begin, poll, next, client, run, store, clock, restart } = world;
  const parent = await begin({ priority: 9 });
  const backlog = () => run(sendAll(client, 'orders', ...Array(1_000).fill(message('a', { priority: 9 }))));
  await backlog();
  await run(client.leases.release('orders', receiptsOf(await poll()), { delay_ms: HOUR_MS }));
  await backlog();
  // One search cannot pass all of these.
  await parent.spawn('later', Array(600).fill(message('later', { delay_ms: 30_000 })), { queue: 'orders' });
  await parent.spawn('audited', 1, { queue: 'orders', group: 'audit' });
  await clock.advance(100);
  exceedMemory(store);
  t.deepEqual(await poll(), []);
  const children = [{ key: 'k' }, { key: 'k' }, { tenant: 't' }, { tenant: 't' }].map((each) => message('c', each));
  await parent.spawn('now', children, { queue: 'orders' });
  for (const round of [0, 1]) {
    const leased = await poll('orders', { wait_ms: 10_000 });
    like(t, leased, [{ key: 'k' }, { tenant: 't' }, undefined], `round ${round}`);
    await run(client.leases.ack('orders', receiptsOf(leased)));
    restart();
  }
  t.deepEqual(await poll('orders', { wait_ms: 3_000 }), []);
  await parent.wait('all', 'children', 1_000);
  t.deepEqual(await (await next()).wait('all', 'children'), joined(605, 4, 0, true));
  like(t, await next(), { parent: { id: parent.id } });
});

test('without memory, a queue starts no further children unless it has their parents', async (t) => {
  const { begin, poll, client, run, child_store, clock } = await startWorkflows(t);
  const { spawn } = await begin();
  for (const name of ['a', 'b']) await spawn(name, 1_000);
  await clock.advance(100);
  await run(client.leases.nack('parts', receiptsOf(await poll('parts')), { delay_ms: HOUR_MS }));
  exceedMemory(child_store);
  t.deepEqual(await poll('parts'), []);
});

test('without memory, a queue takes the children of its workflows only as fast as they start', async (t) => {
  const { begin, client, run, store, clock } = await startWorkflows(t);
  const { spawn } = await begin();
  for (let left = 20; left > 0; left -= 1) await run(sendAll(client, 'orders', ...Array(1_000).fill(message('a'))));
  await spawn('a', 1_000, { queue: 'orders' });
  await clock.advance(100);
  exceedMemory(store);
  for (const name of ['b', 'c']) {
    await spawn(name, 10, { queue: 'orders' });
    await clock.advance(2_000);
  }
  t.is(waitingSendsOf(store.partition('orders')).count, 10);
});

test("two full queues take each other's children and the sends ahead of them, but no others", async (t) => {
  const world = await startWorkflows(t, { max_bytes: KIB }, { max_bytes: KIB });
  const { begin, next, poll, client, run, clock, store } = world;
  const [early, late, order] = [await begin(), await begin(), await begin(sized(900))];
  await run(sendAll(client, 'parts', sized(950)));
  const part = await next('parts');
  const follow = ({ receipt }: typeof early) =>
    run(client.leases.ack('orders', [receipt], { sends: [[{ queue: 'parts', message: sized(200) }]] }));
  const delivered = async () => {
    await clock.advance(5_000);
    return [(await poll('orders')).length, (await poll('parts')).length];
  };
  await follow(early);
  await order.spawn('a', [sized(200)]);
  await part.spawn('own', 1);
  t.deepEqual(await delivered(), [0, 1]);
  await part.spawn('a', [sized(200)], { queue: 'orders' });
  t.deepEqual(await delivered(), [1, 2]);
  await follow(late);
  t.deepEqual(await delivered(), [0, 0]);
  for (const name of ['b', 'c', 'd']) await order.spawn(name, 1_000);
  await clock.advance(5_000);
  const { count } = waitingSendsOf(store.partition('orders'));
  t.true(count > 0 && count <= 2_000, `${count} children wait until earlier ones have started`);
});
