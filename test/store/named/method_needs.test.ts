/** Tests the `needs` in `QUEUE_METHODS`, and their checks in the master and in the store client. */
import test, { type ExecutionContext } from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { OUTBOX_SOURCE_PREFIX } from '../../../src/ts/common/queue_api/message_fields.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { highestNeed, METHOD_NEEDS } from '../../../src/ts/protocol/queues/method_needs.js';
import {
  type ArgumentsOf,
  type MethodRow,
  type QueueMethod,
  SettleAction,
} from '../../../src/ts/protocol/queues/methods.js';
import { StepKind } from '../../../src/ts/protocol/queues/workflows.js';
import { removeDeadLetters } from '../../../src/ts/store_client/queues/admin/dead_letter_removal.js';
import { QueueConnection } from '../../../src/ts/store_client/queues/connection/connection.js';
import type { SourceControl } from '../../../src/ts/store_client/queues/sending/source_controls.js';
import { like } from '../../support/like.js';
import { startVirtual, type VirtualCluster } from '../../support/virtual_store.js';
import { TOPIC_ID } from '../requests.js';
import { CATALOG, callService, startMaster } from './master/fixture.js';

/** The first level of named queues. A request with this level is never refused. */
const ANY = 2;
const { ACK, NACK, RELEASE } = SettleAction;

/** A request, the level below which the client refuses it, and that of the master if it is lower. */
type Case = {
  [Method in QueueMethod]: [method: Method, fields: ArgumentsOf<Method>, client_level: number, master_level?: number];
}[QueueMethod];

