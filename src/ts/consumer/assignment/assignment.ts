import type { ConsumerConfig, StoreConfig, TopicFiles } from '../../config/global_config.js';
import { servesPub } from '../../config/serves_pub.js';
import type { TopicConfig } from '../../config/topic.js';
import { ConsumerRing } from '../../protocol/ring.js';
import { type AssignedQueue, queueKey } from '../assigned_queue.js';

/** What a consumer weighs now, where that is not what is configured. */
export type WeightOf = (addr: ConsumerConfig['addr'], configured: number) => number;

/**
 * The queues that a consumer serves, by the configured weights, or those of `weightOf` in groups that a scheduler weighs:
 * group by group ascending, within a group by store, pub, place in the pub's chain, queue. All consumers that know the same
 * weights compute the same owner for each queue.
 */
export function assignQueues(files: TopicFiles, own: ConsumerConfig, weightOf?: WeightOf): AssignedQueue[] {
  return groupsServed(files.topic, own).flatMap((consumer_group_id) => {
    const serves = (consumer: ConsumerConfig): boolean =>
      groupsServed(files.topic, consumer).includes(consumer_group_id);
    const is_dynamic = hasScheduler(files, consumer_group_id);
    const weighed = files.consumers.filter(serves).map((consumer) => {
      const { addr, scale } = consumer;
      return { consumer, addr, scale: is_dynamic && weightOf !== undefined ? weightOf(addr, scale) : scale };
    });
    const ring = new ConsumerRing(weighed);
    return queuesOfGroup(files, consumer_group_id).filter(
      ({ store_id, queue_id }) => ring.owner(consumer_group_id, store_id, queue_id)?.consumer === own,
    );
  });
}

/** Gives each of `nproc` workers its share, one queue after the other, so that none is left over. */
export function spreadQueues(queues: readonly AssignedQueue[], nproc: number): AssignedQueue[][] {
  const shares: AssignedQueue[][] = Array.from({ length: nproc }, () => []);
  for (const [position, queue] of queues.entries()) shares[position % nproc]?.push(queue);
  return shares;
}

/**
 * The shares of workers that have some already: what one serves stays with it, since another one that took it over could
 * meet items that are still in work. What is new goes to those that have least.
 */
export function respreadQueues(
  queues: readonly AssignedQueue[],
  before: readonly (readonly AssignedQueue[])[],
): AssignedQueue[][] {
  const added = new Map(queues.map((queue) => [queueKey(queue), queue]));
  const shares = before.map((share) =>
    share.flatMap((queue) => {
      const kept = added.get(queueKey(queue));
      added.delete(queueKey(queue));
      return kept === undefined ? [] : [kept];
    }),
  );
  for (const queue of added.values()) {
    const [smallest] = [...shares].sort((a, b) => a.length - b.length);
    smallest?.push(queue);
  }
  return shares;
}

/** The groups that a consumer serves, ascending: those it lists, or all, but none that the topic says to ignore. */
export function groupsServed({ consumer_groups, topic }: TopicConfig, consumer: ConsumerConfig): number[] {
  const listed = new Set(consumer.consumer_group_ids);
  const ignored = new Set(topic.consumer_ignore_consumer_group_ids);
  return consumer_groups
    .map(({ consumer_group_id }) => consumer_group_id)
    .filter((group) => (listed.size === 0 || listed.has(group)) && !ignored.has(group))
    .sort((a, b) => a - b);
}

/** Whether a queue of the group is served by who holds its lock: as the topic says, where it has lock servers. */
export function needsLocks({ topic, locks }: TopicFiles, consumer_group_id: number): boolean {
  return locks.length > 0 && topic.consumerGroup(consumer_group_id)?.skip_lock === 0;
}

/** Whether a scheduler says what the group's consumers weigh. */
export function hasScheduler({ topic, scheduler }: TopicFiles, consumer_group_id: number): boolean {
  return scheduler.addrs.length > 0 && topic.consumerGroup(consumer_group_id)?.use_dynamic_scale === 1;
}

/** All queues that a group consumes, each once. */
function queuesOfGroup({ topic, stores }: TopicFiles, consumer_group_id: number): AssignedQueue[] {
  const queues = new Map<string, AssignedQueue>();
  for (const store of [...stores].sort(byStoreId)) {
    const served = topic.pubs.filter(({ pub_id }) => servesPub(store, pub_id));
    for (const pub of [...served].sort((a, b) => a.pub_id - b.pub_id)) {
      if (!pub.consumer_group_ids.includes(consumer_group_id)) continue;
      for (const queue_id of topic.queuesOfPub(pub.pub_id)) {
        const queue = { consumer_group_id, store_id: store.store_id, queue_id };
        if (!queues.has(queueKey(queue))) queues.set(queueKey(queue), queue);
      }
    }
  }
  return [...queues.values()];
}

function byStoreId(a: StoreConfig, b: StoreConfig): number {
  return a.store_id - b.store_id;
}
