import type { TopicConfig } from '../../config/topic.js';
import type { QItem } from '../../protocol/messages.js';
import type { AssignedQueue } from '../assigned_queue.js';

/** Whether an entry of the topic's `skip_infos` matches an item of this queue and consumer group. */
export function matchesSkipRule(topic: TopicConfig, queue: AssignedQueue, item: QItem): boolean {
  return topic.isSkipped({
    uin: item.meta?.uin ?? 0n,
    pub_id: item.pub_id,
    consumer_group_id: queue.consumer_group_id,
    queue_id: queue.queue_id,
    handle_id: item.meta?.handle_id ?? 0,
  });
}
