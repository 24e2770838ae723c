/** The parameter `contains` of the listings. */
import test from 'ava';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { ADMIN, addKeyedGateway, type KeyedApi, startStore } from '../auth/fixture.js';
import { HOUR_MS } from '../fixture.js';

const Q = '/v1/queues/orders';

/** Creates a queue, and makes its two messages dead letters of every group. */
async function addDeadLetters({ admin }: KeyedApi, groups: string[], settings: object = {}): Promise<void> {
  await admin(`PUT ${Q}`, { groups, lease_ms: HOUR_MS, ...settings });
  await admin(`POST ${Q}/messages`, { messages: [{ body: 'A-1001' }, { body: 'A-1002' }] });
  for (const group of groups) {
    const { messages } = await admin(`POST ${Q}/receive`, { group, max: 2, wait_ms: 60_000 });
    const receipts = messages.map(({ receipt }: { receipt: string }) => receipt);
    await admin(`POST ${Q}/nack`, { receipts, dead: true, reason: 'declined' });
  }
}

test('a key finds and counts only the messages of the groups that it may read', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await addDeadLetters(api, ['default', 'billing']);
  const grants = [{ right: 'read', queues: 'orders', group: 'billing' }];
  const { secret } = await api.admin('POST /v1/keys', { name: 'billing', grants });
  const search = (key: string, list: string) => api.call(key, `GET ${Q}/${list}&contains=a-1001`);
  const own = { group: 'billing', body: 'A-1001' };
  like(t, (await search(ADMIN, 'dead-letters?limit=9')).body, { messages: [own, { group: 'default' }], scanned: 4 });
  for (const list of [
    'dead-letters?reason=declined',
    'dead-letters?group=billing',
    'messages?group=billing&state=dead',
  ])
    like(t, (await search(secret, list)).body, { messages: [own], scanned: 2, next: null });
  for (const list of ['dead-letters?group=default', 'messages?state=dead', 'messages?state=settled'])
    t.is((await search(secret, list)).status, 403, list);
  t.is((await search((await api.newKey({ send: 'orders' })).secret, 'messages?state=dead')).status, 403);
  t.false('scanned' in (await api.admin(`GET ${Q}/dead-letters`)));
});

test('only a key of the dead-letter queue finds the dead letters that have moved there', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await api.admin('PUT /v1/queues/failed', {});
  await addDeadLetters(api, ['default'], { dead_letter_queue: 'failed' });
  await until('they have moved', async () => (await api.admin(`GET ${Q}/dead-letters`)).messages.length === 0);
  const [orders, failed] = [await api.newKey({ read: 'orders' }), await api.newKey({ read: 'failed' })];
  const search = 'GET /v1/queues/failed/messages?contains=a-1001';
  like(t, (await api.call(failed.secret, search)).body.messages, [{ body: 'A-1001' }]);
  t.is((await api.call(orders.secret, search)).status, 403);
  like(t, (await api.call(orders.secret, `GET ${Q}/dead-letters?contains=a-1001`)).body, { messages: [], scanned: 0 });
});

test('the text must have 1 to 256 bytes, even if there is no group to search', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await api.admin(`PUT ${Q}`, { groups: [] });
  for (const list of ['messages?', 'messages?state=settled&', 'dead-letters?']) {
    const search = (text: string) => api.call(ADMIN, `GET ${Q}/${list}contains=${encodeURIComponent(text)}`);
    for (const text of ['', 'x'.repeat(257), 'é'.repeat(129)])
      like(t, await search(text), { status: 400, body: { code: 'invalid_argument', field: 'contains' } });
    for (const text of [' ', '1001', 'é'.repeat(128)])
      like(t, await search(text), { status: 200, body: { scanned: 0 } });
  }
});

test('a group finds the delayed messages that it has ended, on pages of any size and in both orders', async (t) => {
  const { admin } = await addKeyedGateway(t, await startStore(t));
  await admin(`PUT ${Q}`, { groups: ['default', 'billing'], partitions: 3 });
  const bodies = ['abort', 'purge', 'stay'].flatMap((word) => [0, 1, 2, 3, 4, 5].map((n) => `A-${word}-${n}`));
  const messages = bodies.map((body, at) => ({ body, key: body, delay_ms: at % 6 === 0 ? 0 : HOUR_MS }));
  await admin(`POST ${Q}/messages`, { messages });
  await admin(`POST ${Q}/abort`, { all: true, group: 'default', contains: 'abort' });
  await admin(`POST ${Q}/groups/default/purge`, { contains: 'purge' });
  const search = async (query: string): Promise<string[]> => {
    const found: string[] = [];
    for (let after = '', pages = 0; pages < 100; pages += 1) {
      const page = await admin(`GET ${Q}/messages?state=settled&contains=A-&${query}${after}`);
      found.push(...page.messages.map(({ body, outcome }: Record<string, string>) => `${body} ${outcome}`));
      if (page.next === null) return found;
      after = `&after=${page.next}`;
    }
    throw new Error('the search does not end');
  };
  const ended = bodies.slice(0, 12).map((body) => `${body} ${body.includes('abort') ? 'aborted' : 'purged'}`);
  for (const limit of [1, 2, 100]) {
    const ascending = await search(`limit=${limit}`);
    t.deepEqual(ascending.toSorted(), ended);
    t.deepEqual(await search(`limit=${limit}&order=desc`), ascending.toReversed());
  }
  t.deepEqual((await search('outcome=aborted')).sort(), ended.slice(0, 6));
  t.deepEqual(await search('group=billing'), []);
});
