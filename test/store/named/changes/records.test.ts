/** Delivers a late copy of each administrative request to a store in virtual time. */

import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { digestOf, keyIdOf } from '../../../../src/ts/protocol/queues/keys.js';
import { durableSourcesOf } from '../../../../src/ts/store/features/outbox/state/feature.js';
import type { CallOptions } from '../../../../src/ts/store_client/queues/connection/connection.js';
import type { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import { like } from '../../../support/like.js';
import { start } from './records_setup.js';

const BODY = { body: Buffer.from('pay') };

type Step = (client: QueueClient) => Promise<unknown>;

const settleAll = async (client: QueueClient, action: 'ack' | 'nack') => {
  await client.send('jobs', [BODY]);
  const receipts = (await client.receive('jobs', { max: 10 })).map(({ receipt }) => receipt);
  return client.leases[action]('jobs', receipts);
};
const createJobs: Step = ({ catalog }) => catalog.createQueue('jobs');
const deleteJobs: Step = ({ catalog }) => catalog.deleteQueue('jobs');
const putDefault: Step = ({ catalog }) => catalog.putGroup('jobs', 'default');
const deleteDefault: Step = ({ catalog }) => catalog.deleteGroup('jobs', 'default');
const setRetention =
  (retention_ms: number): Step =>
  ({ catalog }) =>
    catalog.updateQueue('jobs', { retention_ms });
const setPaused =
  (paused: boolean): Step =>
  ({ catalog }) =>
    catalog.setPaused('jobs', 'default', paused);

const addDeadLetter: Step = (client) => settleAll(client, 'nack');

/** The method, its description, the change, and a later change that a late copy would spoil. */
const CASES: readonly (readonly [string, string, Step, Step])[] = [
  ['CreateQueue', 'creation', ({ catalog }) => catalog.createQueue('new'), ({ catalog }) => catalog.deleteQueue('new')],
  ['CreateQueue', 'creation that changed nothing', createJobs, deleteJobs],
  [
    'CreateQueue',
    'refused creation',
    ({ catalog }) => catalog.createQueue('jobs', { partitions: 2 }).catch(String),
    deleteJobs,
  ],
  ['UpdateQueue', 'update', setRetention(1_000), setRetention(0)],
  ['UpdateQueue', 'update that changed nothing', setRetention(0), setRetention(60_000)],
  ['DeleteQueue', 'deletion', deleteJobs, createJobs],
  ['PutGroup', 'group creation', putDefault, deleteDefault],
  ['DeleteGroup', 'group deletion', deleteDefault, putDefault],
  ['PauseGroup', 'pause', setPaused(true), setPaused(false)],
  ['PauseGroup', 'resumption', setPaused(false), setPaused(true)],
  ['PurgeGroup', 'purge', ({ admin }) => admin.purge('jobs', 'default'), (client) => client.send('jobs', [BODY])],
  ['ReplayGroup', 'replay', ({ admin }) => admin.replay('jobs', 'default', 0), (client) => settleAll(client, 'ack')],
  ['RedriveMessages', 'redrive', ({ admin }) => admin.redrive('jobs', 'default', { all: true }), addDeadLetter],
  ['DropMessages', 'drop', ({ admin }) => admin.drop('jobs', 'default', { all: true }), addDeadLetter],
];

for (const [method, label, change, undo] of CASES) {
  test(`a late copy of a repeated ${label} has no effect, also after a restart`, async (t) => {
    const { client, store, run, hold, state } = await start(t);
    const deliver = hold(method);
    await run(change(client));
    await run(undo(client));
    store.checkpoint();
    store.restart();
    const before = await state();
    await deliver();
    t.deepEqual(await state(), before);
  });
}

test('a change has no effect once its caller has given up', async (t) => {
  const { client, clock, run, hold, state } = await start(t);
  const deliver = hold('UpdateQueue');
  const before = await state();
  await t.throwsAsync(run(client.catalog.updateQueue('jobs', { retention_ms: 1_000 }, { timeout_ms: 1 })));
  await clock.advance(2);
  await deliver();
  t.deepEqual(await state(), before);
});

for (const skew_ms of [-3_600_000, 3_600_000]) {
  test(`a client whose clock is off by ${skew_ms} ms can make changes`, async (t) => {
    const { client, run } = await start(t, { skew_ms });
    await run(client.send('jobs', [BODY]));
    t.is(await run(client.admin.purge('jobs', 'default')), 1);
  });
}

test('a repeated revocation spares a newer key of the same name', async (t) => {
  const { connection, clock, store, run } = await start(t);
  const keyOf = (name: string, secret: string) => ({
    name,
    grants: [{ right: 'admin', queues: '*' }],
    digest: digestOf(secret),
  });
  const [admin, old, next] = [keyOf('admin', 'a'), keyOf('app', 'b'), keyOf('app', 'c')];
  const change = { id: 'revoke', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  const revoke = ({ digest }: typeof old) =>
    run(connection.callCatalog('RevokeKey', { id: keyIdOf(digest), revoked_by: keyIdOf(admin.digest) }, { change }));
  await run(connection.callCatalog('CreateKey', { key: admin, is_first: true }));
  await run(connection.callCatalog('CreateKey', { key: old }));
  await revoke(old);
  await run(connection.callCatalog('CreateKey', { key: next }));
  await revoke(next);
  t.is(store.machine.features(0).catalog.keys.get(keyIdOf(next.digest))?.revoked_at_ms, 0);
});

const ACME = { tenant: 'acme', ...BODY };
type Purge = (client: QueueClient, options: CallOptions) => Promise<number>;
const purgeTenant: Purge = ({ admin }, options) => admin.purgeMatching('jobs', 'default', { tenant: 'acme' }, options);
const PURGES: readonly (readonly [string, Purge])[] = [
  ['group', ({ admin }, options) => admin.purge('jobs', 'default', options)],
  ['tenant', purgeTenant],
];

for (const [label, purge] of PURGES) {
  test(`a repeated purge of a ${label} spares the newer queue of that name, in whichever Paxos group`, async (t) => {
    const { client, clock, store, run } = await start(t, { paxos_groups: 3 });
    const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
    await run(client.send('jobs', [ACME, ACME]));
    t.is(await run(purge(client, { change })), 2);
    for (let round = 0; round < store.log.groups; round += 1) {
      await run(deleteJobs(client));
      await run(createJobs(client));
      await run(client.send('jobs', [ACME, ACME, ACME]));
      const repetition = run(purge(client, { change: { ...change, is_repeated: true } }));
      like(t, await t.throwsAsync(repetition, { message: /created again/ }), { reason: 'queue_in_use' });
      like(t, await run(client.admin.stats('jobs')), { groups: [{ ready: 3 }] });
    }
  });

  test(`a repeated purge of a ${label} spares a newer queue in a store that has no record of it`, async (t) => {
    const { client, cluster, clock, run } = await start(t);
    const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
    await run(purge(client, { change }));
    await run(deleteJobs(client));
    await clock.advance(3_000);
    const other = cluster.addStore(2, 1_000_000);
    await run(createJobs(client));
    await run(client.send('jobs', [ACME]));
    await t.throwsAsync(run(purge(client, { change: { ...change, is_repeated: true } })), { message: /created again/ });
    t.is(other.partition('jobs').group(1).backlog_count, 1);
  });

  test(`a repeated purge of a ${label} gets its first count, and spares the messages of a later replay`, async (t) => {
    const { client, clock, store, run } = await start(t);
    const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
    for (let left = 3; left > 0; left -= 1) await run(client.send('jobs', Array(800).fill(ACME)));
    t.is(await run(purge(client, { change })), 2_400);
    await run(client.admin.replay('jobs', 'default', 0));
    store.checkpoint();
    store.restart();
    t.is(await run(purge(client, { change: { ...change, is_repeated: true } })), 2_400);
    t.is(store.partition('jobs').group(1).backlog_count, 2_400);
  });
}

const sendFromSource: Step = async (client) =>
  client.sources.sendChecked(await client.catalog.getQueue('jobs'), [ACME], { id: 'table', first_sequence: 1 });
const RECORDED_STEPS: readonly (readonly [string, (client: QueueClient, options: CallOptions) => Promise<unknown>])[] =
  [
    ['purge of a tenant', purgeTenant],
    ['deletion of a source', ({ sources }, options) => sources.delete('jobs', 'table', options)],
  ];

for (const [label, step] of RECORDED_STEPS) {
  test(`a failover right after the ${label} does not let a repetition act again`, async (t) => {
    const { client, clock, store, run } = await start(t);
    const change = { id: 'step', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
    const held = () => [
      store.partition('jobs').group(1).backlog_count,
      durableSourcesOf(store.partition('jobs')).sequences.size,
    ];
    await run(sendFromSource(client));
    store.log.intercept = () => {
      if (held().includes(0)) throw new PhxError('PROPOSE_FAST_REJECT', 'the master is gone');
    };
    await run(step(client, { change, timeout_ms: 100 }).catch(String));
    store.log.refuse(null);
    store.restart();
    await run(client.admin.replay('jobs', 'default', 0));
    await run(sendFromSource(client));
    const before = held();
    await run(step(client, { change: { ...change, is_repeated: true } }));
    t.deepEqual(held(), before);
  });
}

test('concurrent copies of a purge of a tenant get the same count', async (t) => {
  const { client, clock, run } = await start(t);
  const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  for (let left = 3; left > 0; left -= 1) await run(client.send('jobs', Array(800).fill(ACME)));
  t.deepEqual(await run(Promise.all([0, 1].map(() => purgeTenant(client, { change })))), [2_400, 2_400]);
});
