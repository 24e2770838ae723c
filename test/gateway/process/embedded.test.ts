import test from 'ava';
import { Gauge, Registry } from 'prom-client';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import type { TlsSettings } from '../../../src/ts/common/net/tls_settings.js';
import type { ClusterKeys } from '../../../src/ts/gateway/auth/cluster_keys.js';
import { type GatewayHooks, startEmbeddedGateway } from '../../../src/ts/gateway/process/embedded.js';
import { checkExposure, warnOfOpenStores } from '../../../src/ts/gateway/process/exposure.js';
import { STORE_ID, TOPIC_ID } from '../../store/requests.js';
import { StoreCluster } from '../../store/store_fixture.js';
import { until } from '../../support/waiting.js';

const ANY_PORT = { host: '127.0.0.1', port: 0 };

function newHooks(changes: Partial<GatewayHooks> = {}) {
  const lines: string[] = [];
  const hooks: GatewayHooks = {
    logger: lineLogger((level, line) => lines.push(`${level} ${line}`)),
    topology: () => ({ topic_id: TOPIC_ID, stores: [] }),
    registry: new Registry(),
    health: () => ({ ok: true, reason: '' }),
    ready: () => ({ ok: true, reason: '' }),
    ownStore: () => undefined,
    ...changes,
  };
  return { hooks, lines };
}

test.serial('an embedded gateway serves the probes, metrics and topology of its host', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  let is_ready = false;
  const { hooks } = newHooks({
    topology: () => {
      return {
        topic_id: TOPIC_ID,
        stores: [{ store_id: STORE_ID, addrs: is_ready ? cluster.addresses : [], scale: 1 }],
      };
    },
    ready: () => ({ ok: is_ready, reason: 'the log is being read' }),
  });
  new Gauge({ name: 'of_the_host', help: 'A test value', registers: [hooks.registry] }).set(42);
  const gateway = await startEmbeddedGateway(ANY_PORT, hooks);
  t.teardown(() => gateway.close());
  const get = async (path: string) => {
    const reply = await fetch(gateway.url + path);
    return `${reply.status} ${await reply.text()}`;
  };
  t.is(await get('/healthz'), '200 ok\n');
  t.is(await get('/readyz'), '503 the log is being read\n');
  is_ready = true;
  await until('the new topology', async () => (await get('/v1/cluster')).includes('"healthy"'), 100);
  t.is(await get('/readyz'), '200 ok\n');

  for (const path of ['/v1/queues/first', '/v1/queues/second', '/v1/first', '/v1/second']) await get(path);
  const metrics = await get('/metrics');
  t.regex(metrics, /^of_the_host 42$/m);
  t.regex(metrics, /^phxqueue_api_requests_total\{route="getQueue",status="404"\} 2$/m);
  t.regex(metrics, /^phxqueue_api_requests_total\{route="other",status="404"\} 2$/m);
  t.notRegex(metrics, /route="[^"]*first/);

  const port = Number(new URL(gateway.url).port);
  await t.throwsAsync(startEmbeddedGateway({ ...ANY_PORT, port }, hooks), {
    code: 'CONFIG',
    message: new RegExp(`${port}`),
  });
  await gateway.close();
  await t.throwsAsync(get('/healthz'));
});

test.serial('a bug in a request is logged, and leaves the host running', async (t) => {
  const { hooks, lines } = newHooks({
    health: () => {
      throw new Error('a planted bug');
    },
  });
  const gateway = await startEmbeddedGateway(ANY_PORT, hooks);
  t.teardown(() => gateway.close());
  t.is((await fetch(`${gateway.url}/healthz`)).status, 500);
  await until('the log line', () => lines.some((line) => /^error .*a planted bug/s.test(line)));
  t.is((await fetch(`${gateway.url}/readyz`)).status, 503);
});

test('only a loopback address may be used without the insecure setting', (t) => {
  for (const host of ['127.0.0.1', 'localhost', '::1']) t.notThrows(() => checkExposure({ host, insecure: false }, ''));
  for (const host of ['0.0.0.0', '::', 'queue.example']) {
    t.throws(() => checkExposure({ host, insecure: false }, '--insecure'), { code: 'CONFIG', message: /--insecure/ });
    t.notThrows(() => checkExposure({ host, insecure: true }, '--insecure'));
  }
});

test('keys cause a warning only if a store has a port that may accept plain text', async (t) => {
  const countWarnings = async (ip: string, tls?: TlsSettings): Promise<number> => {
    const { hooks, lines } = newHooks();
    const keys = { cache: { enabled: Promise.resolve() } } as ClusterKeys;
    const stores = [{ store_id: STORE_ID, addrs: [{ ip, port: 1, paxos_port: 2 }], scale: 100 }];
    warnOfOpenStores(keys, { topology: () => ({ topic_id: TOPIC_ID, stores }), tls }, hooks.logger);
    await keys.cache.enabled;
    return lines.length;
  };
  t.is(await countWarnings('127.0.0.1'), 1);
  t.is(await countWarnings('/data/store.sock'), 0);
  t.is(await countWarnings('127.0.0.1', { cert_file: 'a.crt', key_file: 'a.key', ca_file: 'ca.crt' }), 0);
});
