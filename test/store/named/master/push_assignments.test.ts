/** Which gateway pushes for which group, and the end of a push. Nothing here connects to a URL. */
import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../src/ts/protocol/complete.js';
import { PUSH_ASSIGNMENT_MS, PUSH_GROUPS_MAX } from '../../../../src/ts/protocol/queues/push.js';
import { setPush } from '../../../../src/ts/store/features/push/master/settings_change.js';
import { like } from '../../../support/like.js';
import { assertRefused } from '../shared_store.js';
import { CATALOG, callService, startMaster } from './fixture.js';

const GROUP = { queue: 'jobs', group: 'default' };
const SET_PUSH = {
  push: { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1 },
  random_secret: `whsec_${'A'.repeat(32)}`,
  ...GROUP,
};

async function startPushing(t: ExecutionContext) {
  const master = await startMaster(t);
  await master.callCatalog('SetPush', SET_PUSH);
  /** Resolves to the number of groups that a gateway serves. */
  const renew = async (gateway: string, fields: object = {}) =>
    (await master.callCatalog('ClaimPushes', { gateway, ...fields })).assignments.length;
  return { ...master, renew };
}

test('a second gateway does not get an assigned group, even if it reports on it', async (t) => {
  const { queue, renew } = await startPushing(t);
  t.is(await renew('first'), 1);
  t.is(await renew('second', { reports: [{ queue_uid: queue.queue_uid, group_id: 1 }] }), 0);
});

test('a gateway that leaves gives up its groups', async (t) => {
  const { renew } = await startPushing(t);
  await renew('first');
  t.is(await renew('first', { is_leaving: true }), 0);
});

test('the number of gateways is limited, and a known one can still renew its assignments', async (t) => {
  const { store, run, renew } = await startPushing(t);
  const { ClaimPushes } = store.queues.handlers;
  const caller = { gone: false, onGone: () => () => undefined };
  const target = complete('QueueTarget', {});
  for (let number = 0; number < 1_024; number += 1)
    void ClaimPushes(target, complete('ClaimPushesRequest', { gateway: `g${number}` }), caller);
  await assertRefused(t, renew('another'), 'overloaded', /too many gateways/);
  t.is(await run(renew('g0')), 1);
});

test('a group whose push is removed can be received from again', async (t) => {
  const { callCatalog, send, receive } = await startPushing(t);
  await callCatalog('SetPush', GROUP);
  await send('a');
  t.is((await receive()).length, 1);
});

test('a repeated removal of a push reports that its queue has been deleted since', async (t) => {
  const { callCatalog, stamp } = await startPushing(t);
  const removal = { change: stamp(), ...GROUP };
  await callCatalog('SetPush', removal);
  await callCatalog('DeleteQueue', { name: 'jobs' });
  await assertRefused(t, callCatalog('SetPush', removal), 'queue_not_found');
});

test('a new push is refused once the cluster has its maximum', async (t) => {
  const { queue, clock } = await startMaster(t);
  const add = async (push_groups: number) => setPush(queue, complete('SetPushRequest', SET_PUSH), push_groups, clock);
  await t.notThrowsAsync(add(PUSH_GROUPS_MAX - 1));
  await assertRefused(t, add(PUSH_GROUPS_MAX), 'too_many_groups');
});

test('no gateway gets a push whose change has failed together with another', async (t) => {
  const { store, run, callCatalog } = await startMaster(t);
  for (const name of ['second', 'third']) await callCatalog('CreateQueue', { name });
  store.log.refuse('catalog');
  const calls = ['jobs', 'second', 'third'].map((queue) =>
    callService(store, 'SetPush', CATALOG, { ...SET_PUSH, queue }),
  );
  for (const { status } of await run(Promise.allSettled(calls))) t.is(status, 'rejected');
  store.log.refuse(null);
  // The catalog reaches the version that the last of those decisions has seen.
  await callCatalog('CreateQueue', { name: 'other' });
  like(t, await callCatalog('ClaimPushes', { gateway: 'first' }), { assignments: [], is_used: false });
});

type Pushing = Awaited<ReturnType<typeof startPushing>>;

const ENDS_OF_OUTAGES: Record<string, (master: Pushing) => Promise<unknown>> = {
  'its group is paused': ({ run, client }) => run(client.catalog.setPaused('jobs', 'default', true)),
  'its settings change': ({ callCatalog }) =>
    callCatalog('SetPush', { ...SET_PUSH, push: { ...SET_PUSH.push, timeout_ms: 2 } }),
  'its push is removed': ({ callCatalog }) => callCatalog('SetPush', GROUP),
  'its gateway leaves': ({ renew }) => renew('first', { is_leaving: true }),
  'its gateway is silent': ({ clock }) => clock.advance(PUSH_ASSIGNMENT_MS),
};

for (const [name, end] of Object.entries(ENDS_OF_OUTAGES)) {
  test(`a receiver counts as down until ${name}`, async (t) => {
    const master = await startPushing(t);
    const { client, queue, run, renew } = master;
    const revision = (await run(client.catalog.getPush('jobs', 'default'))).group?.push?.revision;
    await renew('first', { reports: [{ queue_uid: queue.queue_uid, group_id: 1, revision, is_down: true }] });
    t.deepEqual((await master.callCatalog('CheckQueues', {})).down_receivers, [GROUP]);
    await end(master);
    t.deepEqual((await master.callCatalog('CheckQueues', {})).down_receivers, []);
  });
}

const NEW_SECRET = `whsec_${'B'.repeat(32)}`;
const ROTATE = { rotate_secret: true, random_secret: NEW_SECRET, rotation_ms: 5_000 };

/** Changes of the settings, and for how long the first secret stays valid after them. */
const ROTATIONS: Record<string, [changes: object[], grace_ms: number]> = {
  'a rotation': [[ROTATE], 5_000],
  'a rotation without a grace period': [[{ ...ROTATE, rotation_ms: 0 }], 0],
  'a rotation and another change': [[ROTATE, {}], 5_000],
  'a rotation that is shortened': [[ROTATE, { rotation_ms: 2_000 }], 2_000],
  'a rotation that cannot be lengthened': [[ROTATE, { rotation_ms: 9_000 }], 5_000],
  'a rotation that is ended': [[ROTATE, { rotation_ms: 0 }], 0],
};

for (const [name, [changes, grace_ms]] of Object.entries(ROTATIONS)) {
  test(`the previous secret stays for ${grace_ms} ms after ${name}`, async (t) => {
    let { queue, clock } = await startMaster(t);
    for (const change of [{}, ...changes])
      queue = setPush(queue, complete('SetPushRequest', { ...SET_PUSH, rotation_ms: -1, ...change }), 0, clock);
    like(t, queue.groups[0]?.push, {
      rotation_ends_ms: grace_ms && clock.wall_ms() + grace_ms,
      credentials: { secret: NEW_SECRET, previous_secret: grace_ms === 0 ? '' : SET_PUSH.random_secret },
    });
  });
}
