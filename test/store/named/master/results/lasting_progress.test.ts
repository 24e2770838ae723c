import test from 'ava';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, sendAll } from '../../fixture.js';

test('a replica that becomes master again does not show the progress of its earlier term', async (t) => {
  const { store, clock, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { lease_ms: 3_600_000 }));
  await run(sendAll(client, 'jobs', message('a')));
  const [{ id = '' } = {}] = await run(client.receive('jobs'));
  const progress = async () => (await run(client.status.find('jobs', id))).groups[0]?.details?.progress;
  store.queues.context.holders.reported(store.partition('jobs').group(1), 1, 1, '10');
  t.is(await progress(), '10');
  store.log.role = () => ({ role: 'unknown' });
  await clock.advance(5_000);
  store.log.role = () => ({ role: 'master' });
  t.is(await progress(), '');
});
