/** What a group makes known to people: who leads after it, and whom it does not agree with. */

import type { Logger } from '../../common/logger.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { Effect } from '../core/types.js';

type News = Effect & { readonly type: 'transferred' | 'gave_way' | 'differs' };

/** Writes it to the log. */
export function tell(logger: Logger, group: number, news: News): void {
  switch (news.type) {
    case 'transferred':
      logger.info(`group ${group}: handed the leadership over to replica ${replicaNumberOf(news.to)}`);
      break;
    case 'gave_way': {
      const why =
        news.missing === 0
          ? 'the disk here takes nothing of what the others choose'
          : `${news.missing} chosen values that replica ${replicaNumberOf(news.to)} holds are missing here; they are still being fetched`;
      logger.warn(`group ${group}: gave the leadership up: ${why}`);
      break;
    }
    case 'differs':
      logger.warn(
        `group ${group}: replica ${replicaNumberOf(news.peer)} has applied other values than this one, at or before instance ` +
          `${news.instance}; who is right shows once a majority of the replicas runs and agrees`,
      );
      break;
  }
}
