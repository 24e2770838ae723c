/** Real nodes whose wall clocks are wrong. */
import { renameSync, writeFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import type { ServeProcess } from '../../harness/serve_cluster.js';
import { withPreloads } from '../../harness/server_process.js';
import { connect } from '../../src/ts/client.js';
import type { Identity } from '../../src/ts/gateway/auth/key_routes.js';
import type { ClusterJson } from '../../src/ts/gateway/cluster/schemas.js';
import { PHXQUEUE, Run } from '../cli/phxqueue/fixture.js';
import { fullTest } from '../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';
import { request, startCluster } from './fixture.js';

const DAY_MS = 86_400_000;
const POLL_MS = 200;

async function start(t: ExecutionContext, nodes: number) {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const env = withPreloads(`--import ${new URL('wrong_clock.js', import.meta.url)}`);
  const cluster = await startCluster(t, { nodes, env });
  const client = await connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const status = () => request<ClusterJson>(cluster.nodes, 'GET', '/v1/cluster');
  const untilStatus = (what: string, holds: (reply: ClusterJson) => boolean) =>
    until(what, async () => holds(await status()), POLL_MS);
  return { cluster, client, untilStatus };
}

function setClock({ data }: ServeProcess, offset_ms: number): void {
  writeFileSync(`${data}.next`, String(offset_ms));
  renameSync(`${data}.next`, `${data}.clock`);
}

async function errorOfGateway(node: ServeProcess): Promise<number> {
  return Date.parse((await request<Identity>([node], 'GET', '/v1/whoami')).time) - Date.now();
}

fullTest('a node that restarts with a wrong clock is named, and changes nothing as a master', async (t) => {
  const { cluster, client, untilStatus } = await start(t, 3);
  const [wrong, other] = [cluster.node(0), cluster.node(1)];
  const queue = await client.createQueue('jobs', { partitions: 8, retentionMs: 4 * DAY_MS });
  const keys = Array.from({ length: 32 }, (_, index) => `k${index}`);
  const sendKept = () => Promise.all(keys.map(async (key) => (await queue.send('kept', { key, dedupId: key })).id));
  const ids = await sendKept();
  await Promise.all(keys.map((key) => queue.send('delayed', { key, delayMs: 3 * DAY_MS })));
  await wrong.stop();
  setClock(wrong, 7 * DAY_MS);
  await wrong.start().ready();
  const sentence = `The clock of node ${wrong.address} is 7d ahead, and is not used.`;
  await untilStatus('the status names the node', ({ health }) => health.reason.includes(sentence));
  t.regex(await (await fetch(`${wrong.url}/metrics`)).text(), /^phxqueue_clock_offset_seconds\S* 60\d{4}\b/m);
  t.true(Math.abs(await errorOfGateway(wrong)) < DAY_MS);

  await other.stop();
  await untilStatus('the node leads without an agreeing majority', ({ nodes, health }) => {
    const leads = nodes.some(({ address, leads }) => address === wrong.address && leads > 0);
    return leads && health.reason.includes('No majority of the clocks of store 1 agrees');
  });
  t.deepEqual(await sendKept(), ids);
  const bodies: unknown[] = [];
  await until('all messages are received', async () => {
    bodies.push(...(await queue.receive({ max: 100, leaseMs: TEST_TIMEOUT_MS })).map(({ body }) => body));
    return bodies.length >= keys.length;
  });
  t.deepEqual(new Set(bodies), new Set(['kept']));
  t.like((await queue.info()).groups[0], { delayed: keys.length, expired: 0 });
});

test('a single node follows its clock, and "cluster reset-time" undoes an error', async (t) => {
  const { cluster, client, untilStatus } = await start(t, 1);
  const node = cluster.node(0);
  const queue = await client.createQueue('jobs');
  setClock(node, 7 * DAY_MS);
  await until('the node has the wrong time', async () => (await errorOfGateway(node)) > DAY_MS, POLL_MS);
  await queue.send('late', { delayMs: DAY_MS });
  setClock(node, 0);
  const sentence =
    'The time of store 1 is 7d ahead of its clocks: if they are right, run "phxqueue cluster reset-time".';
  await untilStatus('the status says that the time is ahead', ({ health }) => health.reason === sentence);
  const { stdout } = await new Run(PHXQUEUE, ['cluster', 'reset-time', '--url', node.url]).succeeded();
  t.is(stdout, 'Store 1: set the time back by 7d. 1 delay now ends late, by up to that much.\n');
  await untilStatus('the cluster is healthy', ({ health }) => health.status === 'healthy');
});