const CASES: readonly Case[] = [
  ['PutGroup', {}, ANY],
  ['PutGroup', { keeps_overrides: true }, 5, ANY],
  ['SetPush', { keeps_headers: true }, 5, ANY],
  ['Send', { waiting_source: '', is_return: false, from_step_hashes: [] }, ANY],
  ['Send', { durable_source: { id: 'a' } }, 3],
  ['Send', { durable_source: { id: 'a', outbox: 'b' } }, 8],
  ['Send', { waiting_source: 'a' }, 3],
  ['Send', { is_awaited: true }, 4],
  ['Send', { is_return: true }, 3],
  ['Send', { from_step_hashes: [1] }, 5],
  ['Settle', { settlement: { action: ACK } }, ANY],
  ['Settle', { settlement: { action: RELEASE, notes: [1] } }, ANY],
  ['Settle', { settlement: { action: NACK, duration_ms: 1 } }, ANY],
  ['Settle', { settlement: { action: RELEASE, duration_ms: 1 } }, 3],
  ['Settle', { settlement: { action: RELEASE, duration_ms: 1, hold: 'group' } }, 7],
  ['Settle', { settlement: { action: ACK, notes: [1] } }, 3],
  ['Settle', { sends: [{}] }, 3],
  ['Settle', { refused_by_client: [{}] }, 3],
  ['Settle', { send_counts: [0] }, 3, ANY],
  ['ReplayGroup', {}, ANY],
  ['ReplayGroup', { only_skipped: true }, 7],
  ['ReplayGroup', { only_purged: true }, 8],
  ['ReplayGroup', { only_skipped: true, new_keys: true }, 8],
  ['PurgeGroup', { force: true }, 8],
  ['PurgeMatching', {}, 3],
  ['PurgeMatching', { force: true }, 8],
  ['PurgeMatching', { all: true }, 8],
  ['CancelMessage', { force: true }, 8],
  ['RedriveMessages', {}, ANY],
  ['RedriveMessages', { from_step: 'a' }, 5],
  ['RedriveMessages', { new_keys: true }, 8],
  ['RedriveMessages', { only_staying: true }, 8],
  ['DropMessages', { from_step: 'a' }, 5],
  ['DropMessages', { force: true }, 8],
  ['FindMessage', { id: 1 }, ANY],
  ['FindMessage', { dedup_id: 'a' }, 3, ANY],
  ['AwaitMessage', {}, 3],
  ['WatchLeases', {}, 4, ANY],
  ['RescheduleMessage', {}, 3],
  ['RescheduleMessage', { waiting_step: 'a' }, 5],
  ['RescheduleMessage', { only_retries: true }, 8],
  ['AbortMessage', {}, 4],
  ['RecordStep', { kind: StepKind.join }, 4],
  ['RecordStep', { kind: StepKind.any_signal }, 5],
  ['RecordStep', { generation: 1 }, 5],
  ['RecordStep', { catches_abort: true }, 5],
  ['RecordStep', { until_ms: 1 }, 5],
  ['RecordStep', { awaited: ['a'] }, 5],
  ['RecordStep', { pending: [{}] }, 5],
  ['RecordStep', { start_only: true }, 5],
  ['RecordStep', { outer: 'a' }, 5],
  ['RecordStep', { body_digests: [''] }, 6],
  ['RecordStep', { waits_if_dead: true }, 7],
  ['RecordStep', { version: 1 }, 8],
  ['RecordStep', { begin: { name: 'a' } }, 8],
  ['RecordStep', { fails_if_refused: true }, 8],
  ['FailStep', {}, 5],
  ['FailStep', { version: 1 }, 8],
  ['FailStep', { after: 3 }, 8],
  ['ContinueAsNew', { version: 1 }, 8],
  ['Undo', {}, 8],
  ['ContinueAsNew', {}, 5],
  ['SignalMessage', {}, 4],
  ['SignalMessage', { signal_id: 'a' }, 5],
  ['SignalMessage', { until_read: true }, 6],
  ['AwaitSignal', {}, 6],
  ['ListChildren', {}, 4, ANY],
  ['ListChildren', { spawn: 'a' }, 5],
  ['ListChildren', { dead: true }, 7, ANY],
  ['SkipWaits', {}, 5],
  ['RecordRemoval', {}, 5],
  ['RemoveMatchingDead', {}, 3],
  ['RemoveMatchingDead', { from_step: 'a' }, 5],
  ['RemoveMatchingDead', { new_keys: true }, 8],
  ['RemoveMatchingDead', { force: true }, 8],
  ['RemoveMatchingDead', { only_staying: true }, 8],
  ['RemoveMatchingDead', { kind: 'a' }, 8],
  ['RemoveMatchingDead', { tenant: 'a' }, 8],
  ['RemoveMatchingDead', { key: 'a' }, 8],
  ['RemoveMatchingDead', { contains: 'a' }, 8],
  ['RemoveMatchingDead', { dry_run: true }, 8],
  ['ReturnMessages', {}, 3],
  ['ReturnMessages', { own_ids: [1] }, 5],
  ['ReturnMessages', { from_step: 'a' }, 5],
  ['ReturnMessages', { new_keys: true }, 8],
  ['ReturnMessages', { kind: 'a' }, 8],
  ['ReturnMessages', { tenant: 'a' }, 8],
  ['ReturnMessages', { key: 'a' }, 8],
  ['ReturnMessages', { contains: 'a' }, 8],
  ['ReturnMessages', { dry_run: true }, 8],
  ['EndMatching', {}, 8],
  ['ListWorkers', {}, 3, ANY],
  ['ListMessages', { state: 'dead' }, ANY],
  ['ListMessages', { state: 'settled' }, 4],
  ['ListMessages', { tenant: 'a' }, 3, ANY],
  ['ListMessages', { reason: 'a' }, 3, ANY],
  ['ListMessages', { waiting_step: 'a' }, 5],
  ['ListMessages', { contains: 'a' }, 6],
  ['ListMessages', { kind: 'a' }, 7, 6],
  ['ListSources', {}, 3],
  ['SendControls', {}, 8],
  ['DeleteSource', {}, 3],
  ['ListWaitingSends', {}, 3, ANY],
  ['DropWaitingSends', {}, 3],
  ['ResetTime', {}, 5],
  ['ReportRelay', {}, 8],
  ['ListRelays', {}, 8],
  ['ForgetRelay', {}, 8],
  ['GetShare', {}, 5],
  ['SetShare', {}, 5],
  ['StartMoves', {}, 4],
  ['CancelMove', {}, 4],
  ['CancelMoves', {}, 4],
  ['LocatePartition', {}, 4],
  ['MoveStep', {}, 4],
  ['CopyPartition', {}, 4],
  ['PutSchedule', {}, 3],
  ['GetSchedule', {}, 3, ANY],
  ['PauseSchedule', {}, 3],
  ['RunSchedule', {}, 3],
  ['DeleteSchedule', {}, 3],
];

