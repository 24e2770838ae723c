/** A worker can take back the recorded refusal of a spawn. */
import test from 'ava';
import { startWorkflows } from './fixture.js';

test('forget removes only the failure of a spawn, also if it is repeated, and that survives a restart', async (t) => {
  const { begin, next, restart } = await startWorkflows(t);
  const order = await begin();
  await order.fail('ship', { kind: 'spawn' });
  await order.fail('charge');
  for (const name of ['ship', 'ship', 'charge', 'unknown']) await order.fail(name, { after: 'forget' });
  await order.nack({ delay_ms: 0 });
  restart();
  t.deepEqual(
    (await next()).steps.map(({ name }) => name),
    ['charge'],
  );
});

test('forget needs feature level 6', async (t) => {
  const { cluster, begin } = await startWorkflows(t);
  for (const { log } of cluster.stores) log.level = 5;
  await t.throwsAsync((await begin()).fail('ship', { after: 'forget' }), { message: /level 6/ });
});
