/**
 * With queue locks, each queue must have exactly one consumer per consumer group. Under load, this test pauses one
 * consumer and its workers for longer than their leases, and reassigns its queues. Then it kills a second consumer and
 * stops a third.
 */

import test from 'ava';
import { deploy, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

/** The number of items in each of the three phases. */
const ITEMS = 1_000;
const LEASE_S = 2;
const FENCED_GETS_METRIC = 'phxqueue_store_requests_total{method="Get",result="ACQUIRE_LOCK_FAIL"}';

test.serial(
  'the queues of a paused consumer move to others, and no item is lost or reordered when it resumes',
  async (t) => {
    const deployment = await deploy(t, {
      locks: 3,
      consumers: 3,
      nproc: 2,
      queue_locks: true,
      topic: { consumer_lock_lease_time_s: LEASE_S, consumer_lock_interval_s: 1 },
    });
    // `ledger` compares the items acknowledged to the producer with the items that consumers received.
    const { cluster, ledger, load } = deployment;
    await load.run(ITEMS);
    // `settled` waits until every acknowledged item has been consumed.
    t.true(await ledger.settled(SETTLE_WITHIN_MS));

    const second_phase = load.run(ITEMS);
    t.true(await ledger.reached(ITEMS + ITEMS / 8, SETTLE_WITHIN_MS));
    // The worker processes hold the queue locks, so they must be paused too.
    const paused_workers = await cluster.workerPids(0);
    t.is(paused_workers.length, 2);
    for (const pid of paused_workers) process.kill(pid, 'SIGSTOP');
    cluster.consumers[0]?.signal('SIGSTOP');
    await cluster.weighConsumers([0, 1_000, 1_000]);
    await second_phase;
    t.true(await ledger.settled(SETTLE_WITHIN_MS), 'other consumers serve its queues once its leases have expired');
    for (const pid of paused_workers) process.kill(pid, 'SIGCONT');
    cluster.consumers[0]?.signal('SIGCONT');

    const third_phase = load.run(ITEMS);
    t.true(await ledger.reached(2 * ITEMS + ITEMS / 4, SETTLE_WITHIN_MS));
    await cluster.consumers[1]?.kill();
    cluster.consumers[1]?.start();
    t.true(
      await ledger.reached(2 * ITEMS + ITEMS / 2, SETTLE_WITHIN_MS),
      'a killed consumer serves again after its old leases expire',
    );
    await cluster.consumers[2]?.stop();
    cluster.consumers[2]?.start();
    await third_phase;
    await assertReconciled(t, deployment, 3 * ITEMS);
    const refused = await Promise.all(cluster.stores.map((_, store) => cluster.metric(store, FENCED_GETS_METRIC)));
    t.log(`refused Gets of former holders: ${refused.map((count) => count ?? 0).join(', ')}`);
  },
);
