/** The secret and the headers of a push through changes of its settings. Nothing here connects to a URL. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, SetPushRequest } from '../../../../../src/ts/protocol/messages.js';
import { PUSH_GROUPS_MAX } from '../../../../../src/ts/protocol/queues/push.js';
import { setPush } from '../../../../../src/ts/store/features/push/master/settings_change.js';
import { VirtualClock } from '../../../../support/virtual_clock.js';
import { startMaster } from '../fixture.js';

type Change = Init<SetPushRequest>;

const [RANDOM_SECRET, GIVEN_SECRET] = [`whsec_${'A'.repeat(32)}`, `whsec_${'B'.repeat(32)}`];
const PUSH = { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1 };
const SET_PUSH = { queue: 'jobs', group: 'default', push: PUSH, random_secret: RANDOM_SECRET, rotation_ms: -1 };
const WITH_SECRET = { push: { ...PUSH, credentials: { secret: GIVEN_SECRET } } };
const HEADERS = [{ name: 'x-team', value: 'payments' }];
const WITH_HEADERS = { push: { ...PUSH, credentials: { headers: HEADERS } } };

/** The settings of a group after some changes. The cluster has its maximum of pushes after the first one. */
function settingsAfter(...changes: Change[]) {
  const clock = new VirtualClock();
  let queue = complete('QueueEntry', { name: 'jobs', groups: [{ name: 'default', group_id: 1 }] });
  for (const [at, change] of changes.entries()) {
    const request = complete('SetPushRequest', { ...SET_PUSH, ...change });
    queue = setPush(queue, request, at === 0 ? 0 : PUSH_GROUPS_MAX, clock);
  }
  return queue.groups[0]?.push;
}

const keepingHeaders = (url: string): Change => ({ keeps_headers: true, push: { ...PUSH, url } });

test('a push can be changed while the cluster has its maximum of them', (t) => {
  t.is(settingsAfter({}, { push: { ...PUSH, timeout_ms: 2 } })?.timeout_ms, 2);
});

test('a given secret is used instead of a random one, and replaces an earlier one', (t) => {
  t.is(settingsAfter(WITH_SECRET)?.credentials?.secret, GIVEN_SECRET);
  t.is(settingsAfter({}, WITH_SECRET)?.credentials?.secret, GIVEN_SECRET);
});

test('the first secret begins no rotation', (t) => {
  t.is(settingsAfter({})?.rotation_ends_ms, 0);
});

test('a push keeps its headers for another path of the same host', (t) => {
  t.deepEqual(settingsAfter(WITH_HEADERS, keepingHeaders('http://127.0.0.1:1/v2'))?.credentials?.headers, HEADERS);
});

const UNKEPT_HEADERS: Record<string, Change[]> = {
  'another host': [WITH_HEADERS, keepingHeaders('http://127.0.0.2:1/')],
  'another port': [WITH_HEADERS, keepingHeaders('http://127.0.0.1:2/')],
  'a new push': [keepingHeaders(PUSH.url)],
};

for (const [receiver, changes] of Object.entries(UNKEPT_HEADERS)) {
  test(`headers cannot be kept for ${receiver}`, (t) => {
    t.throws(() => settingsAfter(...changes), { message: /give them again/ });
  });
}

test('only the attempts of the change that has generated a secret get that secret', async (t) => {
  const { callCatalog, stamp } = await startMaster(t);
  const secretFor = async (id: string) => (await callCatalog('SetPush', { ...SET_PUSH, change: stamp(id) })).secret;
  t.is(await secretFor('first'), RANDOM_SECRET);
  t.is(await secretFor('first'), RANDOM_SECRET);
  t.is(await secretFor('second'), '');
});

test('a request without a stamp does not get a secret that another request has given', async (t) => {
  const { callCatalog, stamp } = await startMaster(t);
  await callCatalog('SetPush', { ...SET_PUSH, ...WITH_SECRET, change: stamp() });
  t.is((await callCatalog('SetPush', SET_PUSH)).secret, '');
});
