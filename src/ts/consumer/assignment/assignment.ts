/**
 * Assignment decides which queues a consumer serves. Each consumer computes its own queues from a consistent-hash ring
 * of weighted consumers. The weights come from the configuration or from a scheduler (dynamic_weights.ts). Where there
 * is neither a scheduler nor a lock, the stores reassign the queues of a dead consumer (takeover.ts).
 */

import type { ConsumerConfig, TopicFiles } from '../../config/global_config.js';
import type { TopicConfig } from '../../config/topic.js';
import { servesPub } from '../../config/topic.js';
import { ConsumerRing } from '../../protocol/ring.js';
import { type AssignedQueue, type QueueStatus, queueKey } from '../assigned_queue.js';

/** Returns a consumer's current weight, given its address and its configured weight. */
export type WeightOf = (addr: ConsumerConfig['addr'], configured: number) => number;

/**
 * Returns the queues that the consumer `own` serves, ordered by consumer group, store, pub, retry chain and queue.
 * `weightOf` overrides the configured weights in consumer groups that use a scheduler. All consumers that know the same
 * weights compute the same owner for each queue.
 */
export function assignQueues(files: TopicFiles, own: ConsumerConfig, weightOf?: WeightOf): AssignedQueue[] {
  return groupsServed(files.topic, own).flatMap((consumer_group_id) => {
    const serves = (consumer: ConsumerConfig): boolean =>
      groupsServed(files.topic, consumer).includes(consumer_group_id);
    const is_dynamic = hasScheduler(files, consumer_group_id);
    const weighted = files.consumers.filter(serves).map((consumer) => {
      const { addr, scale } = consumer;
      return { consumer, addr, scale: is_dynamic && weightOf !== undefined ? weightOf(addr, scale) : scale };
    });
    const ring = new ConsumerRing(weighted);
    return queuesOfGroup(files, consumer_group_id).filter(
      ({ store_id, queue_id }) => ring.owner(consumer_group_id, store_id, queue_id)?.consumer === own,
    );
  });
}

/** Distributes the queues over `nproc` workers, round-robin. */
export function spreadQueues(queues: readonly AssignedQueue[], nproc: number): AssignedQueue[][] {
  const assignments: AssignedQueue[][] = Array.from({ length: nproc }, () => []);
  for (const [index, queue] of queues.entries()) assignments[index % nproc]?.push(queue);
  return assignments;
}

/**
 * Redistributes the queues after a reassignment. `before` holds the old list of queues (the assignment) of each worker.
 * A queue stays with its worker, because another worker could fetch items that the old worker is still handling. Each
 * new queue goes to the worker that has the fewest.
 */
export function respreadQueues(
  queues: readonly AssignedQueue[],
  before: readonly (readonly AssignedQueue[])[],
): AssignedQueue[][] {
  const added = new Map(queues.map((queue) => [queueKey(queue), queue]));
  const assignments = before.map((assignment) =>
    assignment.flatMap((queue) => {
      const kept = added.get(queueKey(queue));
      added.delete(queueKey(queue));
      return kept === undefined ? [] : [kept];
    }),
  );
  for (const queue of added.values()) {
    const [smallest] = [...assignments].sort((a, b) => a.length - b.length);
    smallest?.push(queue);
  }
  return assignments;
}

/**
 * Returns the percentage of workers that have items in flight. Without workers, this process counts as the only worker.
 */
export function busyPercent(
  progress: readonly QueueStatus[],
  assignments: readonly (readonly AssignedQueue[])[],
): number {
  const busy = new Set(progress.filter(({ in_flight }) => in_flight > 0).map(queueKey));
  if (assignments.length === 0) return busy.size > 0 ? 100 : 0;
  const busy_assignments = assignments.filter((assignment) => assignment.some((queue) => busy.has(queueKey(queue))));
  return Math.round((100 * busy_assignments.length) / assignments.length);
}

/**
 * Returns the consumer groups that a consumer serves, in ascending order: those that it lists (all, if it lists none),
 * except those that the topic ignores.
 */
export function groupsServed({ consumer_groups, topic }: TopicConfig, consumer: ConsumerConfig): number[] {
  const listed = new Set(consumer.consumer_group_ids);
  const ignored = new Set(topic.consumer_ignore_consumer_group_ids);
  return consumer_groups
    .map(({ consumer_group_id }) => consumer_group_id)
    .filter((group) => (listed.size === 0 || listed.has(group)) && !ignored.has(group))
    .sort((a, b) => a - b);
}

/**
 * Whether the consumer group's queues are served under locks: the consumer group has `skip_lock` 0, and the topic has
 * lock servers.
 */
export function needsLocks({ topic, locks }: TopicFiles, consumer_group_id: number): boolean {
  return locks.length > 0 && topic.consumerGroup(consumer_group_id)?.skip_lock === 0;
}

/**
 * Whether a scheduler sets the weights in the consumer group: the consumer group has `use_dynamic_scale` 1, and the
 * topic has a scheduler.
 */
export function hasScheduler({ topic, scheduler }: TopicFiles, consumer_group_id: number): boolean {
  return scheduler.addrs.length > 0 && topic.consumerGroup(consumer_group_id)?.use_dynamic_scale === 1;
}

/** Returns all queues that a consumer group reads, without duplicates. */
function queuesOfGroup({ topic, stores }: TopicFiles, consumer_group_id: number): AssignedQueue[] {
  const queues = new Map<string, AssignedQueue>();
  for (const store of [...stores].sort((a, b) => a.store_id - b.store_id)) {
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
