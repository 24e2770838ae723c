/**
 * Goal: the queues of a consumer that dies are served by others, and go back when it is there again; nothing is lost. Method: real stores
 * and consumers without schedulers and lock servers; one consumer is killed while items come, and started again.
 */
import test from 'ava';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { assignQueues } from '../../src/ts/consumer/assignment/assignment.js';
import { until } from '../support/patience.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS } from './fixture.js';

const ITEMS = 200;
const QUEUES = 8;
const POLL_MS = 50;

/** How many queues a consumer serves now. */
async function served(cluster: LocalCluster, consumer: number): Promise<number> {
  const page = await fetch(cluster.consumerUrl(consumer, '/status'));
  return (await page.text()).match(/"queue":/g)?.length ?? 0;
}

/** How many queues belong to it by the configuration. */
function ownQueues(cluster: LocalCluster, consumer: number): number {
  const [files] = loadGlobalConfig(cluster.global_config_path).topics;
  const own = files?.consumers[consumer];
  return files === undefined || own === undefined ? 0 : assignQueues(files, own).length;
}

test.serial('a killed consumer is missed, others serve its queues, and give them back', async (t) => {
  const options = { consumers: 2, nproc: 1, queues: QUEUES, groups: 2, topic: { consumer_takeover_s: 2 } };
  const { cluster, ledger, load } = await deploy(t, options);
  const own = ownQueues(cluster, 1);
  t.true(own > 0 && own < QUEUES);
  await load.run(ITEMS);
  await cluster.consumers[0]?.kill();
  await load.run(ITEMS);
  t.true(await ledger.settled(SETTLE_WITHIN_MS), 'nothing waits for the one that is dead');
  await until('the other one serves all queues', async () => (await served(cluster, 1)) === QUEUES, POLL_MS);

  cluster.consumers[0]?.start();
  await until('it serves its queues itself again', async () => (await served(cluster, 1)) === own, POLL_MS);
  await load.run(ITEMS);
  await assertBalanced(t, ledger, 3 * ITEMS);
});
