import test from 'ava';
import { checkJobsLevel } from '../../../src/ts/store/named/master/jobs_level.js';
import { startVirtual } from './master/background/virtual_store.js';

test('below feature level 3, a newer feature is refused with the command that raises the level', (t) => {
  const { store } = startVirtual(t);
  const check = () => checkJobsLevel(store.queues.context, 0, 'a priority');
  t.notThrows(check);
  store.log.level = 2;
  const message = /^a priority needs feature level 3, but store 1 is at level 2: .* "phxqueue cluster upgrade"$/;
  t.like(t.throws(check, { message }), { reason: 'upgrade_required' });
});

test('below feature level 3, priorities, tenants and their settings are refused, and their defaults are accepted', async (t) => {
  const { store, client, run } = startVirtual(t);
  store.log.level = 2;
  await run(client.catalog.createQueue('jobs', { tenant_concurrency: 0, keep_results: false }));
  await run(client.catalog.putGroup('jobs', 'audit', { tenant_rate_per_s: 0 }));
  const body = Uint8Array.of(1);
  for (const fields of [{ priority: 9 }, { tenant: 'a' }]) {
    t.like(await run(client.send('jobs', [{ body, ...fields }])), [{ error: { reason: 'upgrade_required' } }]);
  }
  t.like(await run(client.send('jobs', [{ body, priority: 4 }])), [{ duplicate: false }]);
  for (const change of [
    () => client.catalog.updateQueue('jobs', { tenant_concurrency: 1 }),
    () => client.catalog.putGroup('jobs', 'audit', { tenant_rate_per_s: 1 }),
    () => client.admin.purgeMatching('jobs', 'audit', { key: 'k' }),
  ]) {
    t.like(await t.throwsAsync(run<unknown>(change())), { reason: 'upgrade_required' });
  }
  t.deepEqual((await run(client.catalog.getQueue('jobs'))).groups[1]?.overrides?.fields, []);
});
