/** The shared setup and assertions of the tests that use named queues on real store processes. */
import type { ExecutionContext } from 'ava';
import type { LocalCluster, LocalClusterOptions } from '../../../harness/local_cluster.js';
import type { Topology } from '../../../src/ts/store_client/queues/connection/connection.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import type { OutgoingMessage } from '../../../src/ts/store_client/queues/sending/sender.js';
import { STORE_ID, TOPIC_ID } from '../../store/requests.js';
import { like } from '../../support/like.js';
import { LENIENT_PROPOSE_LIMITS } from '../../support/topic_settings.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { prepare } from './fixture.js';
import { assertReplicasAgree } from './reconciliation.js';

export const PAXOS_GROUPS = 3;
/** Makes an operation outlast a failover on an overloaded machine. */
export const PATIENT = { timeout_ms: TEST_TIMEOUT_MS };
/** Long enough that no master's lease expires on a busy machine. */
const MASTER_LEASE_MS = 3_000;
const POLL_MS = 200;

/** Starts three replicas of one store. They are stopped when the test ends. */
export async function startStores(
  t: ExecutionContext,
  topic: LocalClusterOptions['topic'] = {},
): Promise<LocalCluster> {
  const { cluster } = await prepare(t, {
    consumers: 0,
    groups: PAXOS_GROUPS,
    lease_ms: MASTER_LEASE_MS,
    topic: { ...LENIENT_PROPOSE_LIMITS, ...topic },
  });
  await cluster.start();
  await until('the feature level allows named queues', () => isLevelRaised(cluster), POLL_MS);
  return cluster;
}

async function isLevelRaised(cluster: LocalCluster): Promise<boolean> {
  const levels = cluster.stores.map((_, store) => cluster.metric(store, 'phxqueue_paxos_feature_level'));
  const level_max = await cluster.metric(0, 'phxqueue_paxos_feature_level_max');
  return level_max !== null && (await Promise.all(levels)).every((level) => level === level_max);
}

export function topologyOf(cluster: LocalCluster): Topology {
  const addrs = cluster.stores.map((_, store) => cluster.storeAddress(store));
  return { topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs, scale: 100 }] };
}

/** Creates a client that is closed when the test ends. */
export function connect(t: ExecutionContext, cluster: LocalCluster): QueueClient {
  const topology = topologyOf(cluster);
  const client = new QueueClient({ topology: () => topology });
  t.teardown(() => client.close());
  return client;
}

/** Sends messages and returns their ids. Throws the error of the first one that fails. */
export async function send(client: QueueClient, queue: string, messages: readonly OutgoingMessage[]) {
  return (await client.send(queue, messages, PATIENT)).map((result) => {
    if (result.error !== undefined) throw result.error;
    return result.id;
  });
}

/** Throws if a store has exited although the test did not stop it. */
export async function checkStoresRun(cluster: LocalCluster): Promise<void> {
  const exited = cluster.stores.find(({ running }) => !running);
  if (exited !== undefined) throw new Error(`${exited.name} exited: ${await exited.describeExit()}`);
}

/**
 * Asserts that a queue has stored and acknowledged exactly `count` messages and holds no other, and that the
 * reconciliation of every replica is clean once it has applied all of that.
 */
export async function assertDrained(
  t: ExecutionContext,
  { cluster, client }: { readonly cluster: LocalCluster; readonly client: QueueClient },
  queue: string,
  count: number,
): Promise<void> {
  const { sent, bytes, groups } = await client.admin.stats(queue, PATIENT);
  t.deepEqual({ sent, bytes }, { sent: count, bytes: 0 });
  const none = { ready: 0, in_flight: 0, delayed: 0, dead: 0, dead_lettered: 0, expired: 0, discarded: 0 };
  like(t, groups, [{ acknowledged: count, ...none }]);
  for (let group = 0; group < PAXOS_GROUPS; group += 1) {
    const applied = async (): Promise<number[]> => {
      const name = `phxqueue_paxos_applied_instance{group="${group}"}`;
      return Promise.all(cluster.stores.map(async (_, store) => (await cluster.metric(store, name)) ?? -1));
    };
    const last = Math.max(...(await applied()));
    await until(
      `all replicas have applied group ${group}`,
      async () => Math.min(...(await applied())) >= last,
      POLL_MS,
    );
  }
  await assertReplicasAgree(t, cluster);
  await checkStoresRun(cluster);
}