/** Lists the methods that are called over the network from now on. */
function recordCalls({ rpc }: VirtualCluster): string[] {
  const methods: string[] = [];
  const { call } = rpc;
  rpc.call = (...request) => {
    methods.push(request[2]);
    return call(...request);
  };
  return methods;
}

function connectionTo({ rpc, stores, clock }: VirtualCluster): QueueConnection {
  return new QueueConnection({ rpc, topology: () => ({ topic_id: TOPIC_ID, stores }), environment: clock });
}

/** Resolves to "served", or to the level that the refusal asks for. */
function outcomeOf(call: Promise<unknown>): Promise<string | number> {
  return call.then(
    () => 'served',
    (error: unknown) => {
      if (!(error instanceof QueueError) || error.reason !== 'upgrade_required' || error.outcome_unknown) throw error;
      return Number(/^.+ needs feature level (\d+), but store \d+ is at level/.exec(error.message)?.[1]);
    },
  );
}

test('every declaration decides one of the cases', (t) => {
  const deciding = new Set(
    CASES.flatMap(([method, fields]) => [highestNeed(method, fields, 'client'), highestNeed(method, fields, 'master')]),
  );
  for (const [method, needs] of METHOD_NEEDS)
    for (const need of needs) t.true(deciding.has(need), `${method} ${need.field} ${need.feature}`);
});

for (let level = ANY; level <= FEATURE_LEVEL_MAX; level += 1) {
  test(`at feature level ${level}, the master and the client refuse just the requests of higher levels`, async (t) => {
    const { cluster, store, queue, call, run } = await startMaster(t, {}, level);
    const connection = connectionTo(cluster);
    const sent = recordCalls(cluster);
    for (const [method, fields, client_level, master_level = client_level] of CASES) {
      const title = `${method} ${JSON.stringify(fields)}`;
      // The real handler would refuse these incomplete requests for other reasons.
      Object.assign(store.queues.handlers, { [method]: () => ({}) });
      t.is(await outcomeOf(call(method, fields)), level < master_level ? master_level : 'served', title);
      sent.length = 0;
      const calling = connection.callPartition(method, { queue, index: 0, group_id: 1 }, fields);
      t.is(await outcomeOf(run(calling)), level < client_level ? client_level : 'served', title);
      t.is(sent.includes(method), level >= client_level, title);
    }
  });
}

test('a declaration can name only the fields of its own request', (t) => {
  const row = { kind: 'change', request: 'ReplayGroupRequest', response: 'CountResponse' } as const;
  const rows: MethodRow[] = [
    { ...row, needs: { fields: { new_keys: 'new_keys' } } },
    // @ts-expect-error: the field is misspelt.
    { ...row, needs: { fields: { only_skipped: 'replay_of_skipped', new_key: 'new_keys' } } },
    // @ts-expect-error: the field belongs to another request.
    { ...row, needs: { fields: { only_skipped: 'replay_of_skipped', from_step: 'workflow_control' } } },
  ];
  t.is(rows.length, 3);
});

test('a replica that lacks a feature first sends the caller to the master, or reports a deleted queue', async (t) => {
  const { store, client, call, callCatalog, run } = await startMaster(t, {}, 3);
  store.log.role = () => ({ role: 'unknown' });
  await t.throwsAsync(call('AbortMessage', {}), { message: 'NO_MASTER' });
  await t.throwsAsync(callCatalog('ListRelays', {}), { message: 'NO_MASTER' });
  store.log.role = () => ({ role: 'master' });
  await run(client.catalog.deleteQueue('jobs'));
  like(t, await t.throwsAsync(call('AbortMessage', {})), { reason: 'queue_not_found' });
});

test("a method of the catalog needs the level of the catalog's Paxos group, whatever its target", async (t) => {
  const { store, run } = startVirtual(t, 1, 2);
  Object.assign(store.log, { featureLevel: (paxos_group: number) => (paxos_group === 0 ? 7 : 8) });
  t.is(await outcomeOf(run(callService(store, 'ListRelays', { queue_id: 1, ...CATALOG }, {}))), 8);
});

