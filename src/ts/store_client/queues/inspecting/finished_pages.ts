/** Lists a group's finished messages. It merges the partitions by the times that they give their messages. */
import type { MessagesResponse, StoredMessage } from '../../../protocol/messages.js';
import { checkArgument } from '../../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX } from '../../../protocol/queues/limits.js';
import { countFitting, mapRecords } from '../../../protocol/queues/many_headers.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import type { QueueConnection } from '../connection/connection.js';
import { eachPartition } from '../connection/each_partition.js';
import { type ListOptions, listedMessage, type MessagePage, ScanTotals, sizeOfStored } from './message_pages.js';

/** A place in the list. A page token has its three numbers, joined by hyphens. */
type Place = readonly [time_ms: number, index: number, cursor: number];

/** Reads one page. */
export async function readFinishedPage(
  connection: QueueConnection,
  { queue, group_id }: GroupOfQueue,
  limit: number,
  options: ListOptions,
): Promise<MessagePage> {
  const { key, tenant, outcome, contains, kind, without_content, after = '' } = options;
  checkArgument(/^(?:\d{1,15}-\d{1,4}-\d{1,16})?$/.test(after), 'after must be the next of an earlier page', 'after');
  const descending = options.order === 'desc';
  const step = descending ? -1 : 1;
  const compare = (one: Place, other: Place): number =>
    step * (one[0] - other[0] || one[1] - other[1] || one[2] - other[2]);
  const [after_ms = 0, after_index = -1, after_position = 0] = after === '' ? [] : after.split('-').map(Number);
  const read = (index: number, through_ms?: number): Promise<MessagesResponse> => {
    // Within one millisecond, the partitions follow each other.
    const from_ms = after_ms > 0 && step * (index - after_index) < 0 ? after_ms + step : after_ms;
    const start = index === after_index ? { after: after_position, from_ms } : { from_ms };
    const request = { state: 'settled', key, tenant, outcome, contains, kind, through_ms, descending, limit, ...start };
    return connection.callPartition(
      'ListMessages',
      { queue, index, group_id },
      { ...request, without_content },
      options,
    );
  };
  // What a partition searches beyond the end of the page is searched again for the next. So the partition that has ended
  // the previous page goes first, and the others search only as far as it has come.
  const first_index = Math.min(Math.max(after_index, 0), queue.partitions.length - 1);
  const first = contains || kind ? await read(first_index) : undefined;
  const pages = await eachPartition(queue, (index) => {
    if (first !== undefined && index === first_index) return Promise.resolve(first);
    if (first === undefined || first.next === 0) return read(index);
    return read(index, step * (index - first_index) < 0 ? first.next_ms : first.next_ms - step);
  });
  const totals = new ScanTotals(options);
  for (const page of pages) totals.add(page);
  // Beyond the place at which one partition has stopped, its messages would be missing.
  const stops = pages.flatMap(({ next, next_ms }, index): Place[] => (next === 0 ? [] : [[next_ms, index, next]]));
  let end = stops.sort(compare)[0];
  const found = pages.flatMap(({ messages }, index) =>
    messages.map((stored) => ({ stored, index, place: [stored.ready_ms, index, stored.position] as const })),
  );
  found.sort((one, other) => compare(one.place, other.place));
  const listed: (StoredMessage & { index: number })[] = [];
  const most = countFitting(found.slice(0, limit).map(({ stored }) => stored));
  let bytes = 0;
  for (const [at, { stored, index, place }] of found.entries()) {
    if (end !== undefined && compare(place, end) > 0) break;
    bytes += sizeOfStored(stored);
    if (at === most || (at > 0 && bytes > BATCH_BYTES_MAX)) end = found[at - 1]?.place;
    else listed.push({ index, ...stored });
  }
  const messages = await mapRecords(listed, (stored) => listedMessage(queue, stored.index, stored));
  return totals.page(messages, end?.join('-') ?? '');
}
