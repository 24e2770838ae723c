/** How long assignments last, and when a new master hands out groups. Nothing here connects to a URL. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { ClaimPushesRequest, Init } from '../../../../../src/ts/protocol/messages.js';
import { groupKey, PUSH_ASSIGNMENT_MS } from '../../../../../src/ts/protocol/queues/push.js';
import { PushAssignments } from '../../../../../src/ts/store/features/push/master/assignments.js';
import { like } from '../../../../support/like.js';
import { startMaster } from '../fixture.js';

const KEY = groupKey(1, 1);
const REPORT = { queue_uid: 1, group_id: 1 };
const SET_PUSH = {
  queue: 'jobs',
  group: 'default',
  push: { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1 },
  random_secret: `whsec_${'A'.repeat(32)}`,
};

/** The assignments of a new master, in a cluster with one group that pushes. */
function newAssignments() {
  const assignments = new PushAssignments();
  /** Returns whether a gateway serves the group after its call. */
  const renew = (gateway: string, now_ms: number, fields: Init<ClaimPushesRequest> = {}) =>
    assignments.renew(complete('ClaimPushesRequest', { gateway, ...fields }), gateway, [KEY], now_ms).has(KEY);
  return { assignments, renew };
}

test('a new master hands out a group only once the assignments under an earlier master have ended', (t) => {
  const { renew } = newAssignments();
  t.false(renew('first', 0));
  t.false(renew('first', PUSH_ASSIGNMENT_MS - 1));
  t.true(renew('first', PUSH_ASSIGNMENT_MS));
});

test('that wait also begins when a group starts to push', (t) => {
  const { assignments, renew } = newAssignments();
  assignments.noteNewGroup(groupKey(2, 1), 0);
  renew('first', PUSH_ASSIGNMENT_MS - 1);
  t.true(renew('first', PUSH_ASSIGNMENT_MS));
});

test('a master that has heard from no gateway for the length of an assignment waits again', (t) => {
  const { renew } = newAssignments();
  renew('first', 0);
  t.false(renew('first', PUSH_ASSIGNMENT_MS));
});

test('a new group skips the wait only until a gateway has served it', (t) => {
  const { assignments, renew } = newAssignments();
  assignments.noteNewGroup(KEY, 0);
  t.true(renew('first', 1));
  renew('first', 2, { is_leaving: true });
  t.false(renew('second', 3));
});

test('a new group that no gateway has taken does not skip a later wait', (t) => {
  const { assignments, renew } = newAssignments();
  assignments.noteNewGroup(KEY, 0);
  for (const now_ms of [1, PUSH_ASSIGNMENT_MS]) renew('first', now_ms, { is_leaving: true });
  t.false(renew('second', 3 * PUSH_ASSIGNMENT_MS));
});

test('the group of a silent gateway goes to another one when the assignment ends', (t) => {
  const { renew } = newAssignments();
  renew('first', 0, { reports: [REPORT] });
  t.false(renew('second', PUSH_ASSIGNMENT_MS - 1));
  t.true(renew('second', PUSH_ASSIGNMENT_MS));
});

test('the report on a group is that of its gateway, for as long as the assignment lasts', (t) => {
  const { assignments, renew } = newAssignments();
  renew('idle', 0);
  renew('serving', 0, { reports: [REPORT] });
  like(t, assignments.reportOn(KEY, PUSH_ASSIGNMENT_MS - 1), REPORT);
  t.is(assignments.reportOn(KEY, PUSH_ASSIGNMENT_MS), undefined);
});

test('a receiver counts as down only if its report says so', (t) => {
  const { assignments, renew } = newAssignments();
  renew('first', 0, { reports: [REPORT] });
  t.is(assignments.downReports(0).size, 0);
});

test('a change of its settings does not let a new master hand out a group at once', async (t) => {
  const { store, callCatalog } = await startMaster(t);
  await callCatalog('SetPush', SET_PUSH);
  store.restart();
  await callCatalog('SetPush', { ...SET_PUSH, push: { ...SET_PUSH.push, timeout_ms: 2 } });
  t.deepEqual((await callCatalog('ClaimPushes', { gateway: 'first' })).assignments, []);
});

test('a gateway learns whether any group pushes', async (t) => {
  const { callCatalog } = await startMaster(t);
  const isUsed = async () => (await callCatalog('ClaimPushes', { gateway: 'first' })).is_used;
  t.false(await isUsed());
  await callCatalog('SetPush', SET_PUSH);
  t.true(await isUsed());
});

test('renewing gateways search the catalog once for each of its versions', async (t) => {
  const { store, callCatalog } = await startMaster(t);
  const { catalog } = store.machine.features(0);
  const entries = catalog.entries.bind(catalog);
  let searches = 0;
  catalog.entries = () => {
    searches += 1;
    return entries();
  };
  for (const gateway of ['first', 'second']) await callCatalog('ClaimPushes', { gateway });
  t.is(searches, 1);
});
