import { once } from 'node:events';
import { createServer } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { packageVersion } from '../../../src/ts/common/version.js';
import { newestMark } from '../../../src/ts/gateway/cluster/backup.js';
import { Sampler } from '../../../src/ts/gateway/cluster/sampler.js';
import type { ClusterJson, StatsJson } from '../../../src/ts/gateway/cluster/schemas.js';
import { startHostedGateway } from '../../../src/ts/gateway/process/hosted_gateway.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { message, receiptsOf, receiveAll, sendAll, startQueues } from '../../store/named/fixture.js';
import { STORE_ID, TOPIC_ID } from '../../store/requests.js';
import { like } from '../../support/like.js';
import { assertEventually, until } from '../../support/waiting.js';
import { HOUR_MS } from '../fixture.js';

async function start(t: ExecutionContext, replicas: number) {
  const { cluster, client } = await startQueues(t, { replicas });
  const topology = () => ({ topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: cluster.addresses, scale: 1 }] });
  const gateway = await startHostedGateway({ host: '127.0.0.1', port: 0 }, { topology, logger: SILENT_LOGGER });
  t.teardown(() => gateway.close());
  const call = async (path: string, body?: object) => {
    const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
    return JSON.parse((await (await fetch(gateway.url + path, body === undefined ? {} : post)).text()) || 'null');
  };
  /** Polls a route until its reply meets a condition. */
  const poll = async <Reply>(path: string, holds: (reply: Reply) => boolean): Promise<Reply> => {
    let reply = await call(path);
    await until(
      path,
      async () => {
        reply = await call(path);
        return holds(reply);
      },
      100,
    );
    return reply;
  };
  return { cluster, client, topology, url: gateway.url, call, poll };
}

test.serial('reports a healthy cluster, a stopped node, and the loss of the majority to a frozen one', async (t) => {
  const { cluster, url, call, poll } = await start(t, 3);
  const [, second, third] = cluster.addresses.map(({ ip, port }) => `${ip}:${port}`);
  const healthy = await poll<ClusterJson>(
    '/v1/cluster',
    ({ health, stores }) => health.status === 'healthy' && stores[0]?.feature_level === FEATURE_LEVEL_MAX,
  );
  like(t, healthy.nodes[1], { replica: 2, address: second, state: 'ready', role: 'voter', version: packageVersion() });
  t.true((healthy.nodes[1]?.disk?.log_bytes ?? 0) > 0 && (healthy.nodes[1]?.disk?.free_bytes ?? 0) > 0);
  t.is(
    healthy.nodes.reduce((sum, { leads }) => sum + leads, 0),
    2,
  );
  await assertEventually(t, async () => (await call('/v1/cluster/reconcile')).verdict, 'clean');
  like(t, await call('/v1/cluster/upgrade', {}), { stores: [{ outcome: 'unchanged', level: FEATURE_LEVEL_MAX }] });
  like(t, await call('/v1/cluster/upgrade', { level: 1 }), { stores: [{ outcome: 'refused' }] });
  like(t, await call('/v1/cluster/upgrade', { dryrun: true }), { status: 400, code: 'invalid_argument' });

  await cluster.store(2).halt();
  const degraded = await poll<ClusterJson>(
    '/v1/cluster',
    ({ health }) => health.reason === `Node ${third} cannot be reached.`,
  );
  like(t, degraded, { health: { status: 'degraded' }, stores: [{ feature_level_max: null }] });
  like(t, degraded.nodes[2], { replica: 3, state: 'unreachable', role: 'voter', leads: 0, lag: null });
  like(t, await call('/v1/cluster/reconcile'), { verdict: 'unknown' });
  like(t, await call('/v1/cluster/upgrade', { dry_run: true }), { stores: [{ outcome: 'refused' }] });

  await cluster.store(1).halt();
  const frozen = createServer((socket) =>
    socket
      .unref()
      .resume()
      .on('error', () => undefined),
  );
  await once(frozen.listen(cluster.addresses[1]?.port, '127.0.0.1').unref(), 'listening');
  const remedy = 'Start one of these nodes. If they are lost for good, use "phxqueue recover".';
  const reason = `There is no majority: 2 of 3 nodes cannot be reached (${second}, ${third}). ${remedy}`;
  await assertEventually(t, async () => (await call('/v1/cluster')).health, { status: 'unavailable', reason });
  const readiness = () => fetch(`${url}/readyz`).then(async (reply) => [reply.status, await reply.text()]);
  await assertEventually(t, readiness, [503, `${reason}\n`]);
  await assertEventually(t, async () => (await call('/v1/stats')).complete, false);
  frozen.close();
});

