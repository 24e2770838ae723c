import { rm } from 'node:fs/promises';
import test from 'ava';
import { deploy, SETTLE_WITHIN_MS } from './fixture.js';
import { assertReconciled } from './reconciled.js';

const ITEMS_BETWEEN = 300;

test.serial(
  'the disk of the master is wiped under load: its successor serves, and it comes back with everything',
  async (t) => {
    const deployment = await deploy(t, {}, { pause_ms: 100 });
    const { cluster, ledger, load } = deployment;
    const enough = new AbortController();
    const running = load.run(Number.MAX_SAFE_INTEGER, enough.signal);
    t.true(await ledger.reached(ITEMS_BETWEEN, SETTLE_WITHIN_MS));
    const wiped = await cluster.master();
    await cluster.stores[wiped]?.kill();
    await rm(cluster.storeFolder(wiped), { recursive: true });
    t.true(await ledger.reached(ledger.balance().consumed + ITEMS_BETWEEN, SETTLE_WITHIN_MS), 'two stores serve');
    cluster.stores[wiped]?.start();
    await cluster.storeReady(wiped);
    t.true(await cluster.storeLogged(wiped, 'this replica has joined all Paxos groups'));
    // Together with it, one of the others is a majority.
    const follower = (wiped + 1) % 3;
    await cluster.stores[follower]?.kill();
    t.true(await ledger.reached(ledger.balance().consumed + ITEMS_BETWEEN, SETTLE_WITHIN_MS), 'it votes');
    cluster.stores[follower]?.start();
    await cluster.storeReady(follower);
    enough.abort();
    await running;
    await assertReconciled(t, deployment, load.report().acknowledged);
  },
);
