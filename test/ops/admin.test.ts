import test, { type ExecutionContext } from 'ava';
import { Counter, Registry } from 'prom-client';
import { AdminServer } from '../../src/ts/ops/admin.js';
import { processMetrics } from '../../src/ts/ops/metrics.js';
import { StreamedMetric } from '../../src/ts/ops/streamed_metric.js';
import { like } from '../support/like.js';

interface Page {
  readonly status: number;
  readonly text: string;
}

async function start(
  t: ExecutionContext,
  state: { healthy: boolean; ready: boolean },
  registry = processMetrics(),
): Promise<(path: string) => Promise<Page>> {
  new Counter({ name: 'items_total', help: 'Items.', registers: [registry] }).inc(3);
  const server = await AdminServer.listen({
    host: '127.0.0.1',
    port: 0,
    registry,
    health: () => ({ ok: state.healthy, reason: 'the log failed' }),
    ready: () => ({ ok: state.ready, reason: 'group 0 without a master' }),
    status: () => ({ queues: 3 }),
  });
  t.teardown(() => server.close());
  return async (path) => {
    const response = await fetch(`http://127.0.0.1:${server.port}${path}`);
    return { status: response.status, text: await response.text() };
  };
}

test('failed health and readiness checks return 503 with the reason', async (t) => {
  const state = { healthy: true, ready: false };
  const get = await start(t, state);
  t.deepEqual(await get('/healthz'), { status: 200, text: 'ok\n' });
  t.deepEqual(await get('/readyz'), { status: 503, text: 'group 0 without a master\n' });
  state.healthy = false;
  state.ready = true;
  t.deepEqual(await get('/healthz'), { status: 503, text: 'the log failed\n' });
  t.deepEqual(await get('/readyz?x=1'), { status: 200, text: 'ok\n' });
});

test('/metrics has the metrics of the server and of the process', async (t) => {
  const get = await start(t, { healthy: true, ready: true });
  const { status, text } = await get('/metrics');
  t.is(status, 200);
  t.regex(text, /^items_total 3$/m);
  t.regex(text, /^process_resident_memory_bytes \d+$/m);
});

test('/status has the common and the server-specific fields', async (t) => {
  const state = { healthy: true, ready: false };
  const get = await start(t, state);
  const { status, text } = await get('/status');
  t.is(status, 200);
  like(t, JSON.parse(text), {
    pid: process.pid,
    health: { ok: true },
    ready: { ok: false, reason: 'group 0 without a master' },
    queues: 3,
  });
});

test('an unknown path returns 404', async (t) => {
  const get = await start(t, { healthy: true, ready: true });
  t.is((await get('/')).status, 404);
  t.is((await get('/healthz/x')).status, 404);
});

test('listen throws CONFIG with the address if the port is in use', async (t) => {
  const options = {
    host: '127.0.0.1',
    registry: processMetrics(),
    health: () => ({ ok: true, reason: '' }),
    ready: () => ({ ok: true, reason: '' }),
    status: () => ({}),
  };
  const first = await AdminServer.listen({ ...options, port: 0 });
  t.teardown(() => first.close());
  const error = await t.throwsAsync(AdminServer.listen({ ...options, port: first.port }), { code: 'CONFIG' });
  t.regex(error.message, /the admin port cannot listen on 127\.0\.0\.1:\d+: .*EADDRINUSE/);
});

test('a page of metrics that is sent in chunks arrives whole', async (t) => {
  const registry = new Registry();
  const read = () => Array.from({ length: 20_000 }, (_, value) => [{ labels: [`queue-${value}`], value }]);
  new StreamedMetric(registry, { type: 'gauge', name: 'ready', help: 'Ready.', labelNames: ['queue'], read });
  const get = await start(t, { healthy: true, ready: true }, registry);
  t.is((await get('/metrics')).text.match(/^ready\{/gm)?.length, 20_000);
});
