/** A starved cluster recovers by itself once it has CPU time again, although its clients never let up. */
// This file needs an idle machine, because the nodes must get their CPU time back.
import { rm } from 'node:fs/promises';
import test, { type ExecutionContext } from 'ava';
import { starve } from '../../../../bench/common/starve.js';
import type { Queue } from '../../../../src/ts/index.js';
import { until } from '../../../support/waiting.js';
import { Crowd } from '../crowd.js';
import { CONFIRMED, outcomesOf, QUEUE } from '../senders.js';
import { deployTls, type TlsCluster } from '../tls_cluster.js';

const testOnLinux = process.platform === 'linux' ? test.serial : test.serial.skip;

async function createQueue(t: ExecutionContext, cluster: TlsCluster, stores: number[]): Promise<Queue<string>> {
  const client = await cluster.connect();
  t.teardown(() => client.close({ timeoutMs: 0 }));
  // A delivery that gets lost returns soon, and never makes its message a dead letter.
  return client.createQueue<string>(QUEUE, { partitions: 4, stores, leaseMs: 5_000, maxAttempts: 0 });
}

async function assertRecovers(
  t: ExecutionContext,
  cluster: TlsCluster,
  queue: Queue<string>,
  crowd: Crowd,
): Promise<void> {
  const from_ms = performance.now();
  const timed = (event: Promise<void>): Promise<number> => event.then(() => performance.now() - from_ms);
  const [served_ms, ready_ms] = await Promise.all([timed(crowd.served()), timed(cluster.ready())]);
  // The recovery lasts.
  await crowd.served();
  await crowd.stopSending();
  t.log({ served_ms, ready_ms, outcomes: outcomesOf(crowd.sends) });

  const stored = Number((await queue.info()).sent);
  await until(`the workers have handled all ${stored} stored messages`, () => crowd.handled.size >= stored);
  const bodies = new Set(crowd.handled.values());
  const lost = crowd.sends.filter(({ body, outcome }) => outcome === CONFIRMED && !bodies.has(body));
  t.deepEqual(lost, [], 'no confirmed message is lost');
  // A message whose lease has expired is delivered again, but keeps its id.
  t.is(crowd.handled.size, bodies.size, 'no message is stored twice');
}

testOnLinux('three starved TLS nodes recover under 50 clients, although one has lost its disk meanwhile', async (t) => {
  const cluster = await deployTls(t, 1);
  const queue = await createQueue(t, cluster, [1]);
  const crowd = await Crowd.start(t, cluster, 50);
  await crowd.served();

  const replace = async (): Promise<number> => {
    const node = cluster.node(2);
    await starve(node, 5);
    await node.kill();
    await rm(node.data, { recursive: true });
    // A starved node would still be loading its code at the end, and would never meet its starved peers.
    await node.start().logged(/"msg":"listening"/);
    return starve(node, 22);
  };
  t.log({ core_shares: await Promise.all([starve(cluster.node(0), 30), starve(cluster.node(1), 30), replace()]) });
  await assertRecovers(t, cluster, queue, crowd);
});

testOnLinux('two TLS stores recover from a burst that has met them starved', async (t) => {
  const cluster = await deployTls(t, 2);
  const queue = await createQueue(t, cluster, [1, 2]);
  const crowd = await Crowd.start(t, cluster, 20);
  await crowd.served();

  const starving = Promise.all(cluster.nodes.map((node) => starve(node, 20)));
  crowd.burst(250);
  t.log({ core_shares: await starving });
  await assertRecovers(t, cluster, queue, crowd);
});
