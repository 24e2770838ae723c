/** Lists the messages of the history that a group has finished with, in the order of their ends. */
import type { Init, ListMessagesRequest, MessagesResponse, QueueTarget } from '../../../../protocol/messages.js';
import type { QueueContext } from '../../../host/context.js';
import type { Times } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { type MessageStatus, statusOf } from '../state/status.js';
import { type Place, placesOf, refAt } from './finished_order.js';
import { messageFilter } from './message_filter.js';
import { type Report, type Reporter, sizeInPage } from './reports.js';

/** A place that has no candidate counts as this much of a message, because it needs no read. */
const SKIPPED_COST = 1 / 32;

/** Handles a checked ListMessages request for the state "settled". */
export async function listFinished(
  context: QueueContext,
  reporter: Reporter,
  target: QueueTarget,
  request: ListMessagesRequest,
): Promise<Init<MessagesResponse>> {
  const { outcome, limit } = request;
  const partition = context.partition(target);
  const group = target.group_id === 0 ? undefined : partition.laneGroup(target.group_id);
  const { settings } = partition;
  const isSelected = messageFilter(partition, request);
  const now = context.now(context.paxosGroupOf(target));
  const page: Report[] = [];
  const places: Place[] = [];
  let examined = 0;
  let bytes = 0;
  let last: Place | undefined;
  let has_more = false;
  const { page_bytes_max, examined_finished_max } = context.limits;
  for (const place of placesOf(partition, group, request)) {
    const ref = refAt(partition, place.position);
    const status = ref && isSelected(ref) ? finishedStatus(partition, group, ref, outcome, now) : undefined;
    const report = status && reporter.report(group, status);
    if (report !== undefined) bytes += sizeInPage(report, request);
    // The client merges the pages of all partitions, so they share the limit on size.
    const is_full = page.length === limit || (page.length > 0 && bytes > page_bytes_max / settings.partitions);
    has_more = is_full || examined >= examined_finished_max;
    if (has_more) break;
    examined += ref === undefined ? SKIPPED_COST : 1;
    last = place;
    if (report === undefined) continue;
    page.push(report);
    places.push(place);
  }
  const read = await reporter.readPage(target, page, request);
  const messages = read.map((each, at) => ({ position: places[at]?.cursor, ready_ms: places[at]?.time_ms, ...each }));
  return has_more ? { messages, next: last?.cursor, next_ms: last?.time_ms } : { messages };
}

/** The status of a message, if this is its first reference and it has the wanted outcome. '' stands for any outcome. */
export function finishedStatus(
  partition: Partition,
  group: LaneGroup | undefined,
  ref: MessageRef,
  wanted: string,
  now: Times,
): MessageStatus | undefined {
  const { id, position } = ref;
  const was_dead = group?.outcomes.summary(id)?.ending === 'dead_lettered';
  if (wanted === 'dead_lettered' && !was_dead) return undefined;
  const shared = partition.shared?.first_copies.hasCopy(id) ? partition.messages.withId(id) : [ref];
  if (shared[0]?.position !== position) return undefined;
  const dead = was_dead ? group.dead.withId(id).at(-1) : undefined;
  const delayed = partition.delayed.table.has(position) ? ref : undefined;
  const status = statusOf(partition, group, id, { delayed, shared }, dead, now);
  return status?.outcome !== undefined && (wanted === '' || status.outcome === wanted) ? status : undefined;
}
