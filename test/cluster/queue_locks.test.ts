/**
 * Goal: with queue locks no group has two consumers on one queue, and none is left without. Method: real lock servers, stores and
 * consumers under load; one consumer sleeps, workers and all, for longer than its leases while the configuration gives its queues to the
 * others; one is killed, one is stopped.
 */
import test from 'ava';
import { deploy, SETTLE_WITHIN_MS } from './fixture.js';
import { assertReconciled } from './reconciled.js';

/** In each of three parts. */
const ITEMS = 1_000;
const LEASE_S = 2;
const REFUSED = 'phxqueue_store_requests_total{method="Get",result="ACQUIRE_LOCK_FAIL"}';

test.serial(
  'the queues of a consumer that sleeps go to others, and nothing is lost or out of order when it wakes',
  async (t) => {
    const deployment = await deploy(t, {
      locks: 3,
      consumers: 3,
      nproc: 2,
      queue_locks: true,
      topic: { consumer_lock_lease_time_s: LEASE_S, consumer_lock_interval_s: 1 },
    });
    const { cluster, ledger, load } = deployment;
    await load.run(ITEMS);
    t.true(await ledger.settled(SETTLE_WITHIN_MS));

    const going = load.run(ITEMS);
    t.true(await ledger.reached(ITEMS + ITEMS / 8, SETTLE_WITHIN_MS));
    // The workers hold the locks.
    const sleepers = await cluster.workerPids(0);
    t.is(sleepers.length, 2);
    for (const pid of sleepers) process.kill(pid, 'SIGSTOP');
    cluster.consumers[0]?.signal('SIGSTOP');
    await cluster.weighConsumers([0, 1_000, 1_000]);
    await going;
    t.true(await ledger.settled(SETTLE_WITHIN_MS), 'its queues are served by others once its leases are over');
    for (const pid of sleepers) process.kill(pid, 'SIGCONT');
    cluster.consumers[0]?.signal('SIGCONT');

    const last = load.run(ITEMS);
    t.true(await ledger.reached(2 * ITEMS + ITEMS / 4, SETTLE_WITHIN_MS));
    await cluster.consumers[1]?.kill();
    cluster.consumers[1]?.start();
    t.true(await ledger.reached(2 * ITEMS + ITEMS / 2, SETTLE_WITHIN_MS), 'a killed one serves again after a lease');
    await cluster.consumers[2]?.stop();
    cluster.consumers[2]?.start();
    await last;
    await assertReconciled(t, deployment, 3 * ITEMS);
    const refused = await Promise.all(cluster.stores.map((_, store) => cluster.metric(store, REFUSED)));
    t.log(`refused Gets of former holders: ${refused.map((count) => count ?? 0).join(', ')}`);
  },
);
