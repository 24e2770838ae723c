import test from 'ava';
import { toPatch } from '../../../src/ts/protocol/queues/settings.js';
import { like } from '../../support/like.js';
import { startVirtual } from '../../support/virtual_store.js';
import { receiptsOf, sendAll } from './fixture.js';

test('below feature level 3, a newer feature is refused with the command that raises the level', (t) => {
  const { store } = startVirtual(t);
  const check = () => store.queues.context.checkFeature(0, 'lanes');
  t.notThrows(check);
  store.log.level = 2;
  const message =
    /^a priority or a tenant needs feature level 3, but store 1 is at level 2: .* "phxqueue cluster upgrade"$/;
  like(t, t.throws(check, { message }), { reason: 'upgrade_required' });
});

test('below feature level 3, priorities, tenants and their settings are refused, and their defaults are accepted', async (t) => {
  const { store, client, run } = startVirtual(t);
  store.log.level = 2;
  await run(client.catalog.createQueue('jobs', { tenant_concurrency: 0, keep_results: false }));
  await run(client.catalog.putGroup('jobs', 'audit', { tenant_rate_per_s: 0 }));
  const body = Uint8Array.of(1);
  for (const fields of [{ priority: 9 }, { tenant: 'a' }]) {
    like(t, await run(client.send('jobs', [{ body, ...fields }])), [{ error: { reason: 'upgrade_required' } }]);
  }
  like(t, await run(client.send('jobs', [{ body, priority: 4 }])), [{ duplicate: false }]);
  for (const change of [
    () => client.catalog.updateQueue('jobs', { tenant_concurrency: 1 }),
    () => client.catalog.putGroup('jobs', 'audit', { tenant_rate_per_s: 1 }),
    () => client.admin.purgeMatching('jobs', 'audit', { key: 'k' }),
  ]) {
    like(t, await t.throwsAsync(run<unknown>(change())), { reason: 'upgrade_required' });
  }
  t.deepEqual((await run(client.catalog.getQueue('jobs'))).groups[1]?.overrides?.fields, []);
});

test('below feature level 4, the controls over jobs are refused, and their defaults are accepted', async (t) => {
  const { store, client, run } = startVirtual(t);
  store.log.level = 3;
  await run(client.catalog.createQueue('jobs', { concurrency: 0, keep_results: true }));
  await run(client.catalog.putGroup('jobs', 'audit', { concurrency: 0 }));
  const message = { body: Uint8Array.of(1), dedup_id: 'd' };
  const [id = ''] = await run(sendAll(client, 'jobs', { ...message, dedup_mode: 'window' }));
  const receipts = receiptsOf(await run(client.receive('jobs')));
  const queue = await run(client.catalog.getQueue('jobs'));
  const refused = { reason: 'upgrade_required' };
  // The master checks too, because the client's knowledge covers a whole store.
  const call = store.queues.connection.callPartition.bind(store.queues.connection);
  for (const fields of [{ dedup_mode: 'pending' }, { dedup_mode: 'replace' }, { retry: { max_attempts: 1 } }]) {
    const messages = [{ ...message, ...fields }];
    like(t, await run(client.send('jobs', messages)), [{ error: refused }]);
    const sends = [messages.map((each) => ({ queue: 'jobs', message: each }))];
    like(t, await run(client.leases.ack('jobs', receipts, { sends })), [refused]);
    like(t, await t.throwsAsync(run(call('Send', { queue, index: 0 }, { messages }))), refused);
  }
  for (const change of [
    () => client.catalog.updateQueue('jobs', { concurrency: 1 }),
    () => client.catalog.putGroup('jobs', 'audit', { concurrency: 1 }),
    () => client.status.abort('jobs', id, {}),
    () => client.workflows.record('jobs', { receipt: receipts[0] ?? '', name: 'a' }),
    () => client.workflows.signal('jobs', id, { name: 'a', value: '1' }),
    () => call('RecordStep', { queue, index: 0, group_id: 1 }, { id: 1, lease: 1, name: 'a' }),
    () => call('SignalMessage', { queue, index: 0 }, { id: 1, name: 'a' }),
    () => client.admin.listMessages('jobs', { order: 'desc' }),
    () => call('AbortMessage', { queue, index: 0 }, { id: 1 }),
    () => call('ListMessages', { queue, index: 0 }, { state: 'settled', limit: 1 }),
    () => store.queues.connection.callCatalog('UpdateQueue', { name: 'jobs', settings: toPatch({ concurrency: 1 }) }),
  ]) {
    like(t, await t.throwsAsync(run<unknown>(change())), refused);
  }
  t.deepEqual(queue.groups[1]?.overrides?.fields, []);
  t.deepEqual(await run(client.leases.ack('jobs', receipts)), [null]);
  t.is(store.partition('jobs').control, null);
});