test('a client asks for the level once, and only for a request that needs a feature; a store never asks', async (t) => {
  const { cluster, store, queue, run } = await startMaster(t);
  const partition = { queue, index: 0, group_id: 1 };
  const connection = connectionTo(cluster);
  const sent = recordCalls(cluster);
  await run(connection.callPartition('Send', partition, {}));
  await run(connection.callPartition('Settle', partition, { settlement: { action: ACK } }));
  await run(store.queues.connection.callPartition('ListSources', partition, {}));
  t.deepEqual(sent.splice(0), ['Send', 'Settle', 'ListSources']);
  await run(connection.callPartition('ListSources', partition, {}));
  await run(connection.callPartition('ListSources', partition, {}));
  t.deepEqual(sent, ['ListQueues', 'ListSources', 'ListSources']);
});

test('a long poll uses the level that its client already knows', async (t) => {
  const { cluster, client, run } = await startMaster(t);
  const [result] = await run(client.send('jobs', [{ body: Uint8Array.of(1) }]));
  if (result === undefined || 'error' in result) return t.fail('the send has failed');
  t.true(await run(client.levels.has('signal_reads')));
  const sent = recordCalls(cluster);
  await run(client.status.awaitOutcome('jobs', result.id, { group: 'default', wait_ms: 1 }));
  // The level comes from the master of the store's first Paxos group, which may be down while the partition's is up.
  t.true(sent.includes('AwaitMessage'));
  t.false(sent.includes('ListQueues'));
});

/** Starts two stores that share the queue "jobs". The store of its last partition is at the first level. */
async function startMixed(t: ExecutionContext) {
  const { cluster, run } = startVirtual(t);
  cluster.addStore(2);
  const { queue } = await run(cluster.connect().catalog.createQueue('jobs', { partitions: 2, stores: [1, 2] }));
  for (const { store_id, log } of cluster.stores) if (store_id === queue.partitions[1]?.store_id) log.level = ANY;
  return { cluster, queue, run, client: cluster.connect() };
}

test('a change of several partitions reaches none of them if one store is too old', async (t) => {
  const { cluster, queue, run, client } = await startMixed(t);
  const source = { id: 'a', first_sequence: 1, previous_sequence: 0 };
  const outbox = { ...source, id: `${OUTBOX_SOURCE_PREFIX}a`, outbox: 'a' };
  const redrive = { action: 'redrive', from_step: 'a' } as const;
  const sent = recordCalls(cluster);
  const changes: [level: number, change: () => Promise<unknown>][] = [
    [7, () => client.admin.replay('jobs', 'default', 0, {}, { only_skipped: true })],
    [8, () => client.admin.replay('jobs', 'default', 0, {}, { new_keys: true })],
    [8, () => client.admin.purge('jobs', 'default', { force: true })],
    [8, () => removeDeadLetters(client, 'jobs', { action: 'drop' }, { force: true })],
    [5, () => removeDeadLetters(client, 'jobs', redrive, {})],
    [8, () => removeDeadLetters(client, 'jobs', { action: 'redrive', new_keys: true }, {})],
    [3, () => client.status.removeMatching('drop', queue, 'default', { reason: 'a' })],
    [3, () => client.status.returnDeadLetters(queue, ['default'], {}, {}, 'jobs')],
    [5, () => client.testing.skipWaits('jobs')],
    [3, () => client.waiting_sends.drop('jobs', { all: true })],
    [3, () => client.sources.delete('jobs', 'a')],
    [3, () => client.sources.sendChecked(queue, [{ body: Uint8Array.of(1) }], source)],
    [8, () => client.sources.sendControls('jobs', [{} as SourceControl], outbox)],
    ...['a', 'b', 'c', 'd'].map((name): (typeof changes)[number] => [3, () => client.schedules.run('jobs', name)]),
  ];
  for (const [level, change] of changes) {
    t.is(await outcomeOf(run(change())), level, String(change));
    const others = sent.splice(0).filter((method) => method !== 'ListQueues' && method !== 'GetQueue');
    t.deepEqual(others, [], String(change));
  }
});
