/** The status of a gateway that restarts while the catalog has no master. */
import { join } from 'node:path';
import test from 'ava';
import { HOUR_MS } from '../fixture.js';
import { ADMIN, addKeyedGateway, KEYS_ON, startStore } from './fixture.js';

test('only the keys that could monitor read the status and the metrics, and nothing else', async (t) => {
  const store = await startStore(t);
  const last_keys_file = join(store.folder, 'status-keys.json');
  const before = await addKeyedGateway(t, store, { ...KEYS_ON, last_keys_file });
  const monitor = await before.newKey({ monitor: '*' });
  const refused = [
    await before.newKey({ monitor: '*' }),
    await before.newKey({ monitor: '*' }, { expires_at: new Date(Date.now() + HOUR_MS) }),
    await before.newKey({ monitor: 'orders', send: '*' }),
  ];
  await before.admin(`DELETE /v1/keys/${refused[0]?.id}`);
  await before.gateway.keys.cache.refresh();
  await before.gateway.close();
  await store.haltAll();

  const after = await addKeyedGateway(t, store, { last_keys_file });
  after.clock.wall_ahead_ms = HOUR_MS;
  const statusesOf = (calls: readonly (readonly [string | null, string])[]): Promise<number[]> =>
    Promise.all(calls.map(async ([secret, path]) => (await after.call(secret, `GET ${path}`)).status));
  const withStatusPaths = (secrets: readonly (string | null)[]) =>
    secrets.flatMap((secret) => ['/v1/cluster', '/metrics'].map((path) => [secret, path] as const));
  const [allowed, others] = await Promise.all([
    statusesOf(withStatusPaths([ADMIN, monitor.secret])),
    statusesOf([
      ...withStatusPaths([null, ...refused.map(({ secret }) => secret)]),
      ...['/v1/stats', '/v1/queues', '/v1/keys'].map((path) => [ADMIN, path] as const),
    ]),
  ]);
  t.deepEqual(allowed, [200, 200, 200, 200]);
  t.deepEqual(new Set(others), new Set([503]));
});

test('the monitoring routes answer without a key if keys were off', async (t) => {
  const store = await startStore(t);
  const last_keys_file = join(store.folder, 'status-keys.json');
  const before = await addKeyedGateway(t, store, { last_keys_file });
  await before.admin('PUT /v1/queues/a');
  await before.gateway.close();
  await store.haltAll();

  const after = await addKeyedGateway(t, store, { last_keys_file });
  const paths = ['/v1/cluster', '/metrics', '/v1/queues/a/messages'];
  const replies = await Promise.all(paths.map((path) => after.call(null, `GET ${path}`)));
  t.deepEqual(
    replies.map(({ status }) => status),
    [200, 200, 503],
  );
});
