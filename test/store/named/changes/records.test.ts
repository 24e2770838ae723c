/** Delivers a late copy of each administrative request to a store in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { digestOf, keyIdOf } from '../../../../src/ts/protocol/queues/keys.js';
import type { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { CHANGE_RECORDS_MAX } from '../../../../src/ts/store/named/changes/records.js';
import { QueueConnection } from '../../../../src/ts/store_client/queues/connection.js';
import { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import { fullTest } from '../../../support/tiers.js';
import { TOPIC_ID } from '../../requests.js';
import { startVirtual } from '../background/virtual_store.js';

const BODY = { body: Buffer.from('pay') };

/** `hold` breaks the connection of the next request of a method, and returns a function that delivers that request. */
async function start(t: ExecutionContext, { skew_ms = 0, level = 3 } = {}) {
  const virtual = startVirtual(t);
  const { cluster, clock, store, run } = virtual;
  store.log.level = level;
  cluster.history_bytes_max = 1_000_000;
  const held = new Map<string, (deliver: () => Promise<unknown>) => void>();
  const rpc: Pick<RpcClient, 'call'> = {
    call(...request) {
      const keep = held.get(request[2]);
      if (keep === undefined) return cluster.rpc.call(...request);
      held.delete(request[2]);
      keep(() => cluster.rpc.call(...request));
      return Promise.reject(new PhxError('RPC_IO', 'the connection broke'));
    },
  };
  const hold = (method: string) => {
    let deliver = (): Promise<unknown> => Promise.reject(new Error(`there was no ${method} request`));
    held.set(method, (call) => {
      deliver = call;
    });
    return () => run(deliver());
  };
  const environment = {
    monotonic_ms: () => clock.monotonic_ms(),
    wall_ms: () => clock.wall_ms() + skew_ms,
    after: clock.after.bind(clock),
    random: () => clock.random(),
  };
  const options = { topology: () => ({ topic_id: TOPIC_ID, stores: cluster.stores }), rpc, environment };
  const client = new QueueClient(options);
  await run(client.catalog.createQueue('jobs', { max_attempts: 1, history_ms: 3_600_000 }));
  const state = async () => {
    const { queues } = await run(client.catalog.listQueues());
    const stats = await run(Promise.all(queues.map((queue) => client.admin.statsOf(queue))));
    return stats.map(({ groups }, at) => ({
      queue: queues[at],
      groups: groups.map(({ ready, dead }) => ({ ready, dead })),
    }));
  };
  return { ...virtual, client, connection: new QueueConnection(options), hold, state };
}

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

  test(`below feature level 3, an abandoned ${label} has no effect after its time limit, and leaves no record`, async (t) => {
    const { client, clock, store, run, hold, state } = await start(t, { level: 2 });
    const deliver = hold(method);
    await run(change(client).catch(String));
    await run(undo(client));
    await clock.advance(10_001);
    const before = await state();
    await deliver();
    t.deepEqual(await state(), before);
    t.is(store.machine.features(0).changes.count, 0);
  });
}

test('below feature level 3, a purge whose reply is lost is not repeated', async (t) => {
  const { client, run, hold } = await start(t, { level: 2 });
  hold('PurgeGroup');
  t.like(await t.throwsAsync(run(client.admin.purge('jobs', 'default'))), { outcome_unknown: true });
});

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

fullTest('beyond the limit of records, an old repetition is refused and new changes still work', async (t) => {
  const { client, clock, store, run } = await start(t);
  const change = { id: 'old', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  await run(client.catalog.setPaused('jobs', 'default', true, { change }));
  await run(client.catalog.setPaused('jobs', 'default', false));
  for (let done = 0; done < CHANGE_RECORDS_MAX; done += 1_000) {
    await run(Promise.all(Array.from({ length: 1_000 }, () => client.admin.purge('jobs', 'default'))));
  }
  store.checkpoint();
  store.restart();
  t.is(store.machine.features(0).changes.count, CHANGE_RECORDS_MAX);
  const options = { change: { ...change, is_repeated: true }, timeout_ms: 100 };
  const repetition = run(client.catalog.setPaused('jobs', 'default', true, options));
  t.like(await t.throwsAsync(repetition, { message: /no longer remembers/ }), { outcome_unknown: true });
  t.like(await run(client.catalog.getQueue('jobs')), { groups: [{ paused: false }] });
  t.like(await run(client.catalog.setPaused('jobs', 'default', true)), { groups: [{ paused: true }] });
});