test.serial(
  'does not take the feature level of a restarted node without a majority for that of its store',
  async (t) => {
    const { cluster, poll } = await start(t, 3);
    await poll<ClusterJson>('/v1/cluster', ({ stores }) => stores[0]?.feature_level === FEATURE_LEVEL_MAX);
    await cluster.haltAll();
    await cluster.startOne(0);
    const { stores } = await poll<ClusterJson>('/v1/cluster', ({ nodes }) =>
      nodes.every(({ state }, at) => state === (at === 0 ? 'not_ready' : 'unreachable')),
    );
    t.not(stores[0]?.feature_level, 0);
  },
);

test.serial('shows the newest stored mark, and warns of an old one without changing the health', async (t) => {
  const { cluster, call, poll } = await start(t, 3);
  const metricOf = async (replica: number) => {
    const metric = cluster.registries.get(replica)?.getSingleMetric('phxqueue_backup_reported_mark_age_seconds');
    return (await metric?.get())?.values.map(({ value }) => value);
  };
  const report = (stored_ms: number) =>
    until('a mark is taken', async () => 'groups' in (await call('/v1/backup/marks', { pin: 'a', stored_ms })));
  const showing = (stored_ms: number) =>
    poll<ClusterJson>(
      '/v1/cluster',
      ({ health, backup }) => health.status === 'healthy' && Date.parse(backup?.last_mark_at ?? '') === stored_ms,
    );
  like(t, await poll<ClusterJson>('/v1/cluster', ({ health }) => health.status === 'healthy'), {
    backup: null,
    warnings: [],
  });
  t.deepEqual(await metricOf(0), []);

  const old_ms = Date.now() - 2 * HOUR_MS;
  await report(Number.MAX_SAFE_INTEGER);
  await report(old_ms);
  t.regex((await showing(old_ms)).warnings.join(), /^No backup follower has stored a mark for 2(\.\d)?h,/);
  await until('the metric has the age', async () => ((await metricOf(0))?.[0] ?? 0) >= 7_199);

  const new_ms = Date.now();
  await report(new_ms);
  t.deepEqual((await showing(new_ms)).warnings, []);

  // The gateway calls only the master, and every replica forgets.
  await call('/v1/backup/retire', {});
  await poll<ClusterJson>('/v1/cluster', ({ backup }) => backup === null);
  for (const replica of [0, 1, 2]) t.deepEqual(await metricOf(replica), []);
});

test('the newest mark counts, although other replicas know an older one or none', (t) => {
  const marks = [null, { at_ms: 1_000, age_ms: 900_000 }, { at_ms: 900_000, age_ms: 1_000 }, null];
  t.deepEqual(newestMark(marks), { last_mark_at: '1970-01-01T00:15:00.000Z', last_mark_age_ms: 1_000 });
});

