/** Checks of `config_check_main` on how the hash ring splits the queues among the consumers. */
import type { ConsumerConfig, TopicFiles } from '../config/global_config.js';
import { problemLine } from '../config/report.js';
import { assignQueues, groupsServed } from '../consumer/assignment/assignment.js';

/** Largest sum of the consumers' scales for which the ring is computed; each unit is one point. */
const RING_POINTS_MAX = 1_000_000;

/** One warning for each consumer group in which a consumer gets far more or far fewer queues than its scale suggests. */
export function lopsidedSplits(files: TopicFiles): string[] {
  const place = { file: files.info.consumer_config_path, key: 'consumers' };
  if (ringPoints(files.consumers) > RING_POINTS_MAX) {
    const what = `the scales add up to more than ${RING_POINTS_MAX}, so the split of the queues is not checked`;
    return [problemLine(place, what, 'use smaller scales: each unit costs memory in every consumer')];
  }
  const assigned = new Map(files.consumers.map((consumer) => [consumer, assignQueues(files, consumer)]));
  return files.topic.consumer_groups.flatMap(({ consumer_group_id: group }) => {
    const members = files.consumers.filter((each) => each.scale > 0 && groupsServed(files.topic, each).includes(group));
    const counts = members.map(
      (each) => assigned.get(each)?.filter((queue) => queue.consumer_group_id === group).length ?? 0,
    );
    const total = counts.reduce((sum, count) => sum + count, 0);
    const shares = members.map(({ scale }) => (total * scale) / ringPoints(members));
    if (!counts.some((count, i) => isLopsided(count, shares[i] ?? 0))) return [];
    const split = members.map(({ addr, scale }, i) => `${addr.ip}:${addr.port} (scale ${scale}) gets ${counts[i]}`);
    const what = `the ${total} queues of consumer group ${group} are split unevenly: ${split.join(', ')}`;
    return [problemLine(place, what, 'use more queues, or try other scales or ports for the consumers')];
  });
}

/**
 * The most queues that a consumer can be given; 0 if the ring is too large to compute. In a group with a scheduler, a
 * consumer gets all queues while the others are down.
 */
export function queuesAtMost(files: TopicFiles, own: ConsumerConfig): number {
  if (ringPoints(files.consumers) > RING_POINTS_MAX) return 0;
  const alone = (addr: ConsumerConfig['addr']): number => (addr === own.addr ? Math.min(own.scale, 1) : 0);
  return assignQueues(files, own, alone).length;
}

/** True for no queue where at least one is due, or for half or twice the share if that is two or more queues off. */
function isLopsided(count: number, share: number): boolean {
  if (count === 0 && share >= 1) return true;
  return Math.abs(count - share) >= 2 && (count <= share / 2 || count >= share * 2);
}

function ringPoints(consumers: readonly ConsumerConfig[]): number {
  return consumers.reduce((sum, { scale }) => sum + scale, 0);
}
