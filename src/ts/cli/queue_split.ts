/** Checks how the hash ring splits the queues among the consumers, for `config_check_main`. */

import { formatAddress } from '../common/net/address.js';
import type { ConsumerConfig, TopicFiles } from '../config/global_config.js';
import { problemLine } from '../config/report.js';
import { assignQueues, groupsServed } from '../consumer/assignment/assignment.js';

/** The largest ring that the check computes. A consumer has as many points on the ring as its `scale` (its weight). */
const RING_POINTS_MAX = 1_000_000;

/** Warns about each consumer group in which a consumer gets far more or far fewer queues than its scale suggests. */
export function unevenSplitWarnings(files: TopicFiles): string[] {
  const location = { file: files.info.consumer_config_path, key: 'consumers' };
  if (ringPoints(files.consumers) > RING_POINTS_MAX) {
    const problem = `the scales add up to more than ${RING_POINTS_MAX}, so the split of the queues is not checked`;
    return [problemLine(location, problem, 'use smaller scales: each unit costs memory in every consumer')];
  }
  const assigned = new Map(files.consumers.map((consumer) => [consumer, assignQueues(files, consumer)]));
  return files.topic.consumer_groups.flatMap(({ consumer_group_id: group }) => {
    const members = files.consumers.filter((each) => each.scale > 0 && groupsServed(files.topic, each).includes(group));
    const counts = members.map(
      (each) => assigned.get(each)?.filter((queue) => queue.consumer_group_id === group).length ?? 0,
    );
    const total = counts.reduce((sum, count) => sum + count, 0);
    const expected_counts = members.map(({ scale }) => (total * scale) / ringPoints(members));
    if (!counts.some((count, i) => isUneven(count, expected_counts[i] ?? 0))) return [];
    const split = members.map(
      ({ addr, scale }, i) => `${formatAddress(addr.ip, addr.port)} (scale ${scale}) gets ${counts[i]}`,
    );
    const problem = `the ${total} queues of consumer group ${group} are split unevenly: ${split.join(', ')}`;
    return [problemLine(location, problem, 'use more queues, or try other scales or ports for the consumers')];
  });
}

/**
 * Returns the most queues that a consumer can be assigned, or 0 if the ring is too large to compute. If a consumer
 * group uses a scheduler, the scheduler moves the queues of failed consumers to the others. The worst case is then that
 * `own` is the only consumer left.
 */
export function assignedQueuesMax(files: TopicFiles, own: ConsumerConfig): number {
  if (ringPoints(files.consumers) > RING_POINTS_MAX) return 0;
  const weightOf = (addr: ConsumerConfig['addr']): number => (addr === own.addr ? Math.min(own.scale, 1) : 0);
  return assignQueues(files, own, weightOf).length;
}

/**
 * Compares a consumer's number of queues with `expected`, the number that would be proportional to its scale. The count
 * is uneven if it is 0 although `expected` is at least 1, or if it differs from `expected` both by a factor of 2 and by
 * at least 2 queues.
 */
function isUneven(count: number, expected: number): boolean {
  if (count === 0 && expected >= 1) return true;
  return Math.abs(count - expected) >= 2 && (count <= expected / 2 || count >= expected * 2);
}

function ringPoints(consumers: readonly ConsumerConfig[]): number {
  return consumers.reduce((sum, { scale }) => sum + scale, 0);
}
