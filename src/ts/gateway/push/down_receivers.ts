import { pause } from '../../common/backoff.js';
import { sharedCall } from '../../common/shared_call.js';
import { hasReason } from '../../protocol/queues/errors.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import type { GroupLabels } from './push_metrics.js';

/** How long a result is reused. A new one costs a call for each group that pushes. */
const REUSE_MS = 3_000;
/** How long a caller waits for a new result. The cluster's status must also work without the catalog's master. */
const WAIT_MS = 1_000;
const CALL = { timeout_ms: 2_000 };
const CALLS_AT_ONCE = 16;

/**
 * Returns a function that lists the groups whose receivers are down, whichever gateway serves them. While the catalog's
 * master does not answer in time, it gives the previous list.
 */
export function downReceiversReader(catalog: QueueClient['catalog']): () => Promise<readonly GroupLabels[]> {
  let known: readonly GroupLabels[] = [];

  async function isDown({ queue, group }: GroupLabels): Promise<boolean> {
    try {
      const reply = await catalog.getPush(queue, group, CALL);
      if (reply.report !== undefined) return reply.report.is_down;
      // A new master has no report until the group's gateway has renewed its claim.
      return known.some((each) => each.queue === queue && each.group === group);
    } catch (error) {
      if (hasReason(error, 'group_not_found', 'queue_not_found')) return false;
      throw error;
    }
  }

  const refresh = sharedCall(REUSE_MS, async () => {
    const down: GroupLabels[] = [];
    let after = '';
    do {
      const { queues, next } = await catalog.listQueues({ after }, CALL);
      const pushing = queues.flatMap(({ name: queue, groups }) =>
        groups.filter(({ push, paused }) => push !== undefined && !paused).map(({ name }) => ({ queue, group: name })),
      );
      while (pushing.length > 0) {
        const batch = pushing.splice(0, CALLS_AT_ONCE);
        const are_down = await Promise.all(batch.map(isDown));
        down.push(...batch.filter((_group, index) => are_down[index]));
      }
      after = next;
    } while (after !== '');
    known = down;
  });

  return async () => {
    const ended = new AbortController();
    const end = (): void => ended.abort();
    void refresh().then(end, end);
    await pause(WAIT_MS, ended.signal);
    return known;
  };
}
