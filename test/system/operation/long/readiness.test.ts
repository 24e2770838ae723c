/** When all other nodes are ready, one may stop. */
// This file needs an idle machine, because it compares durations and uses the default timeouts.
import { deployFiles, deployServe, rollingRestart, storedItems, testWith } from '../deployment.js';
import { assertConfirmed, nodeSender, openQueue, producerSender, pythonSender, sendAll, Traffic } from '../senders.js';

const DISK_BYTES_PER_S = 1_000_000;
const BODY_BYTES = 20_000;

testWith('cc', 'python')(
  'Python sends do not stall if the master stops once a node is ready after maintenance',
  async (t) => {
    const deployment = await deployServe(t, { adjustable_disks: true });
    const queue = await openQueue(t, deployment.urls);
    const sender = await pythonSender(t, deployment.urls);
    const serviced = deployment.node((await deployment.master()) === deployment.node(2) ? 1 : 2);
    t.is(await serviced.stop(), 0);
    const missed = await sendAll(t, nodeSender(queue), 500, '.'.repeat(BODY_BYTES));
    const master = await deployment.master();

    const traffic = new Traffic(t, sender, 10);
    serviced.setDisk({ bytes_per_s: DISK_BYTES_PER_S });
    const returned_ms = performance.now();
    serviced.start();
    await deployment.ready();
    t.is(await master.stop(), 0);
    await traffic.completes(20);
    const sends = await traffic.stop();

    const total_ms = performance.now() - returned_ms;
    const catch_up_ms = (1_000 * missed.length * BODY_BYTES) / DISK_BYTES_PER_S;
    const slowest_ms = Math.max(...sends.map(({ took_ms }) => took_ms));
    t.log({ total_ms, catch_up_ms, slowest_ms });
    assertConfirmed(t, sends);
    t.true(total_ms > 0.8 * catch_up_ms, 'the node has had to write what it missed');
    t.true(slowest_ms < catch_up_ms / 3, 'no send waits for the node to catch up');
    t.is((await queue.info()).sent, missed.length + sends.length);
  },
);

testWith('cc')('a rolling restart of busy stores that waits only for /readyz fails no enqueue', async (t) => {
  const deployment = await deployFiles(t, { adjustable_disks: true });
  for (const node of deployment.nodes) node.setDisk({ bytes_per_s: DISK_BYTES_PER_S });
  const traffic = new Traffic(
    t,
    await producerSender(t, deployment),
    (0.4 * DISK_BYTES_PER_S) / BODY_BYTES,
    BODY_BYTES,
  );
  await traffic.completes(10);
  // Each replica misses these items, and must catch up with the rest of its write rate.
  await rollingRestart(t, deployment, () => traffic.completes(80));
  const sends = await traffic.stop();
  assertConfirmed(t, sends);
  t.is(await storedItems(deployment), sends.length);
});
