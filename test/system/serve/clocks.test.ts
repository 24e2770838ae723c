/** Real nodes whose wall clocks are wrong. */
import test from 'ava';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { DAY_MS, errorOfGateway, POLL_MS, setClock, start } from './clocks_setup.js';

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
