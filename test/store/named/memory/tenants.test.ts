/** A tenant takes far more memory than a message, and takes it only once a group schedules one of its messages. */
import test, { type ExecutionContext } from 'ava';
import { historySum } from '../../../../src/ts/store/features/history/state/history.js';
import { tenantsOfCommand } from '../../../../src/ts/store/host/memory/new_tenants.js';
import { KIB, MIB, startVirtual } from '../../../support/virtual_store.js';
import { BATCH, sendMany, sendUntilFull, settleAll } from './fixture.js';

const STATE_BYTES_MAX = 5 * MIB;
const TENANTS = 2_500;
const GROUPS = ['a', 'b', 'c', 'd', 'e', 'f'];

const ownTenant = (at: number) => ({ tenant: `tenant ${at}` });

function start(t: ExecutionContext, state_bytes_max = STATE_BYTES_MAX) {
  const virtual = startVirtual(t);
  const { cluster, store } = virtual;
  cluster.history_bytes_max = 2 ** 40;
  store.memory_limits.state_bytes_max = state_bytes_max;
  return { used: () => store.queues.context.memory.status().state_bytes, ...virtual };
}

/** Resolves to "ok", or to the reason of the refusal. */
function reasonOf(operation: Promise<unknown>): Promise<string> {
  return operation.then(
    () => 'ok',
    (error) => error.reason,
  );
}

test('the delayed messages of many tenants fit in the budget when they fall due', async (t) => {
  const { clock, client, run, used } = start(t, 2 * MIB);
  await run(client.catalog.createQueue('reminders', { groups: ['a', 'b'] }));
  const { count } = await run(sendUntilFull(client, 'reminders', (at) => ({ delay_ms: 10_000, ...ownTenant(at) })));
  await clock.advance(12_000);
  t.true(used() < 2 * MIB, `${count} messages take ${used()} bytes`);
  t.is(await run(settleAll(client, 'reminders', { group: 'a' })), count);
});

test('the delayed messages of few tenants take no more of the budget than others', async (t) => {
  const { store, client, run, used } = start(t, 2 * MIB);
  await run(client.catalog.createQueue('reminders', { groups: GROUPS }));
  await run(sendMany(client, 'reminders', 2_000, (at) => ({ delay_ms: 10_000, ...ownTenant(at % 10) })));
  const before = [used(), store.state.state_bytes];
  store.checkpoint();
  store.restart();
  t.deepEqual([used(), store.state.state_bytes], before);
});

test('a new group is refused if the tenants of the backlog would not fit, unless it starts at the latest', async (t) => {
  const { clock, client, run, used } = start(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendMany(client, 'jobs', TENANTS, ownTenant));
  const reasons = new Set<string>();
  for (const group of GROUPS) reasons.add(await run(reasonOf(client.catalog.putGroup('jobs', group, {}))));
  await clock.advance(1_000);
  t.deepEqual([...reasons], ['ok', 'too_many_groups']);
  t.true(used() < STATE_BYTES_MAX, `${used()} bytes`);
  await run(client.catalog.putGroup('jobs', 'late', { start: 'latest' }));
});

test('a full queue without groups gets its first group, and stays within the budget', async (t) => {
  const { clock, client, run, used } = start(t, 3 * MIB);
  await run(client.catalog.createQueue('jobs', { groups: [] }));
  let count = 0;
  for (let left = 40; left > 0; left -= 1) {
    if ((await run(reasonOf(sendMany(client, 'jobs', BATCH, (at) => ownTenant(count + at))))) !== 'ok') break;
    count += BATCH;
    await clock.advance(1_000);
  }
  await run(client.catalog.putGroup('jobs', 'first', {}));
  await clock.advance(1_000);
  t.true(used() < 3 * MIB, `${count} messages take ${used()} bytes`);
  t.is(await run(settleAll(client, 'jobs', { group: 'first' })), count);
});

test('a new group is refused if its tenants would not fit into a later store', async (t) => {
  const { cluster, client, run } = startVirtual(t);
  cluster.addStore(2).memory_limits.state_bytes_max = STATE_BYTES_MAX;
  await run(client.catalog.createQueue('jobs', { stores: [2] }));
  await run(sendMany(client, 'jobs', TENANTS, ownTenant));
  const reasons = new Set<string>();
  for (const group of GROUPS) reasons.add(await run(reasonOf(client.catalog.putGroup('jobs', group, {}))));
  t.deepEqual([...reasons], ['ok', 'too_many_groups']);
});

test('a replay is refused while its tenants would not fit', async (t) => {
  const { clock, client, run, used } = start(t);
  await run(client.catalog.createQueue('jobs', { partitions: 2 }));
  await run(sendMany(client, 'jobs', TENANTS, ownTenant));
  await run(settleAll(client, 'jobs'));
  for (const group of GROUPS) await run(client.catalog.putGroup('jobs', group, { start: 'latest' }));
  const reasons = new Set<string>();
  for (const group of GROUPS) reasons.add(await run(reasonOf(client.admin.replay('jobs', group, 0))));
  await clock.advance(1_000);
  t.deepEqual([...reasons], ['ok', 'queue_full']);
  t.true(used() < STATE_BYTES_MAX, `${used()} bytes`);
  t.is(await run(client.admin.replay('jobs', 'f', clock.wall_ms())), 0);
  for (const group of ['a', 'b']) t.is(await run(settleAll(client, 'jobs', { group })), TENANTS);
  t.is(await run(client.admin.replay('jobs', 'f', 0)), TENANTS);
});

test('a redrive stops while its tenants would not fit, and continues once workers have caught up', async (t) => {
  const { clock, client, run, used } = start(t, 3 * MIB);
  await run(client.catalog.createQueue('jobs', { history_ms: 0 }));
  const count = 10 * BATCH;
  for (let sent = 0; sent < count; sent += BATCH) {
    await run(sendMany(client, 'jobs', BATCH, (at) => ownTenant(sent + at)));
    await run(settleAll(client, 'jobs', { nack: { dead: true } }));
  }
  await clock.advance(2_000);
  const reasons = new Set<string>();
  let handled = 0;
  for (let left = 10; left > 0 && !reasons.has('ok'); left -= 1) {
    reasons.add(await run(reasonOf(client.admin.redrive('jobs', 'default', { all: true }))));
    t.true(used() < 3 * MIB, `${used()} bytes`);
    handled += await run(settleAll(client, 'jobs'));
    await clock.advance(2_000);
  }
  t.deepEqual([...reasons, handled], ['queue_full', 'ok', count]);
});

test('a small JavaScript heap limits a history of many tenants', async (t) => {
  const { clock, store, client, run } = start(t, 1_024 * MIB);
  await run(client.catalog.createQueue('jobs'));
  await run(sendMany(client, 'jobs', TENANTS, ownTenant));
  await run(client.admin.purge('jobs', 'default'));
  store.memory_limits.heap_bytes_max = 512 * KIB;
  await clock.advance(3_000);
  const { count } = historySum(store.partition('jobs'));
  t.true(count > 0 && count < TENANTS / 4, `${count} messages`);
});

test('a replay adds no tenants to a partition that its new group has not reached yet', async (t) => {
  const { store, client, run } = start(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendMany(client, 'jobs', BATCH, ownTenant));
  t.is(tenantsOfCommand(store.partition('jobs'), { group_id: 2, replay: { since_ms: 0 } }), 0);
});