test.serial('counts, sorts, searches and pages the queues, including pubs', async (t) => {
  const { client, call, poll } = await start(t, 1);
  await client.catalog.createQueue('Orders', { partitions: 4, groups: ['billing', 'audit'] });
  await client.catalog.createQueue('refunds');
  await sendAll(client, 'Orders', ...['a', 'b', 'c', 'd'].map((key) => message(key, { key })));
  await sendAll(client, 'refunds', message('later', { delay_ms: 3_600_000 }));
  await receiveAll(client, 'Orders', 1, { group: 'billing', lease_ms: 3_600_000 });
  await client.catalog.setPaused('Orders', 'audit', true);
  const all = await poll<StatsJson>(
    '/v1/stats',
    ({ complete, queues }) => complete && queues[0]?.paused_groups.length === 1,
  );
  like(t, all, { totals: { queues: 3, ready: 7, in_flight: 1, delayed: 1, dead: 0 } });
  like(t, all.queues[0], { name: 'Orders', ready: 7, paused_groups: ['audit'], unattended_groups: [] });
  const names = async (query: string) =>
    (await call(`/v1/stats?${query}`)).queues.map(({ name }: { name: string }) => name);
  t.deepEqual(await names('sort=delayed&order=desc'), ['refunds', 'Orders', 'pub-1']);
  t.deepEqual(await names('offset=1&limit=1'), ['pub-1']);
  t.deepEqual(await names('search=oRD'), ['Orders']);
  like(t, await call('/v1/stats?unattended=true'), { matches: 0, totals: { queues: 3, unattended_queues: 0 } });
  like(t, await call('/v1/stats?sort=size'), { status: 400, field: 'sort' });
  like(t, await call('/v1/queues/refunds/stats'), { queue: { name: 'refunds', delayed: 1 } });
  like(t, await call('/v1/queues/absent/stats'), { status: 404, code: 'queue_not_found' });
});

test.serial('counts the messages of a queue without groups, and lists the queues by what stops them', async (t) => {
  const { client, call, poll } = await start(t, 1);
  for (const name of ['early', 'empty']) await client.catalog.createQueue(name, { groups: [], partitions: 2 });
  await client.catalog.createQueue('resting');
  await client.catalog.setPaused('resting', 'default', true);
  await sendAll(client, 'early', message('a'), message('b'), message('c'), message('d', { delay_ms: HOUR_MS }));
  await sendAll(client, 'resting', message('a'));
  await client.catalog.createQueue('limited');
  await sendAll(client, 'limited', message('a'));
  const [{ receipt }] = (await call('/v1/queues/limited/receive', { wait_ms: 20_000 })).messages;
  await call('/v1/queues/limited/release', { receipts: [receipt], delay_ms: HOUR_MS, hold: 'group' });
  const { totals } = await poll<StatsJson>('/v1/stats', (stats) => stats.totals.held_queues === 1);
  like(t, totals, { groupless_queues: 1, paused_queues: 1, stuck_queues: 0 });
  like(t, await call('/v1/stats?groupless=true'), { matches: 1, queues: [{ name: 'early', ready: 3, delayed: 1 }] });
  like(t, await call('/v1/stats?paused=true'), { matches: 1, queues: [{ name: 'resting' }] });
  like(t, await call('/v1/stats?held=true'), { matches: 1, queues: [{ name: 'limited' }] });
});

test.serial('a sample has the traffic and the backlog of each queue, and costs one call per replica', async (t) => {
  const { client, topology } = await start(t, 1);
  const rpc = new RpcClient();
  t.teardown(() => rpc.close());
  const methods: string[] = [];
  const call: RpcClient['call'] = (address, service, method, ...rest) => {
    methods.push(method);
    return rpc.call(address, service, method, ...rest);
  };
  const sampler = new Sampler({ client: { call }, topology });
  for (const name of ['busy', 'idle']) await client.catalog.createQueue(name, { partitions: 8 });
  await sampler.sample();
  t.deepEqual(
    methods.filter((method) => method !== 'PHXEcho'),
    ['GetTotals'],
  );
  await sendAll(client, 'busy', ...['a', 'b', 'c', 'd'].map((key) => message(key, { key })));
  await client.leases.ack('busy', receiptsOf(await receiveAll(client, 'busy', 1)));
  await client.leases.nack('busy', receiptsOf(await receiveAll(client, 'busy', 1)), { dead: true });
  await until('the counts', async () => {
    const { ready, dead } = (await sampler.snapshot()).total;
    return ready === 2 && dead === 1;
  });
  await sampler.sample();
  const { sent_per_s, acknowledged_per_s, failed_per_s, backlog } = sampler.history.read(['busy']);
  t.deepEqual(failed_per_s, acknowledged_per_s);
  t.deepEqual(backlog, [0, 2]);
  t.true((sent_per_s[1] ?? 0) > (acknowledged_per_s[1] ?? 0) && (acknowledged_per_s[1] ?? 0) > 0);
  t.deepEqual(sampler.history.read(['idle']).sent_per_s, [0, 0]);
});
