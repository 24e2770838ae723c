/** Revocation, expiry, request rates, and gateways that cannot refresh their keys. */

import { once } from 'node:events';
import { request } from 'node:http';
import test from 'ava';
import { KEYS_STALE_MS } from '../../../src/ts/gateway/auth/key_cache.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { HOUR_MS } from '../fixture.js';
import { advanceClusterTime } from './cluster_time.js';
import { ADMIN, addKeyedGateway, type KeyedApi, type Reply, startStore } from './fixture.js';

/** Starts a long poll on a new queue, and resolves once it waits. It would end with status 200 by itself. */
async function startPoll(api: KeyedApi, secret: string | null, queue: string): Promise<{ reply: Promise<Reply> }> {
  await api.admin(`PUT /v1/queues/${queue}`);
  const reply = api.call(secret, `POST /v1/queues/${queue}/receive`, { wait_ms: 60_000 });
  await until('the poll waits', async () => (await api.admin(`GET /v1/queues/${queue}`)).groups[0].workers > 0);
  return { reply };
}

test.serial('a revocation ends the long polls of that key on another gateway, and no others', async (t) => {
  const store = await startStore(t);
  const [one, other] = [await addKeyedGateway(t, store), await addKeyedGateway(t, store, {})];
  const [revoked, kept] = [await one.newKey({ receive: '*' }), await one.newKey({ receive: '*' })];
  const [ended, waiting] = [await startPoll(other, revoked.secret, 'a'), await startPoll(other, kept.secret, 'b')];
  await one.admin(`DELETE /v1/keys/${revoked.id}`);
  like(t, await ended.reply, { status: 401, body: { detail: 'the API key is revoked: use another one' } });
  for (const queue of ['a', 'b']) await one.admin(`POST /v1/queues/${queue}/send`, 'later');
  like(t, (await waiting.reply).body, { messages: [{ body: '"later"' }] });
  like(t, await one.admin('POST /v1/queues/a/receive'), { messages: [{ attempt: 1 }] });
});

test.serial("a gateway's wrong clock does not end a key", async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  const { secret } = await api.newKey({ receive: '*' }, { expires_at: new Date(Date.now() + HOUR_MS) });
  api.clock.wall_ahead_ms = 2 * HOUR_MS;
  await api.gateway.keys.cache.refresh();
  like(t, await api.call(secret, 'GET /v1/whoami'), { status: 200, body: { key: { state: 'active' } } });
});

test.serial('an expiry ends a long poll', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  const { secret } = await api.newKey({ receive: '*' }, { expires_at: new Date(Date.now() + HOUR_MS) });
  const { reply } = await startPoll(api, secret, 'a');
  await advanceClusterTime(api.gateway, HOUR_MS);
  like(t, await reply, { status: 401, body: { detail: 'the API key is expired: use another one' } });
});

test.serial('turning keys on ends the long polls of a gateway that did not ask for keys', async (t) => {
  const store = await startStore(t);
  const open = await addKeyedGateway(t, store, {});
  like(t, await open.call(null, 'GET /v1/whoami'), { body: { keys_enabled: false, grants: [{ right: 'admin' }] } });
  const grants = [{ right: 'admin', queues: '*' }];
  t.is((await open.call(null, 'POST /v1/keys', { name: 'early', grants })).body.code, 'keys_disabled');
  const { reply } = await startPoll(open, null, 'a');
  await addKeyedGateway(t, store);
  t.is((await reply).status, 401);
  like(t, await open.call(null, 'GET /v1/queues'), { status: 401, headers: { 'www-authenticate': 'Bearer' } });
  like(t, await open.admin('GET /v1/whoami'), { keys_enabled: true, key: { name: 'admin' } });
});

test.serial('refuses a request whose key is revoked while its body arrives', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await api.admin('PUT /v1/queues/a');
  const { id, secret } = await api.newKey({ send: 'a' });
  const headers = { authorization: `Bearer ${secret}`, expect: '100-continue' };
  const slow = request(`${api.gateway.url}/v1/queues/a/send`, { method: 'POST', headers });
  await once(slow, 'continue');
  await api.admin(`DELETE /v1/keys/${id}`);
  const [response] = await once(slow.end('late'), 'response');
  t.is(response.resume().statusCode, 401);
  t.is((await api.admin('GET /v1/queues/a')).sent, 0);
});

test.serial("a key's request rate limits only that key", async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  await api.admin('PUT /v1/queues/a');
  const limited = () => api.newKey({ send: 'a' }, { rate_per_s: 0.001 });
  const [first, second] = [await limited(), await limited()];
  t.is((await api.call(first.secret, 'POST /v1/queues/a/send', 1)).status, 200);
  const refused = await api.call(first.secret, 'POST /v1/queues/a/send', 2);
  like(t, refused, { status: 429, body: { code: 'rate_limited', retryable: true, outcome_unknown: false } });
  t.true(Number(refused.headers['retry-after']) > 1);
  t.is((await api.call(first.secret, 'GET /v1/cluster/level')).status, 200);
  t.is((await api.call(second.secret, 'POST /v1/queues/a/send', 3)).status, 200);
  t.is((await api.admin('GET /v1/queues/a')).sent, 2);
});

test.serial(
  'a gateway with stale keys answers 503, except for the status and the metrics, until it has refreshed them',
  async (t) => {
    const api = await addKeyedGateway(t, await startStore(t));
    const { reply } = await startPoll(api, ADMIN, 'a');
    await api.store.haltAll();
    api.clock.ahead_ms = KEYS_STALE_MS;
    const paths = ['/v1/keys', '/v1/queues', '/v1/stats', '/readyz'];
    const replies = await Promise.all([reply, ...paths.map((path) => api.call(ADMIN, `GET ${path}`))]);
    t.deepEqual(new Set(replies.map(({ status }) => status)), new Set([503]));
    t.is((await api.call(null, 'GET /healthz')).status, 200);
    like(t, await api.call(ADMIN, 'GET /v1/cluster'), { status: 200, body: { health: { status: 'unavailable' } } });
    const identity = await api.admin('GET /v1/whoami');
    like(t, identity, { keys_enabled: true, status_only: true, key: null });
    t.deepEqual(identity.grants, [{ right: 'monitor', queues: '*' }]);
    t.is((await api.call(null, 'GET /v1/whoami')).status, 503);
    t.regex((await api.call(ADMIN, 'GET /metrics')).text, /^phxqueue_api_requests_total/m);
    await until('the log line', () => api.lines.some((line) => line.includes('cannot refresh the API keys')));

    await api.store.startAll();
    await until('the keys are fresh', async () => (await api.admin('GET /v1/whoami')).key !== null);
    t.is((await api.call(null, 'GET /v1/whoami')).status, 401);
  },
);

test.serial('without a master, only the monitoring routes answer, and only if keys were known to be off', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t), {});
  await api.admin('PUT /v1/queues/a');
  await api.store.haltAll();
  api.clock.ahead_ms = KEYS_STALE_MS;
  like(t, await api.call(null, 'GET /v1/cluster'), { status: 200, body: { health: { status: 'unavailable' } } });
  for (const path of ['/v1/whoami', '/v1/stats', '/metrics']) t.is((await api.call(null, `GET ${path}`)).status, 200);

  const newcomer = await addKeyedGateway(t, api.store, {});
  const refusals = [api.call(null, 'GET /v1/queues/a/messages'), newcomer.call(null, 'GET /v1/cluster')];
  for (const { body } of await Promise.all(refusals)) t.regex(body.detail, /cannot check API keys/);
});
