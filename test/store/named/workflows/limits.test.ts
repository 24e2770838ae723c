/** Workflows that have begun must be able to finish when a queue, the memory or the disk is full. */
import test from 'ava';
import { message, sendAll } from '../fixture.js';
import { KIB, MIB } from '../master/background/virtual_store.js';
import { assertRefused } from '../shared_store.js';
import { startWorkflows } from './fixture.js';

const sized = (bytes: number) => ({ body: Buffer.alloc(bytes) });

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
  t.like(await next(), { parent: { id: child.id } });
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
  t.like(await (await next()).wait('go', 'signal'), { value: '1' });
});
