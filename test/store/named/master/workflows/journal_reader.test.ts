/** What the status of a message shows of its journal. */
import test from 'ava';
import { like } from '../../../../support/like.js';
import { startWorkflows } from '../../workflows/fixture.js';

test('a status lists only the signals that no wait has read', async (t) => {
  const { begin, signal, details } = await startWorkflows(t);
  const order = await begin();
  for (const name of ['read', 'unread']) await signal(order.id, name);
  await order.wait('read', 'signal');
  t.deepEqual(
    (await details(order.id))?.journal?.signals.map(({ name }) => name),
    ['unread'],
  );
});

test('a status since the time 0 has no carried value, like that since any other time', async (t) => {
  const { begin, client, run } = await startWorkflows(t);
  const order = await begin();
  await order.continueAsNew({ value: '7' });
  const { groups } = await run(client.status.find('orders', order.id, { steps_since_ms: 0 }));
  like(t, groups[0]?.details?.journal?.start, { generation: 1, newer_value: '' });
});
