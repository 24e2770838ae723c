/**
 * Tests takeover, in which other consumers serve the queues of a consumer that has stopped polling. It runs real stores
 * and consumers, but no schedulers or lock servers.
 */

import test from 'ava';
import type { LocalCluster } from '../../../../harness/local_cluster.js';
import { loadGlobalConfig } from '../../../../src/ts/config/global_config.js';
import { assignQueues } from '../../../../src/ts/consumer/assignment/assignment.js';
import { until } from '../../../support/waiting.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS } from '../fixture.js';

const ITEMS = 200;
const QUEUES = 8;
const POLL_MS = 50;

/** Returns the number of queues that a consumer is serving. */
async function servedQueues(cluster: LocalCluster, consumer: number): Promise<number> {
  const page = await fetch(cluster.consumerUrl(consumer, '/status'));
  return (await page.text()).match(/"queue":/g)?.length ?? 0;
}

/** Returns the number of queues that the configuration assigns to a consumer. */
function ownQueues(cluster: LocalCluster, consumer: number): number {
  const [files] = loadGlobalConfig(cluster.global_config_path).topics;
  const own = files?.consumers[consumer];
  return files === undefined || own === undefined ? 0 : assignQueues(files, own).length;
}

test.serial('another consumer takes over the queues of a killed one, and returns them after its restart', async (t) => {
  const options = { consumers: 2, nproc: 1, queues: QUEUES, groups: 2, topic: { consumer_takeover_s: 2 } };
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = await deploy(t, options);
  const own = ownQueues(cluster, 1);
  t.true(own > 0 && own < QUEUES);
  await load.run(ITEMS);
  await cluster.consumers[0]?.kill();
  await load.run(ITEMS);
  // `settled` waits until every acknowledged item has been consumed.
  t.true(await ledger.settled(SETTLE_WITHIN_MS), 'no item waits for the killed consumer');
  await until(
    'the surviving consumer serves all queues',
    async () => (await servedQueues(cluster, 1)) === QUEUES,
    POLL_MS,
  );

  cluster.consumers[0]?.start();
  await until(
    'the surviving consumer serves only its own queues',
    async () => (await servedQueues(cluster, 1)) === own,
    POLL_MS,
  );
  await load.run(ITEMS);
  await assertBalanced(t, ledger, 3 * ITEMS);
});
