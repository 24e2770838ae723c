import test from 'ava';
import { sleep } from '../../../src/ts/common/time/environment.js';
import { startVirtual } from '../../support/virtual_store.js';
import { message, sendAll } from './fixture.js';

test('a purge of a tenant takes as many steps as it needs for the messages that fall due after its start', async (t) => {
  const { clock, client, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  const batch = Array.from({ length: 1_000 }, () => message('m', { tenant: 'acme', delay_ms: 100 }));
  for (let left = 3; left > 0; left -= 1) await run(sendAll(client, 'jobs', ...batch));
  // This command fixes the range of the purge.
  store.log.intercept = (operation) => operation === 'dead_letters' && sleep(clock, 200);
  t.is(await run(client.admin.purgeMatching('jobs', 'default', { tenant: 'acme' })), 3 * batch.length);
  t.is(store.partition('jobs').group(1).backlog_count, 0);
});
