/** What sequences.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { type EnqueueOptions, Producer, type ProducerOptions } from '../../../src/ts/producer/producer.js';
import { AHEAD_MAX } from '../../../src/ts/producer/send/sequences.js';
import { SEQUENCE_LIMITS } from '../../../src/ts/store/shared/producer_sequences.js';
import type { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import type { FakeStore } from '../../support/fake_store.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** More items than a store remembers per producer and queue. */
export const MANY = SEQUENCE_LIMITS.open_max + 2_000;

/** Starts a store with a queue for each of two pubs, and lets the producer learn that it deduplicates. */
export async function startProducer(t: ExecutionContext, options: Partial<ProducerOptions> = {}) {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '1')],
    pubs: [1, 2].map((id) => ({ pub_id: id, queue_info_ids: [id], consumer_group_ids: [1] })),
  });
  store.sequencing = true;
  store.supports_add_many = true;
  const limits = { ...LONG_PRODUCER_TIMEOUTS, socket_timeout_ms: TEST_TIMEOUT_MS };
  const producer = new Producer({ global_config_path, ...limits, ...options });
  t.teardown(() => producer.close());
  for (const pub_id of [1, 2]) await producer.enqueue(item('first', pub_id));
  return { store, producer };
}

/** An item with a fixed key. */
export function item(buffer: string, pub_id = 1) {
  return { pub_id, handle_id: 1, uin: 1n, buffer };
}

/** Enqueues an item whose first `times` requests hang. Resolves once the store has received it. */
export async function enqueueHanging(
  store: FakeStore,
  producer: Producer,
  options: EnqueueOptions = {},
  times = 1_000,
) {
  let left = times;
  store.addFault = ({ items }) => {
    if (left === 0 || !items.some(({ buffer }) => Buffer.from(buffer).toString() === 'held')) return null;
    left -= 1;
    return 'silence';
  };
  const held = producer.enqueue(item('held'), options).then(
    () => 'enqueued',
    ({ code }: EnqueueError) => code,
  );
  await store.until(() => left < times, 'the item arrives');
  return { held };
}

/** Enqueues MANY newer items at once. Resolves when those within the sequence window are stored. */
export async function enqueueNewer(producer: Producer, pub_id = 1) {
  const newer = Array.from({ length: MANY }, (_, n) => producer.enqueue(item(`${n}`, pub_id)));
  await Promise.all(newer.slice(0, AHEAD_MAX - 1));
  return newer;
}
