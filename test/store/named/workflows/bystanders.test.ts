/** What an abort, a redrive or a replay must leave alone. */
import test from 'ava';
import { message, sendAll } from '../fixture.js';
import { startWorkflows } from './fixture.js';

test('a handler that catches aborts is told of none unless there is one', async (t) => {
  const { begin, handle } = await startWorkflows(t);
  const order = handle(await begin(), 'orders', 'throw');
  const replies = [
    await order.step('a'),
    await order.step('a'),
    await order.invoke('label'),
    await order.fail('b'),
    await order.suspend({ name: 'pause', for: 'time', timeout_ms: 0 }),
  ];
  t.false(replies.some(({ abort_requested }) => abort_requested));
});

test('a redrive from a step of the clean-up keeps the abort', async (t) => {
  const { client, run, begin, next, handle, redrive, details } = await startWorkflows(t);
  const order = handle(await begin(), 'orders', 'throw');
  await order.suspend({ name: 'paid', for: 'signal' });
  await run(client.status.abort('orders', order.id, {}));
  const cleaning = handle(await next(), 'orders', 'throw');
  await cleaning.fail('paid', { aborted: true });
  await cleaning.step('refund');
  await cleaning.nack({ dead: true });
  await redrive('refund');
  t.true((await details(order.id))?.abort_requested);
});

test('a replay that is purged before it is scheduled leaves no state once its messages are gone', async (t) => {
  const { cluster, clock, client, store, run, begin } = await startWorkflows(t);
  await (await begin()).step('a');
  for (let batch = 0; batch < 10; batch += 1) await run(sendAll(client, 'orders', ...Array(1_000).fill(message(''))));
  await run(client.admin.purge('orders', 'default'));
  await run(Promise.all([client.admin.replay('orders', 'default', 0), client.admin.purge('orders', 'default')]));
  const { sparse } = store.partition('orders').group(1);
  t.not(sparse?.replayed.count ?? 0, 0);
  cluster.history_bytes_max = 0;
  await clock.advance(5_000);
  t.is(sparse?.replayed.count, 0);
});
