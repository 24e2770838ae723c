/** The settings `protected` and `stable_keys` in the catalog. */
import test, { type ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { startVirtual } from '../../support/virtual_store.js';
import { message, sendAll } from './fixture.js';

const REFUSED = { reason: 'queue_protected' } as const;

async function startProtected(t: ExecutionContext) {
  const { client, run } = startVirtual(t);
  await run(client.catalog.createQueue('orders', { protected: true, partitions: 2 }));
  await run(sendAll(client, 'orders', message('a', { tenant: 'acme' }), message('b', { key: 'k' }), message('c')));
  const ready = async () => (await run(client.admin.stats('orders'))).groups.map((group) => group.ready);
  return { client, run, ready };
}

test('a protected queue refuses its deletion, that of a group, and a purge without a filter', async (t) => {
  const { client, run, ready } = await startProtected(t);
  like(t, await t.throwsAsync(run(client.catalog.deleteQueue('orders'))), REFUSED);
  like(t, await t.throwsAsync(run(client.catalog.deleteGroup('orders', 'default'))), REFUSED);
  like(t, await t.throwsAsync(run(client.admin.purge('orders', 'default'))), { outcome_unknown: false, ...REFUSED });
  t.deepEqual(await ready(), [3]);
});

test('the refusal of a purge suggests a filter first, and that of a deletion does not', async (t) => {
  const { client, run } = await startProtected(t);
  await t.throwsAsync(run(client.admin.purge('orders', 'default')), { message: /: add a filter.*"protected" off/ });
  await t.throwsAsync(run(client.catalog.deleteQueue('orders')), { message: /: turn "protected" off first$/ });
});

test('a protected queue allows the purge of a tenant or a key', async (t) => {
  const { client, run, ready } = await startProtected(t);
  for (const filter of [{ tenant: 'acme' }, { key: 'k' }])
    t.is(await run(client.admin.purgeMatching('orders', 'default', filter)), 1);
  t.deepEqual(await ready(), [1]);
});

test('a program that declares a protected queue without the setting leaves it protected', async (t) => {
  const { client, run } = await startProtected(t);
  await run(client.catalog.createQueue('orders'));
  await run(client.catalog.updateQueue('orders', { max_attempts: 3 }));
  like(t, await t.throwsAsync(run(client.catalog.deleteQueue('orders'))), REFUSED);
});

test('a queue can be purged and deleted once protected is turned off', async (t) => {
  const { client, run } = await startProtected(t);
  await run(client.catalog.updateQueue('orders', { protected: false }));
  t.is(await run(client.admin.purge('orders', 'default')), 3);
  await run(client.catalog.deleteQueue('orders'));
  like(t, await t.throwsAsync(run(client.catalog.getQueue('orders'))), { reason: 'queue_not_found' });
});
