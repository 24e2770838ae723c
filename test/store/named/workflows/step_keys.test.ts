/** What feature level 6 changes about the keys of steps and children, and what it leaves alone. */
import { randomUUID } from 'node:crypto';
import test from 'ava';
import { startWorkflows } from './fixture.js';

for (const level of [5, 6]) {
  test(`level ${level} ${level === 5 ? 'ignores' : 'keeps'} the start of a step`, async (t) => {
    const { store, begin, next, run, client, redrive } = await startWorkflows(t);
    store.log.level = level;
    const order = await begin();
    await order.record('address');
    await run(client.workflows.record('orders', { receipt: order.receipt, name: 'charge', start_index: 0 }));
    await run(client.workflows.record('orders', { receipt: order.receipt, name: 'ship', start_index: 9_999 }));
    await order.nack({ dead: true });
    await redrive('address');
    t.is((await next()).entries.join(), level === 5 ? 'start' : 'start,run charge');
  });
}

test('a stored message keeps its outbox identity at level 6, and a copy gets none from a dead-letter queue', async (t) => {
  const { store, begin, next, run, client, clock } = await startWorkflows(t);
  await run(client.catalog.createQueue('dead'));
  await run(client.catalog.updateQueue('orders', { dead_letter_queue: 'dead' }));
  const headers = [{ name: 'outbox-id', value: Buffer.from(randomUUID()) }];
  const childOf = async (order: Awaited<ReturnType<typeof begin>>) => {
    await order.invoke('ship');
    return (await next('parts')).parent?.stable_id;
  };
  store.log.level = 5;
  const [first, stored] = [await childOf(await begin({ headers })), await begin({ headers })];
  store.log.level = 6;
  t.is(await childOf(stored), first);
  await (await begin({ headers })).nack({ dead: true });
  await clock.until('the copy has moved', () => store.partition('orders').group(1).dead.count === 0);
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {}));
  t.not(await childOf(await next()), first);
});
