// Runs a large tree of workflows on three nodes, while nodes and workers are killed.
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import test from 'ava';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { SupervisedProgram } from '../../../../../harness/shop.js';
import { open, range } from '../../../../sdk/client/fixture.js';
import { IS_SOAK } from '../../../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../../../support/waiting.js';
import type { Range } from '../tree_worker.js';

const PROGRAM = fileURLToPath(new URL('../tree_worker.js', import.meta.url));
/** The children of a workflow at each level. */
const [TOP, MIDDLE, BOTTOM] = IS_SOAK ? [10, 20, 50] : [4, 10, 50];
const LEAVES = TOP * MIDDLE * BOTTOM;
/** Each round kills a worker, and every second one also kills a node. */
const ROUNDS = IS_SOAK ? 20 : 4;

test.serial('a tree three levels deep sums thousands of leaves, while workers and nodes are killed', async (t) => {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const cluster = await ServeCluster.start({ nodes: 3 });
  t.teardown(() => cluster.close());
  const client = await open(t, cluster.urls, { failoverMs: 5_000 });
  const settings = { partitions: 3, leaseMs: 5_000, maxAttempts: 100, backoffMaxMs: 1_000 };
  const branches = await client.createQueue<Range>('branches', { keepResults: true, ...settings });
  const leaves = await client.createQueue<Range>('leaves', settings);
  const start = () => spawn(process.execPath, [PROGRAM, cluster.urls.join()], { stdio: ['pipe', 'ignore', 'ignore'] });
  const workers = range(2).map(() => new SupervisedProgram(start).start());
  t.teardown(async () => void (await Promise.all(workers.map((worker) => worker.stop()))));

  const { id } = await branches.send({ first: 1, count: LEAVES, fan_outs: [TOP, MIDDLE, BOTTOM] });
  const finished = async (): Promise<number> => (await leaves.group().info()).acknowledged ?? 0;
  const kills: number[] = [];
  for (const round of range(ROUNDS)) {
    await until(`round ${round} is due`, async () => (await finished()) > (round * LEAVES) / ROUNDS, 100);
    kills.push(await finished());
    workers[round % 2]?.kill();
    if (round % 2 === 1) continue;
    const node = cluster.node(round % 3);
    await node.kill();
    await node.start().ready();
  }
  t.log(`finished leaves at each kill: ${kills.join(' ')}`);
  t.is(await branches.result(id, { timeoutMs: TEST_TIMEOUT_MS }), (LEAVES * (LEAVES + 1)) / 2);
  t.deepEqual([(await branches.info()).sent, (await leaves.info()).sent], [1 + TOP + TOP * MIDDLE, LEAVES]);
});
