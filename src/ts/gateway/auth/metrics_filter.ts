import { pubIdOfName } from '../../protocol/queues/settings.js';
import type { Caller } from '../api/operation.js';

/** A line about a metric of named queues: its HELP or TYPE comment, or a sample with the name of its queue. */
const QUEUE_LINE = /^(?:# \w+ phxqueue_(?:queue|group)_|phxqueue_(?:queue|group)_\w+\{queue="([^"]+)")/;

/** Reduces a Prometheus page to the queues that the caller may monitor, unless the caller may monitor all. */
export function visibleMetrics(page: string, caller: Caller): string {
  if (caller.may('monitor')) return page;
  const lines = page.split('\n').filter((line) => {
    const match = QUEUE_LINE.exec(line);
    const queue = match?.[1];
    if (queue === undefined) return match !== null;
    // The label of a pub is always pub-N, although the grants for its other name apply.
    return pubIdOfName(queue) === null && caller.may('monitor', queue);
  });
  return `${lines.join('\n')}\n`;
}
