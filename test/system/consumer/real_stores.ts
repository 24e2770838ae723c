/** Real store processes for tests that bring their own consumers. */
import type { ExecutionContext } from 'ava';
import type { LocalClusterOptions } from '../../../harness/local_cluster.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { Consumer, type ConsumerOptions } from '../../../src/ts/consumer/consumer.js';
import { DeadLetters } from '../../../src/ts/producer/dead_letter_client.js';
import { LENIENT_PROPOSE_LIMITS } from '../../support/topic_settings.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { Lines } from '../../support/workers.js';
import { prepare, waitForReadyz } from '../cluster/fixture.js';

/** Starts the stores of a topic. By default it has one store with one queue, and no retries. */
export async function realStores(t: ExecutionContext, options: Omit<LocalClusterOptions, 'folder'> = {}) {
  const defaults = { stores: 1, queues: 1, groups: 1, lease_ms: 1_000, topic: LENIENT_PROPOSE_LIMITS };
  const { cluster, producer } = await prepare(t, { ...defaults, ...options });
  for (const store of cluster.stores) store.start();
  for (const store of cluster.stores.keys()) t.true(await waitForReadyz(cluster, store, /^ok/));
  const { global_config_path } = cluster;
  const { ip = '', port = 0 } = loadGlobalConfig(global_config_path).topics[0]?.consumers[0]?.addr ?? {};
  const identity = { global_config_path, ip, port };
  const letters = new DeadLetters({ global_config_path, failover_wait_ms: TEST_TIMEOUT_MS });
  t.teardown(() => letters.close());
  /** Enqueues the texts, each with a key of its own. */
  const enqueue = async (...texts: readonly string[]): Promise<void> => {
    const items = texts.map((buffer, index) => ({ pub_id: 1, handle_id: 1, uin: index + 1, buffer }));
    for (const { error } of await producer.enqueueAll(items)) if (error !== undefined) throw error;
  };
  const startConsumer = (more: Partial<ConsumerOptions>): { consumer: Consumer; lines: Lines } => {
    const lines = new Lines();
    const consumer = new Consumer({ log: (level, line) => lines.add(`${level}: ${line}`), ...identity, ...more });
    t.teardown(() => consumer.stop());
    consumer.start();
    return { consumer, lines };
  };
  return { cluster, producer, identity, letters, enqueue, startConsumer };
}
