import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { DeliveryLedger } from '../../harness/delivery_ledger.js';
import { KeyedLoad } from '../../harness/keyed_load.js';
import { LocalCluster, type LocalClusterOptions } from '../../harness/local_cluster.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { PATIENCE_MS, PATIENT_PRODUCER } from '../support/patience.js';

/** How long the consumers may take to hand out everything after the last fault, in milliseconds. */
export const SETTLE_WITHIN_MS = PATIENCE_MS;

/** Keys of the topic for tests in which no enqueue may fail: else one is refused if the machine holds another up for 0.8 s. */
export const PATIENT_STORES = {
  store_paxos_propose_timeout_ms: 20_000,
  store_paxos_propose_wait_time_threshold_ms: 0,
};
/** Keys of the topic for tests that keep to the master that they found: else its group goes home after 10 s. */
export const STAYING_MASTERS = { store_adjust_master_rate_time_interval_s: 3_600 };
const KEYS = 50;
const PRINTED_LINES = 30;
const POLL_MS = 20;

export interface Deployment {
  readonly cluster: LocalCluster;
  readonly ledger: DeliveryLedger;
  readonly load: KeyedLoad;
  readonly producer: Producer;
}

export interface LoadOptions {
  /** Least wait between two items of a key, but at full load. */
  readonly pause_ms?: number;
  /** How many keys the load has. Default 50. */
  readonly keys?: number;
  /** Whether the producer sends again what may have been stored. */
  readonly retry_unknown?: boolean;
}

/**
 * Starts servers as processes in a folder of their own; everything is stopped and removed when the test ends. One consumer with one
 * worker, unless more are asked for: what is tested are the stores, and each process takes its time to start.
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

/** The same, but nothing runs yet. */
export async function prepare(
  t: ExecutionContext,
  options: Omit<LocalClusterOptions, 'folder'> = {},
  { pause_ms = 0, keys = KEYS, retry_unknown = false }: LoadOptions = {},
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
    ...PATIENT_PRODUCER,
  });
  t.teardown(() => producer.close());
  const load = new KeyedLoad({ producer, ledger, keys, pause_ms: pauseOf(pause_ms) });
  return { cluster, ledger, load, producer };
}

/** How long a load pauses between two items of a key: not at all in `npm run test:full`, which meets all faults at full load. */
export function pauseOf(pause_ms: number): number {
  return process.env['PHXQUEUE_TEST_FULL'] === '1' ? 0 : pause_ms;
}

/** The last lines of each store: what a failure that does not come again leaves behind. */
async function printLogs(t: ExecutionContext, cluster: LocalCluster): Promise<void> {
  for (const store of cluster.stores.keys()) {
    const lines = (await cluster.storeLog(store)).trimEnd().split('\n');
    t.log(`store ${store}:\n${lines.slice(-PRINTED_LINES).join('\n')}`);
  }
}

/** All acknowledged items arrive, and every key is in order. */
export async function assertBalanced(t: ExecutionContext, ledger: DeliveryLedger, acknowledged: number): Promise<void> {
  await ledger.settled(SETTLE_WITHIN_MS);
  const balance = ledger.balance();
  t.log(balance);
  t.is(balance.acknowledged, acknowledged);
  t.is(balance.missing, 0);
  t.is(balance.out_of_order, 0);
}

/** Waits until a store's /readyz says something; false if it does not in time. */
export async function says(cluster: LocalCluster, store: number, pattern: RegExp): Promise<boolean> {
  const deadline_ms = performance.now() + PATIENCE_MS;
  while (performance.now() < deadline_ms) {
    const response = await fetch(cluster.storeUrl(store, '/readyz')).catch(() => null);
    if (response !== null && pattern.test(await response.text())) return true;
    await delay(POLL_MS);
  }
  return false;
}

/** Waits until each group is led by the store that `homeOf` says; false if that does not come about. */
export async function spread(
  cluster: LocalCluster,
  groups: number,
  homeOf: (group: number) => number,
): Promise<boolean> {
  const deadline_ms = performance.now() + SETTLE_WITHIN_MS;
  while (performance.now() < deadline_ms) {
    const leaders = await Promise.all(Array.from({ length: groups }, (_, group) => cluster.master(group)));
    if (leaders.every((leader, group) => leader === homeOf(group))) return true;
    await delay(POLL_MS);
  }
  return false;
}
