/**
 * The tests in this folder run stores, consumers and lock servers as real processes, and inject faults such as kills,
 * pauses and wiped disks. This file holds their shared setup and assertions.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { DeliveryLedger } from '../../../harness/delivery_ledger.js';
import { KeyedLoad } from '../../../harness/keyed_load.js';
import { LocalCluster, type LocalClusterOptions } from '../../../harness/local_cluster.js';
import { Producer } from '../../../src/ts/producer/producer.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** How long the consumers may take to deliver all items after the last fault. */
export const SETTLE_WITHIN_MS = TEST_TIMEOUT_MS;
const KEYS = 50;
const PRINTED_LINES = 30;
const POLL_MS = 20;

/**
 * A cluster, a producer with a load generator, and a `DeliveryLedger`, which compares the delivered items with the
 * enqueued items.
 */
export interface Deployment {
  readonly cluster: LocalCluster;
  readonly ledger: DeliveryLedger;
  readonly load: KeyedLoad;
  readonly producer: Producer;
}

interface LoadOptions {
  /** The number of keys in the load. The default is 50. */
  readonly keys?: number;
  /** Whether the producer retries an Add whose outcome is unknown. */
  readonly retry_unknown?: boolean;
}

/**
 * Starts a cluster of processes in a temporary folder, and removes it when the test ends. The default is one consumer
 * with one worker, because most tests target the stores and each process is slow to start.
 */
export async function deploy(
  t: ExecutionContext,
  options: Omit<LocalClusterOptions, 'folder'> = {},
  load: LoadOptions = {},
): Promise<Deployment> {
  const deployment = await prepare(t, options, load);
  await deployment.cluster.start();
  return deployment;
}

/** Like `deploy`, but starts no process. */
export async function prepare(
  t: ExecutionContext,
  options: Omit<LocalClusterOptions, 'folder'> = {},
  { keys = KEYS, retry_unknown = false }: LoadOptions = {},
): Promise<Deployment> {
  const folder = await mkdtemp(join(tmpdir(), 'phxqueue-cluster-'));
  const ledger = new DeliveryLedger(options.consumer_groups);
  const cluster = await LocalCluster.prepare({
    consumers: 1,
    nproc: 1,
    ...options,
    folder,
    onConsumerLine: (line) => ledger.consumeLine(line),
  });
  t.teardown(async () => {
    if (!t.passed) await printLogs(t, cluster);
    await cluster.stop();
    await rm(folder, { recursive: true, force: true });
  });
  const producer = await Producer.open({
    global_config_path: cluster.global_config_path,
    retry_unknown,
    ...LONG_PRODUCER_TIMEOUTS,
  });
  t.teardown(() => producer.close());
  const load = new KeyedLoad({ producer, ledger, keys, pause_ms: 0 });
  return { cluster, ledger, load, producer };
}

/** Prints the last lines of each store's log, because a failure may not be reproducible. */
async function printLogs(t: ExecutionContext, cluster: LocalCluster): Promise<void> {
  for (const store of cluster.stores.keys()) {
    const lines = (await cluster.storeLog(store)).trimEnd().split('\n');
    t.log(`store ${store}:\n${lines.slice(-PRINTED_LINES).join('\n')}`);
  }
}

/** Asserts that every acknowledged item is delivered, in the order of its key. */
export async function assertBalanced(t: ExecutionContext, ledger: DeliveryLedger, acknowledged: number): Promise<void> {
  await ledger.settled(SETTLE_WITHIN_MS);
  const balance = ledger.balance();
  t.log(balance);
  t.is(balance.acknowledged, acknowledged);
  t.is(balance.missing, 0);
  t.is(balance.out_of_order, 0);
}

/** Waits until the body of a store's /readyz matches `pattern`. Returns false on timeout. */
export async function waitForReadyz(cluster: LocalCluster, store: number, pattern: RegExp): Promise<boolean> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  while (performance.now() < deadline_ms) {
    const response = await fetch(cluster.storeUrl(store, '/readyz')).catch(() => null);
    if (response !== null && pattern.test(await response.text())) return true;
    await delay(POLL_MS);
  }
  return false;
}

/** Waits until each Paxos group is led by the store that `expectedLeader` returns. Returns false on timeout. */
export async function waitForLeaders(
  cluster: LocalCluster,
  groups: number,
  expectedLeader: (group: number) => number,
): Promise<boolean> {
  const deadline_ms = performance.now() + SETTLE_WITHIN_MS;
  while (performance.now() < deadline_ms) {
    const leaders = await Promise.all(Array.from({ length: groups }, (_, group) => cluster.master(group)));
    if (leaders.every((leader, group) => leader === expectedLeader(group))) return true;
    await delay(POLL_MS);
  }
  return false;
}
