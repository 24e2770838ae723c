import test from 'ava';
import { grantTerms, storedGrant } from '../../../src/ts/protocol/queues/keys.js';
import { HOUR_MS } from '../fixture.js';
import { ADMIN, addKeyedGateway, startStore } from './fixture.js';

const Q = '/v1/queues/orders';

test('a grant for one group gives no access to the other groups', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await api.admin(`PUT ${Q}`, { groups: ['default', 'billing'], lease_ms: HOUR_MS });
  const { results } = await api.admin(`POST ${Q}/messages`, { messages: [{ body: 'dead' }, { body: 'leased' }] });
  const newKey = async (right: string): Promise<string> => {
    const grants = [{ right, queues: 'ord*', group: 'billing' }];
    const key = await api.admin('POST /v1/keys', { name: right, grants });
    t.deepEqual(key.grants, grants);
    return key.secret;
  };
  const [worker, reader] = [await newKey('receive'), await newKey('read')];
  const receive = async (secret: string, group: string): Promise<string[]> => {
    const { body } = await api.call(secret, `POST ${Q}/receive`, { group, max: 2, wait_ms: 60_000 });
    return body.messages.map(({ receipt }: { receipt: string }) => receipt);
  };
  const [own_dead, own] = await receive(worker, 'billing');
  const [foreign_dead, foreign] = await receive(ADMIN, 'default');
  await api.admin(`POST ${Q}/nack`, { receipts: [foreign_dead], dead: true, reason: 'private' });
  const nacked = await api.call(worker, `POST ${Q}/nack`, { receipts: [own_dead, 'no receipt'], dead: true });
  t.like(nacked.body.results, [{ ok: true }, { error: { code: 'invalid_receipt' } }]);

  const before = await api.readState();
  const refused: [secret: string, line: string, body?: object][] = [
    [worker, `POST ${Q}/receive`, {}],
    [reader, `POST ${Q}/receive`, { group: 'billing' }],
    [reader, `POST ${Q}/ack`, { receipts: [own] }],
    [reader, `GET ${Q}/messages`],
    [reader, `GET ${Q}/messages?group=default&state=dead`],
    [reader, `GET ${Q}/dead-letters?group=default`],
  ];
  for (const action of ['ack', 'nack', 'extend', 'release']) {
    refused.push([worker, `POST ${Q}/${action}`, { receipts: [own, foreign] }]);
  }
  for (const [secret, line, body] of refused) t.is((await api.call(secret, line, body)).status, 403, line);
  t.deepEqual(await api.readState(), before);

  const groupsOf = (list: { group: string }[]): string[] => list.map(({ group }) => group);
  for (const secret of [worker, reader]) {
    t.deepEqual(groupsOf((await api.call(secret, `GET ${Q}/messages/${results[0].id}`)).body.groups), ['billing']);
    t.deepEqual(groupsOf((await api.call(secret, `GET ${Q}/dead-letters`)).body.messages), ['billing']);
  }
  await api.admin(`DELETE ${Q}/groups/billing`);
  t.is((await api.call(reader, `GET ${Q}/messages/${results[0].id}`)).status, 403);

  const invalid = [
    { right: 'send', queues: 'orders', group: 'billing' },
    { right: 'read', queues: 'orders', group: '*' },
    { right: 'receive', queues: 'orders', group: '' },
    { right: 'receive', queues: 'orders/billing' },
  ];
  for (const grant of invalid) {
    const { body } = await api.call(ADMIN, 'POST /v1/keys', { name: 'invalid', grants: [grant] });
    t.like(body, { code: 'invalid_argument', field: 'grants' }, JSON.stringify(grant));
  }
});

test('the stored pattern of a new kind of grant is neither a name nor a prefix', (t) => {
  for (const queues of ['*', 'ord*', 'orders']) {
    for (const terms of [
      { right: 'read', queues },
      { right: 'receive', queues, group: 'billing' },
    ]) {
      const stored = storedGrant(terms);
      t.true(stored.queues.includes('/') && !stored.queues.endsWith('*'), stored.queues);
      t.deepEqual(grantTerms(stored), terms);
    }
    t.deepEqual(storedGrant({ right: 'receive', queues }), { right: 'receive', queues });
  }
});
