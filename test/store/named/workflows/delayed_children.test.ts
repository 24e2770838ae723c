/** A child that ends before it is due. */
import test from 'ava';
import { message } from '../fixture.js';
import { HOUR_MS, startWorkflows } from './fixture.js';

test('a delayed child that only its own group has aborted is reported at once', async (t) => {
  const { begin, children, clock, child_store, run } = await startWorkflows(t, {}, { groups: ['default', 'audit'] });
  const order = await begin();
  await order.spawn('parts', [message('late', { delay_ms: HOUR_MS })]);
  await clock.until('the child has arrived', () => child_store.partition('parts').delayed.table.count === 1);
  const { queue, queue_id } = child_store.partition('parts');
  await run(
    child_store.queues.context.apply({ queue_uid: queue.queue_uid, queue_id, group_id: 1 }, 'abort', { id: 1 }),
  );
  await clock.advance(1_100);
  t.deepEqual(await children(order.id), ['0 aborted']);
});
