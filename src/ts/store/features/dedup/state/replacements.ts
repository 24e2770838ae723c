/** The mode `replace`: which message a send replaces, and what a command does with the id of a replaced message. */
import { DedupMode } from '../../../../common/queue_api/message_fields.js';
import type { SentMessage } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import { isStoredBeside } from '../../../../protocol/queues/verdicts.js';
import { digestText } from '../../../queue/digests.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { dedupIdsOf } from './dedup_ids.js';
import type { SeriesEnd } from './unique_ids.js';

/** What the replacements of a send take out of the backlog. */
export interface Freed {
  /** The number of the send's messages that replace another one. */
  readonly count: number;
  /** The size by which the replaced messages lower `unconsumed_bytes`. */
  readonly bytes: number;
}

/** The message that one with the mode `replace` would replace. */
export function findReplaceable(partition: Partition, message: SentMessage, wall_ms: number): SeriesEnd | undefined {
  // A row of an outbox that first replaced no message does not do so when it is sent again.
  if (message.row !== undefined && isStoredBeside(message.row.verdict)) return undefined;
  const last = dedupIdsOf(partition)?.unique.findUnleased(message.dedup_digest);
  if (last === undefined || !partition.isUnsettled(last.id)) return undefined;
  // A replacement joins the end of the backlog, so constant sends would keep an overdue series from reaching a worker.
  const is_overdue = message.max_delay_ms >= 0 && wall_ms > last.first_ms + message.max_delay_ms;
  return is_overdue && partition.delayed.table.firstWithId(last.id) === undefined ? undefined : last;
}

/** What storing some messages would free. `originals` has a value for each duplicate, which is not stored. */
export function freedBy(
  partition: Partition,
  messages: readonly SentMessage[],
  originals: readonly unknown[],
  wall_ms: number,
): Freed {
  const freed = { count: 0, bytes: 0 };
  // Without groups, a replaced message keeps counting until the first group has passed it.
  if (partition.groups.size === 0) return freed;
  const groups = partition.shared?.groups ?? [];
  const slowest = groups.toSorted((one, other) => other.ledger.open_bytes - one.ledger.open_bytes)[0];
  const sizes_in_send = new Map<string, number>();
  const ready: MessageRef[] = [];
  for (const [index, message] of messages.entries()) {
    if (message.dedup_mode !== DedupMode.replace || originals[index] !== undefined) continue;
    const digest = digestText(message.dedup_digest);
    const id = sizes_in_send.has(digest) ? undefined : findReplaceable(partition, message, wall_ms)?.id;
    const not_due = id === undefined ? undefined : partition.delayed.table.firstWithId(id);
    const ref = id === undefined || not_due !== undefined ? undefined : partition.messages.firstWithId(id);
    const bytes = sizes_in_send.get(digest) ?? not_due?.length ?? 0;
    sizes_in_send.set(digest, message.record.length);
    if (ref !== undefined) ready.push(ref);
    freed.count += Number(
      ref === undefined ? bytes > 0 : partition.has_filters || slowest?.hasYetToSettle(ref.position) === true,
    );
    freed.bytes += bytes;
  }
  if (partition.has_filters) {
    for (const { length } of ready) freed.bytes += length;
    return freed;
  }
  // Only the largest backlog counts. Afterwards, that may be one of a group that has aborted a replaced message.
  const left_bytes = Math.max(0, ...groups.map((group) => openBytesWithout(group, ready)));
  freed.bytes += (slowest?.ledger.open_bytes ?? 0) - left_bytes;
  return freed;
}

/** The refusal of a command that names a replaced message, although another one will run in its place. */
export function replacedError({ queue, index }: Partition, replacement_id: number): QueueError {
  const id = formatMessageId(queue, { index, id: replacement_id });
  const problem = `this message has been replaced by message ${id}, which has not finished`;
  return new QueueError('message_finished', `${problem}: use that id, or name the message by its dedup_id`);
}

/** Throws `replacedError` if a message has been replaced by one that will still run. Only a master may call this. */
export function checkNotReplaced(partition: Partition, id: number, group_id = 0): void {
  const replacement_id = dedupIdsOf(partition)?.unique.replacementOf(id) ?? 0;
  if (replacement_id !== 0 && partition.willRun(replacement_id, group_id))
    throw replacedError(partition, replacement_id);
}

/** The size of a group's backlog once these messages have left it. */
function openBytesWithout(group: LaneGroup, refs: readonly MessageRef[]): number {
  let bytes = group.ledger.open_bytes;
  for (const { position, length } of refs) if (group.hasYetToSettle(position)) bytes -= length;
  return bytes;
}
